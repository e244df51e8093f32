//! Chooses the machines of a plan's units, and checks that they fit.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_scheduler::model::trial::Trial;
use corediscover_scheduler::model::unit_data::Store;

use super::{Action, PinnedGroup, Plan, ServicePlan, Wanted, unsigned};
use crate::model::pinning::{self, Group, Member, Survey};
use crate::model::resources::Resource;
use crate::model::snapshot::Snapshot;
use crate::model::target::{Service, Target};
use crate::model::unit::{anchor_name, anchor_text};
use crate::model::{Problem, enumerate};

impl ServicePlan {
    pub fn starts_replicas(&self) -> bool {
        self.replicas.iter().any(|wanted| !wanted.is_stored)
    }

    /// Whether its new replicas may run only on the machines on which its paths, devices and addresses were found.
    pub fn is_restricted(&self) -> bool {
        !self.rules.nodes.is_empty()
    }
}

impl Plan {
    pub fn groups(&self, target: &Target) -> Vec<Group> {
        let described = self
            .services
            .iter()
            .filter_map(|(name, part)| Some((part, &target.services.get(name)?.description)));
        let pinned = described.filter(|(_, description)| description.rules.pinned);
        pinning::groups(pinned.flat_map(|(part, description)| {
            part.replicas
                .iter()
                .map(|wanted| Member { unit: wanted.unit.clone(), description: description.clone() })
        }))
    }

    /// The stores for which [`Plan::place`] needs findings.
    pub fn unrecorded_stores(&self, target: &Target, snapshot: &Snapshot) -> BTreeSet<Store> {
        self.groups(target).iter().flat_map(|group| group.unrecorded(snapshot)).cloned().collect()
    }

    /// The resources for which [`Plan::place`] needs locations.
    pub fn resources(&self, target: &Target) -> BTreeSet<Resource> {
        let starting = self.services.iter().filter(|(_, part)| part.starts_replicas());
        starting.flat_map(|(name, _)| Resource::all_of(&target.services[name].description)).collect()
    }

    pub fn place(&mut self, target: &Target, snapshot: &Snapshot, survey: &Survey) -> Result<(), Problem> {
        let mut trial = Trial::new(&snapshot.overview, &snapshot.files);
        self.services.values().flat_map(|service| &service.obsolete).for_each(|name| trial.destroy(name));
        let nodes = self.pin_groups(target, snapshot, survey, &mut trial)?;
        for (name, part) in self.services.iter_mut().filter(|(name, _)| !self.unavailable.contains_key(*name))
        {
            for wanted in &mut part.replicas {
                wanted.node = nodes.get(&wanted.unit.name).cloned();
                let pin = snapshot.overview.pins.get(&wanted.unit.name).map(|pin| &pin.node);
                if wanted.is_stored && wanted.node.is_some() && pin != wanted.node.as_ref() {
                    (wanted.is_stored, part.action) = (false, Action::Update);
                    self.amended.retain(|amended| amended.unit.name != wanted.unit.name);
                }
            }
            if part.starts_replicas() {
                let locator = Locator { name, service: &target.services[name], snapshot, survey };
                self.warnings.extend(locator.restrict(part)?);
            }
            let unpinned = part.replicas.iter().filter(|wanted| wanted.node.is_none() && !wanted.is_stored);
            unpinned.for_each(|wanted| trial.launch(&wanted.unit, None));
        }
        let names: Vec<&str> = self
            .available()
            .flat_map(|(_, part)| &part.replicas)
            .map(|wanted| wanted.unit.name.as_str())
            .collect();
        trial.misfit(&names).map_or(Ok(()), |(unit, reason)| Err(misfit(unit, &reason)))
    }

    /// The services whose machines are not lost.
    pub fn available(&self) -> impl Iterator<Item = (&String, &ServicePlan)> {
        self.services.iter().filter(|(name, _)| !self.unavailable.contains_key(*name))
    }

    /// Returns the machine of each pinned unit.
    fn pin_groups(
        &mut self,
        target: &Target,
        snapshot: &Snapshot,
        survey: &Survey,
        trial: &mut Trial<'_>,
    ) -> Result<BTreeMap<String, String>, Problem> {
        let mut groups = Vec::new();
        for group in self.groups(target) {
            let is_untouched = group
                .services()
                .all(|service| matches!(self.services[service].action, Action::Keep | Action::Start));
            match group.recorded_node(snapshot) {
                Err(problem) if is_untouched && group.is_on_lost_machine(snapshot) => {
                    self.unavailable
                        .extend(group.services().map(|service| (service.to_owned(), problem.clone())));
                }
                _ => groups.push((group.node(snapshot, survey)?, group)),
            }
        }
        for (_, part) in self.services.iter_mut().filter(|(name, _)| self.unavailable.contains_key(*name)) {
            part.action = Action::Keep;
        }
        // The groups without a choice come first.
        groups.sort_by_key(|(node, _)| node.is_none());
        let mut nodes = BTreeMap::new();
        for (node, group) in groups {
            let node = node.or_else(|| group.new_node(snapshot, survey, &nodes, trial));
            group.members.iter().for_each(|member| trial.launch(&member.unit, node.as_deref()));
            let names = group.unit_names();
            let Some(node) = node else {
                group.refuse_outdated(&survey.findings, snapshot.overview.machines.keys())?;
                let together =
                    || (names[0], "no machine has room for all services that must stay with it".to_owned());
                let (unit, reason) = trial.misfit(&names).unwrap_or_else(together);
                return Err(misfit(unit, &reason));
            };
            group.refuse_outdated(&survey.findings, std::iter::once(&node))?;
            nodes.extend(names.into_iter().map(|name| (name.to_owned(), node.clone())));
            self.add_anchors(&target.application, &group, &node, snapshot);
            self.pinned.push(PinnedGroup { node, group });
        }
        Ok(nodes)
    }

    fn add_anchors(&mut self, application: &str, group: &Group, node: &str, snapshot: &Snapshot) {
        for store in &group.stores {
            let name = anchor_name(application, store);
            let text = anchor_text(application, store, group.is_external(store), &group.remembered(store));
            let pin = snapshot.overview.pins.get(&name);
            let is_pinned = pin.is_some_and(|pin| pin.node == node && pin.problem.is_none());
            if !is_pinned || snapshot.trusted_text(&name) != Some(&text) {
                self.inactive.push(Wanted {
                    unit: unsigned(name, text),
                    node: Some(node.to_owned()),
                    is_stored: false,
                });
            }
        }
    }
}

/// Keeps one service on the machines that have its resources.
struct Locator<'a> {
    name: &'a str,
    service: &'a Service,
    snapshot: &'a Snapshot,
    survey: &'a Survey,
}

impl Locator<'_> {
    /// Returns a warning for each resource that a replica will not find.
    fn restrict(&self, part: &mut ServicePlan) -> Result<Vec<String>, Problem> {
        let Self { name, service, snapshot, survey } = *self;
        let (description, locations) = (&service.description, &survey.locations);
        let needed = Resource::all_of(description);
        let mut warnings = Vec::new();
        for resource in
            needed.iter().filter(|resource| !locations.0.is_empty() && !locations.is_anywhere(resource))
        {
            if let Resource::Network(network) = resource {
                let reason = format!("no machine has the external network {network}");
                let fix =
                    "create it with `docker network create` on the service's machine, or remove `external`";
                return Err(Problem::in_service(name, "networks", reason, fix));
            }
            warnings.push(format!("note: no machine has {resource}, which {name} uses"));
        }
        let mut nodes: BTreeSet<&String> =
            part.replicas.iter().filter_map(|wanted| wanted.node.as_ref()).collect();
        if let Some(suitable) = locations.suitable(&needed).filter(|_| nodes.is_empty()) {
            if suitable.is_empty() {
                let reason = format!(
                    "no machine has all of these: {}",
                    enumerate(needed.iter().map(ToString::to_string))
                );
                return Err(Problem::new(
                    format!("services.{name}"),
                    reason,
                    "bring them together on one machine",
                ));
            }
            let is_allowed = |node: &&String| snapshot.meets_constraints(description, node);
            let rules = &description.rules;
            if rules.global
                || rules.metadata.contains_key(HOSTNAME_KEY)
                || !suitable.iter().any(|node| is_allowed(&node))
            {
                nodes = locations.0.keys().filter(is_allowed).collect();
            } else {
                warnings.push(format!(
                    "note: {name} runs only on {}, because the other machines lack {}",
                    enumerate(suitable.iter()),
                    enumerate(
                        needed
                            .iter()
                            .filter(|one| locations.0.values().any(|found| !found.contains(one)))
                            .map(ToString::to_string)
                    )
                ));
                part.rules.nodes = suitable;
            }
        }
        for node in nodes {
            for resource in locations.missing_on(node, &needed) {
                let reason = format!("{name} runs on {node}, which lacks {resource}");
                if matches!(resource, Resource::Image(_)) && survey.has_resolved_images {
                    let fix =
                        "build the image on this computer, from which `deploy` sends it to all machines";
                    return Err(Problem::in_service(
                        name,
                        "image",
                        reason + " or has another one with that name",
                        fix,
                    ));
                }
                warnings.push(format!("warning: {reason}"));
            }
        }
        for wanted in part.replicas.iter_mut().filter(|wanted| !wanted.is_stored) {
            wanted.unit.text = part.rules.append_to(&service.text);
        }
        Ok(warnings)
    }
}

fn misfit(unit: &str, reason: &str) -> Problem {
    let service = UnitName::parse(unit).map_or(unit, |name| name.service);
    let fix = format!(
        "change its constraints, replicas, host ports or memory reservation, or add a machine. \
         A service with data stays on its machine until `corediscover app move {service} HOST`"
    );
    Problem::new(format!("services.{service}"), reason, fix)
}
