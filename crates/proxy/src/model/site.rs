//! Tracks the state of a running HAProxy: its backends with their server slots, and the URL map.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use super::access::Access;
use super::groups::{CLOSED, Group, Groups, InstanceId, Kind, Member, close};
use super::lookups::Lookups;
use super::rules::{HostHeader, Rules};
use super::runtime::Command;
use super::tags::Wire;
use super::weights::{self, WEIGHT_DEFAULT};

/// Minimum number of free slots per backend. With two, a new instance fits alongside the one that it replaces.
const FREE_MIN: usize = 2;

/// A server slot in a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slot {
    /// The slot's protocol, which only a new configuration can change.
    pub(super) wire: Wire,
    /// The instance that occupies the slot.
    pub(super) holds: Option<(InstanceId, SocketAddr)>,
    pub(super) weight: u16,
}

/// An HAProxy backend and its server slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Backend {
    pub(super) kind: Kind,
    pub(super) rules: Rules,
    pub(super) slots: Vec<Slot>,
    /// Whether the rules contain addresses or weights that have changed since they were written.
    is_outdated: bool,
}

/// The state of a running HAProxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Site {
    pub(super) backends: BTreeMap<String, Backend>,
    /// Maps URL prefixes to backends.
    pub(super) urls: BTreeMap<String, String>,
    pub(super) lookups: Lookups,
}

/// The update that brings a running HAProxy in line with the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// The commands to send.
    pub commands: Vec<Command>,
    /// Whether part of the update needs a new configuration.
    pub is_partial: bool,
    /// Whether some backends are unused.
    pub has_leftovers: bool,
}

impl Site {
    /// The state of a freshly configured HAProxy for these groups.
    pub fn new(groups: &Groups) -> Self {
        let backends = groups
            .iter()
            .filter(|(name, _)| *name != CLOSED)
            .map(|(name, group)| (name.clone(), Backend::new(group)));
        let urls = groups
            .iter()
            .flat_map(|(name, group)| group.urls.iter().map(move |url| (url.clone(), name.clone())));
        Self { backends: backends.collect(), urls: urls.collect(), lookups: Lookups::of(groups) }
    }

    /// The TCP ports that are open.
    pub fn ports(&self) -> BTreeSet<u16> {
        let port = |backend: &Backend| match backend.kind {
            Kind::Tcp(port) => Some(port),
            Kind::Http { .. } => None,
        };
        self.backends.values().filter_map(port).collect()
    }

    /// Updates the state to match `groups` as far as the current configuration allows, and returns the
    /// commands for that.
    pub fn change(&mut self, groups: &Groups) -> Change {
        let mut change =
            Change { is_partial: !self.lookups.cover(&Lookups::of(groups)), ..Change::default() };
        let mut leaving = Vec::new();
        let mut urls = BTreeMap::new();
        for (name, group) in groups {
            if let Some(backend) = self.backends.get_mut(name).filter(|backend| backend.suits(group)) {
                change.is_partial |= !backend.update(name, group, &mut change.commands, &mut leaving);
            } else if name != CLOSED {
                change.is_partial = true;
                // Until the new configuration is loaded, these URLs keep their old backend.
                let old =
                    group.urls.iter().filter_map(|url| Some((url.clone(), self.urls.get(url)?.clone())));
                urls.extend(old);
                continue;
            }
            urls.extend(group.urls.iter().map(|url| (url.clone(), name.clone())));
        }
        change.has_leftovers = self.backends.keys().any(|name| !groups.contains_key(name));
        self.drain(groups, &urls, &mut leaving);
        self.lead(urls, &mut change.commands);
        // Disable servers last, so that there is always one to take requests.
        change.commands.extend(leaving);
        change
    }

    /// Returns `groups` with those URLs and ports closed whose restrictions this configuration lacks. They
    /// must not stay open if a new configuration cannot be loaded.
    pub(crate) fn enforceable(&self, groups: &Groups) -> Groups {
        let (mut kept, lacking): (Groups, Groups) = groups.clone().into_iter().partition(|(name, group)| {
            group.rules.access == Access::default()
                || self.backends.get(name).is_some_and(|backend| backend.suits(group))
        });
        close(&mut kept, lacking.into_values().flat_map(|group| group.urls));
        kept
    }

    /// Disables the servers of the backends that suit no group. A backend that still receives requests until
    /// the next configuration keeps its healthy instances.
    fn drain(&mut self, groups: &Groups, urls: &BTreeMap<String, String>, leaving: &mut Vec<Command>) {
        let in_use: BTreeSet<&String> = urls.values().chain(groups.keys()).collect();
        let healthy = LazyCell::new(|| {
            let members = groups.values().flat_map(|group| &group.members);
            members
                .filter(|(_, member)| member.healthy)
                .map(|(id, member)| (id, member.address))
                .collect::<BTreeMap<_, _>>()
        });
        for (name, backend) in &mut self.backends {
            if groups.get(name).is_some_and(|group| backend.suits(group)) {
                continue;
            }
            for (slot, place) in backend.slots.iter_mut().enumerate() {
                if place
                    .holds
                    .take_if(|(id, address)| !in_use.contains(name) || healthy.get(&*id) != Some(address))
                    .is_some()
                {
                    leaving.push(Command::Rest { backend: name.clone(), slot });
                }
            }
        }
    }

    fn lead(&mut self, urls: BTreeMap<String, String>, commands: &mut Vec<Command>) {
        for (url, backend) in &urls {
            let command = match self.urls.get(url) {
                Some(old) if old == backend => continue,
                Some(_) => Command::Turn { url: url.clone(), backend: backend.clone() },
                None => Command::Lead { url: url.clone(), backend: backend.clone() },
            };
            commands.push(command);
        }
        let gone = self.urls.keys().filter(|url| !urls.contains_key(*url));
        commands.extend(gone.map(|url| Command::Forget { url: url.clone() }));
        self.urls = urls;
    }
}

impl Backend {
    fn new(group: &Group) -> Self {
        let wires: BTreeSet<Wire> = group.members.values().map(|member| member.wire).collect();
        let mut slots = Vec::new();
        for wire in wires {
            let members: Vec<_> = group.members.iter().filter(|(_, member)| member.wire == wire).collect();
            let healthy = members.iter().filter(|(_, member)| member.healthy);
            let held = healthy.map(|(id, member)| Some(((*id).clone(), member.address)));
            let places = members.len() + FREE_MIN.max(members.len() / 2);
            let all = held.chain(std::iter::repeat_with(|| None)).take(places);
            slots.extend(all.map(|holds| Slot { wire, holds, weight: WEIGHT_DEFAULT }));
        }
        let mut backend = Self { kind: group.kind, rules: group.rules.clone(), slots, is_outdated: false };
        for (slot, weight) in backend.new_weights(group) {
            backend.slots[slot].weight = weight;
        }
        backend
    }

    pub(super) fn has_wire(&self, wire: Wire) -> bool {
        self.slots.iter().any(|slot| slot.wire == wire)
    }

    fn suits(&self, group: &Group) -> bool {
        self.kind == group.kind && self.rules == group.rules
    }

    /// Returns the occupied slots whose weight has to change, with the new weights.
    fn new_weights(&self, group: &Group) -> Vec<(usize, u16)> {
        let share = |slot: &Slot| Some(group.members.get(&slot.holds.as_ref()?.0)?.share);
        let weight = weights::scale(self.slots.iter().filter_map(share));
        let all =
            self.slots.iter().enumerate().filter_map(|(number, slot)| Some((number, weight(share(slot)?))));
        all.filter(|(number, weight)| self.slots[*number].weight != *weight).collect()
    }

    /// Updates the servers and their weights. Returns false if the group also needs a new configuration.
    fn update(
        &mut self,
        name: &str,
        group: &Group,
        commands: &mut Vec<Command>,
        leaving: &mut Vec<Command>,
    ) -> bool {
        let before = commands.len() + leaving.len();
        let was_free: Vec<bool> = self.slots.iter().map(|slot| slot.holds.is_none()).collect();
        let mut arriving = Vec::new();
        let is_enough = self.fit(name, group, &mut arriving, leaving);
        for (slot, weight) in self.new_weights(group) {
            let old = std::mem::replace(&mut self.slots[slot].weight, weight);
            // A server in use is lowered last, so that the weights are never all zero.
            let phase = if weight > old || was_free[slot] { &mut *commands } else { &mut *leaving };
            phase.push(Command::Weigh { backend: name.to_owned(), slot, weight });
        }
        commands.extend(arriving);
        let has_changed = commands.len() + leaving.len() > before;
        self.is_outdated |= has_changed && self.rules.rewrite.host == Some(HostHeader::Instance);
        is_enough && !self.is_outdated
    }

    /// Assigns slots to the group's healthy instances. Returns false if there are not enough slots.
    fn fit(
        &mut self,
        name: &str,
        group: &Group,
        commands: &mut Vec<Command>,
        leaving: &mut Vec<Command>,
    ) -> bool {
        let serve =
            |slot: usize, address: SocketAddr| Command::Serve { backend: name.to_owned(), slot, address };
        let healthy = group.members.iter().filter(|(_, member)| member.healthy);
        let mut arriving: BTreeMap<&InstanceId, &Member> = healthy.collect();
        let mut vacated = Vec::new();
        for (number, slot) in self.slots.iter_mut().enumerate() {
            let Some((id, address)) = &mut slot.holds else { continue };
            match arriving.get(&*id) {
                Some(member) if member.wire == slot.wire => {
                    if *address != member.address {
                        *address = member.address;
                        commands.push(serve(number, member.address));
                    }
                    arriving.remove(&*id);
                }
                _ => vacated.push(number),
            }
        }
        // Free slots are used first, so that old instances serve until the new ones are enabled.
        let free = (0..self.slots.len()).filter(|number| self.slots[*number].holds.is_none());
        let mut available: BTreeMap<Wire, VecDeque<usize>> = BTreeMap::new();
        for number in free.chain(vacated) {
            available.entry(self.slots[number].wire).or_default().push_back(number);
        }
        let mut is_enough = true;
        for (id, member) in arriving {
            let Some(number) = available.get_mut(&member.wire).and_then(VecDeque::pop_front) else {
                is_enough = false;
                continue;
            };
            self.slots[number].holds = Some((id.clone(), member.address));
            commands.push(serve(number, member.address));
        }
        for slot in available.into_values().flatten() {
            if self.slots[slot].holds.take().is_some() {
                leaving.push(Command::Rest { backend: name.to_owned(), slot });
            }
        }
        is_enough
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Command, Site};
    use crate::model::tests::{instance, services, settings, tagged};
    use crate::model::{Groups, Instance, groups};

    fn web(instances: Vec<Instance>) -> Groups {
        groups(&services(&[("web", instances)]), &settings()).groups
    }

    fn serve(slot: usize, port: u16) -> Command {
        Command::Serve { backend: "web".to_owned(), slot, address: ([10, 0, 0, 1], port).into() }
    }

    fn rest(slot: usize) -> Command {
        Command::Rest { backend: "web".to_owned(), slot }
    }

    #[test]
    fn adds_new_instances_before_removing_old_ones() {
        let container = |number: u16| instance(&format!("m1:web-{number}:80"), 32000 + number);
        let mut site = Site::new(&web(vec![container(1), container(2)]));
        assert_eq!(site.change(&web(vec![container(1), container(2)])), Change::default());
        let change = site.change(&web(vec![container(2), container(3)]));
        assert_eq!(change.commands, [serve(2, 32003), rest(0)]);
        // An unhealthy instance gets a slot as soon as it recovers.
        let ill = Instance { healthy: false, ..container(4) };
        assert_eq!(site.change(&web(vec![container(2), container(3), ill])), Change::default());
        let change = site.change(&web(vec![container(2), container(3), container(4)]));
        assert_eq!(change.commands, [serve(0, 32004)]);
        // The same instance at another port.
        let moved = Instance { port: 9, ..container(2) };
        let change = site.change(&web(vec![moved, container(3), container(4)]));
        assert_eq!(change.commands, [serve(1, 9)]);
    }

    #[test]
    fn needs_new_configuration_only_when_no_slot_fits() {
        let all = |count: u16| (1..=count).map(|port| instance(&format!("m1:web-{port}:80"), port)).collect();
        let mut site = Site::new(&web(all(1)));
        let change = site.change(&web(all(3)));
        assert_eq!((change.commands, change.is_partial), (vec![serve(1, 2), serve(2, 3)], false));
        let change = site.change(&web(all(4)));
        assert_eq!((change.commands, change.is_partial), (Vec::new(), true));
        // If all instances are replaced at once, the new ones take over the slots.
        let others = (1..=3).map(|port| instance(&format!("m1:new-{port}:80"), port + 100)).collect();
        let change = site.change(&web(others));
        assert_eq!(
            (change.commands, change.is_partial),
            (vec![serve(0, 101), serve(1, 102), serve(2, 103)], false)
        );
        assert!(site.change(&web(vec![tagged(&["grpc"])])).is_partial, "no slot uses HTTP/2");
    }

    #[test]
    fn the_first_url_with_a_path_needs_a_new_configuration() {
        for (tag, is_partial) in [("urlprefix-a.b/", false), ("urlprefix-a.b/x", true), ("urlprefix-/", true)]
        {
            let mut site = Site::new(&web(vec![tagged(&[])]));
            assert_eq!(site.change(&web(vec![tagged(&[tag])])).is_partial, is_partial, "{tag}");
        }
        let mut site = Site::new(&web(vec![tagged(&["urlprefix-/x"])]));
        assert!(!site.change(&web(vec![tagged(&["urlprefix-/x", "urlprefix-/y"])])).is_partial);
    }

    #[test]
    fn removed_service_has_no_urls_until_it_returns() {
        let mut site = Site::new(&web(vec![instance("m1:web:80", 1)]));
        let forget = |url: &str| Command::Forget { url: url.to_owned() };
        let change = site.change(&Groups::new());
        assert_eq!(change.commands, [forget("web-80."), forget("web."), rest(0)]);
        assert!(change.has_leftovers && !change.is_partial);
        let lead = |url: &str| Command::Lead { url: url.to_owned(), backend: "web".to_owned() };
        let change = site.change(&web(vec![instance("m1:web:80", 2)]));
        assert_eq!(change.commands, [serve(0, 2), lead("web-80."), lead("web.")]);
        assert!(!change.has_leftovers);
    }

    #[test]
    fn replaced_backend_keeps_its_healthy_instances_until_reload() {
        let mut site = Site::new(&web(vec![tagged(&["urlprefix-/b host=a"])]));
        let renamed = tagged(&["urlprefix-/a host=a", "urlprefix-/b host=a"]);
        let change = site.change(&web(vec![renamed.clone()]));
        assert_eq!((change.commands, change.is_partial), (Vec::new(), true));
        let change = site.change(&web(vec![Instance { healthy: false, ..renamed }]));
        assert_eq!(change.commands, [rest(0), Command::Rest { backend: ":b".to_owned(), slot: 0 }]);
    }

    #[test]
    fn urls_of_new_group_keep_old_backend_until_reload() {
        let staging = || Instance { id: "m1:new:80".to_owned(), ..tagged(&["staging_example_com"]) };
        let mut site = Site::new(&web(vec![staging()]));
        let change = site.change(&web(vec![staging(), instance("m1:old:80", 81)]));
        assert_eq!((change.commands, change.is_partial), (vec![serve(1, 81)], true));
        // With the other instance gone, all URLs lead to the same instances again.
        let change = site.change(&web(vec![staging()]));
        assert_eq!((change.commands, change.is_partial), (vec![rest(1)], false));
    }
}
