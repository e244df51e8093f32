//! Plans a restore: the backups to fetch, the machine, and the replicas that stop and move.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::{UnitName, accept_data_command};
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::cutovers::Restore;
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_catalog::schedule::rows::{Drain, Presence};
use corediscover_catalog::volume_backups::{Backup, Report, SetName, part_name};
use corediscover_scheduler::model::relocation::{Layout, NamedData};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_volumes::model::DUMP_PART;

use super::choice::{Moment, check_unambiguous, choose, find_set};
use super::{Refusal, refuse};
use crate::model::enumerate;
use crate::model::image::Image;
use crate::model::pinning::Member;
use crate::model::snapshot::Snapshot;
use crate::model::unit::anchor_name;

#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The node name of the machine that the operator has chosen.
    pub node: Option<String>,
    pub moment: Moment,
    /// The moments that take precedence for some sets, by their names.
    pub moments: BTreeMap<String, Moment>,
    /// Whether the data without a backup may be left behind.
    pub without_data: bool,
    /// Whether the replicas of a lost machine may start although none of their data has a backup.
    pub may_start_empty: bool,
}

impl RestoreOptions {
    /// The moments with which an interrupted restore is repeated.
    pub fn moments_of(row: &Restore) -> impl Iterator<Item = (String, Moment)> {
        row.backups.iter().map(|(set, id)| (set.clone(), Moment::Id(id.clone())))
    }
}

/// One backup, and the stores that it fills.
#[derive(Debug, Clone)]
pub struct Item {
    pub set: SetName,
    pub backup: Backup,
    pub stores: Vec<Store>,
    /// The image of the service, which runs the restore command of a dump.
    pub image: Image,
}

#[derive(Debug, Clone)]
pub struct Restoration {
    pub from: String,
    pub to: String,
    /// Whether the machine `from` or its disk is gone.
    pub is_lost: bool,
    /// Whether the replicas get new pins. That includes a machine that was wiped and has kept its name.
    pub is_moving: bool,
    pub items: Vec<Item>,
    /// The replicas that stop.
    pub members: Vec<Member>,
    /// The data that has no backup, and that the replicas lose.
    pub abandoned: Vec<Store>,
    pub notes: Vec<String>,
}

fn stores_of(member: &Member) -> Vec<Store> {
    let instance = UnitName::parse(&member.unit.name).map_or("", |name| name.instance);
    member.description.stores(instance).collect()
}

fn written_by(member: &Member) -> Vec<Store> {
    let instance = UnitName::parse(&member.unit.name).map_or("", |name| name.instance);
    member.description.written(instance).collect()
}

impl Restoration {
    /// `group` are the replicas that have to stay on one machine with `named`.
    pub fn plan(
        snapshot: &Snapshot,
        report: &Report,
        named: &Member,
        group: Vec<Member>,
        options: &RestoreOptions,
    ) -> Result<Self, Refusal> {
        check_members(snapshot, &group)?;
        let Some(pin) = snapshot.overview.pins.get(&named.unit.name) else {
            return refuse("the service has no machine yet", "run `corediscover deploy` first");
        };
        let is_lost = pin.problem.is_some();
        let mut plan = Self {
            from: pin.node.clone(),
            to: options.node.clone().unwrap_or_else(|| pin.node.clone()),
            is_lost,
            is_moving: is_lost || options.node.as_ref().is_some_and(|node| *node != pin.node),
            items: Vec::new(),
            members: group,
            abandoned: Vec::new(),
            notes: Vec::new(),
        };
        plan.check_source(snapshot)?;
        let mut moment = options.moment.clone();
        if let Some(first) = plan.item(report, named, options)? {
            if !is_lost && moment == Moment::Newest && options.moments.is_empty() {
                check_unambiguous(report, &first.set, &first.backup)?;
            }
            if let Moment::Id(_) = moment {
                moment = Moment::Time(report.sets[&first.set].current_until(&first.backup));
            }
            plan.items.push(first);
        } else if !(is_lost && options.may_start_empty) {
            let advice = "`corediscover app backups` lists the services that have some";
            return refuse("the service has no backups", advice);
        }
        let options = &RestoreOptions { moment, ..options.clone() };
        for member in plan.members.clone().iter().filter(|_| is_lost) {
            if written_by(member).iter().any(|store| !plan.restores(store)) {
                let item = plan.item(report, member, options)?;
                plan.items.extend(item);
            }
        }
        if plan.is_moving {
            plan.find_abandoned(options.without_data)?;
            plan.choose_target(snapshot, report, options.node.as_ref())?;
        } else {
            plan.check_complete(report, options.without_data)?;
            let restored = plan.stores();
            let uses_them = |member: &Member| {
                stores_of(member).iter().any(|own| restored.iter().any(|one| one.overlaps(own)))
            };
            plan.members.retain(uses_them);
        }
        Ok(plan)
    }

    pub fn stores(&self) -> Vec<Store> {
        self.items.iter().flat_map(|item| item.stores.clone()).collect()
    }

    fn restores(&self, store: &Store) -> bool {
        self.items.iter().flat_map(|item| &item.stores).any(|own| own.contains(store))
    }

    /// Pins the replicas and the anchors of their data to the target, in one entry of the log.
    pub fn pin_changes(&self, application: &str, snapshot: &Snapshot) -> Vec<Change> {
        let anchors = self.members.iter().flat_map(stores_of).map(|store| anchor_name(application, &store));
        let names: BTreeSet<String> =
            self.members.iter().map(|member| member.unit.name.clone()).chain(anchors).collect();
        let existing = names.into_iter().filter(|name| self.is_moving && snapshot.files.contains_key(name));
        existing.map(|name| Change::Unpin { name, to: Some(self.to.clone()) }).collect()
    }

    /// A machine whose kernel responds may still run the service, and would keep getting its requests.
    fn check_source(&self, snapshot: &Snapshot) -> Result<(), Refusal> {
        match snapshot.overview.machines.get(&self.from).map(|machine| machine.presence) {
            None | Some(Presence::Online | Presence::Dead) => Ok(()),
            Some(presence) => refuse(
                format!("{} may still run the service, because its state is {}", self.from, presence.word()),
                format!(
                    "repair that machine; `corediscover fleet doctor` shows the cause. If it is beyond repair, power it off, and \
                     run `corediscover fleet drain {}` if its state does not become dead",
                    self.from
                ),
            ),
        }
    }

    /// Returns `None` if the replica has no set, or if its set is already planned.
    fn item(
        &mut self,
        report: &Report,
        member: &Member,
        options: &RestoreOptions,
    ) -> Result<Option<Item>, Refusal> {
        let found = UnitName::parse(&member.unit.name)
            .and_then(|name| find_set(report, name.application, name.service, name.replica()?.1));
        let Some((name, set)) = found.filter(|(name, _)| self.items.iter().all(|item| item.set != **name))
        else {
            return Ok(None);
        };
        if set.backups().is_empty() && (options.may_start_empty || !self.items.is_empty()) {
            return Ok(None);
        }
        let moment = options.moments.get(name.as_str()).unwrap_or(&options.moment);
        let backup = choose(report, name, set, moment, &mut self.notes)?.clone();
        // The paths come from the signed units. The backup only selects among them.
        let written: BTreeSet<Store> = self.members.iter().flat_map(written_by).collect();
        let has_part = |store: &Store| backup.parts.contains_key(&part_name(store.source()));
        let stores: Vec<Store> =
            written.into_iter().filter(|store| has_part(store) && !self.restores(store)).collect();
        let is_unused = |part: &&String| {
            *part != DUMP_PART && stores.iter().all(|store| part_name(store.source()) != **part)
        };
        let unused = enumerate(backup.parts.keys().filter(is_unused));
        if stores.is_empty() {
            let reason =
                format!("the backup {} has {unused}, which {} no longer mounts", backup.id, name.service());
            return refuse(
                reason,
                "deploy the service with those volumes, or restore the backup with --into",
            );
        }
        if !unused.is_empty() {
            self.notes
                .push(format!("warning: the backup also has {unused}, which no service mounts any more"));
        }
        Ok(Some(Item { set: name.clone(), backup, stores, image: member.description.image.clone() }))
    }

    fn find_abandoned(&mut self, is_allowed: bool) -> Result<(), Refusal> {
        let data = |member: &Member| {
            let written = written_by(member);
            stores_of(member)
                .into_iter()
                .filter(move |store| written.contains(store) || matches!(store, Store::Volume { .. }))
        };
        let all: BTreeSet<Store> = self.members.iter().flat_map(data).collect();
        self.abandoned = all.into_iter().filter(|store| !self.restores(store)).collect();
        if self.abandoned.is_empty() || (self.is_lost && is_allowed) {
            return Ok(());
        }
        let stores = self.abandoned.iter().map(Store::to_string).collect::<Vec<_>>().join(", ");
        if self.is_lost {
            let advice = "add --without-data to start with whatever the new machine has in their place";
            return refuse(format!("the service needs data that has no backup: {stores}"), advice);
        }
        refuse(
            format!(
                "the service cannot leave {} without data that this restore does not bring: {stores}",
                self.from
            ),
            "first move it with `corediscover app move`, and then restore it there",
        )
    }

    /// A service whose volumes are from different times may not notice that.
    fn check_complete(&self, report: &Report, is_allowed: bool) -> Result<(), Refusal> {
        let declared = self.items.iter().filter_map(|item| report.sets.get(&item.set)?.declared.as_ref());
        let is_left = |source: &&String| Store::of_source(source).is_some_and(|store| !self.restores(&store));
        let left = enumerate(declared.flat_map(|set| &set.policy.sources).filter(is_left));
        if left.is_empty() || is_allowed {
            return Ok(());
        }
        refuse(
            format!("the backup does not have {left}, which would keep the present content"),
            "choose a later backup, or add --without-data to restore only the rest",
        )
    }

    fn choose_target(
        &mut self,
        snapshot: &Snapshot,
        report: &Report,
        chosen: Option<&String>,
    ) -> Result<(), Refusal> {
        let overview = &snapshot.overview;
        let mut nodes: Vec<&String> = match chosen {
            Some(node) => vec![node],
            None => overview
                .machines
                .iter()
                .filter(|(_, one)| one.presence == Presence::Online)
                .map(|(node, _)| node)
                .collect(),
        };
        // A machine that was reinstalled gets its data back. Otherwise the data is spread.
        nodes.sort_by_cached_key(|node| {
            (**node != self.from, overview.pins.values().filter(|pin| pin.node == **node).count())
        });
        let mut reasons = Vec::new();
        for node in nodes {
            let Some(reason) = report.unable.get(node).cloned().or_else(|| self.objection(snapshot, node))
            else {
                self.to.clone_from(node);
                return Ok(());
            };
            reasons.push(format!("{node}: {reason}"));
        }
        refuse(
            format!("the service could not run after the restore:\n  {}", reasons.join("\n  ")),
            "remove that cause, or add a machine with `corediscover fleet up HOST`",
        )
    }

    /// Applies the checks of a move.
    fn objection(&self, snapshot: &Snapshot, node: &String) -> Option<String> {
        let mut assumed = snapshot.overview.clone();
        if assumed.machines.get(node).is_some_and(|machine| machine.drain != Drain::Off) {
            return Some("it is drained".to_owned());
        }
        for Member { unit, description } in &self.members {
            assumed.pins.entry(unit.name.clone()).and_modify(|pin| pin.problem = None);
            // The next deployment sends that image to all machines.
            if snapshot.overview.is_image_lost(&description.image.reference) {
                assumed.pushed.remove(&normalize_reference(&description.image.reference));
            }
        }
        let layout = Layout::new(assumed, snapshot.files.clone());
        self.members.iter().find_map(|member| {
            let mut plan = layout.plan(&member.unit.name, &NamedData::default()).ok()?;
            plan.transfer.to.clone_from(node);
            layout.check_target(&plan).err().map(|refusal| refusal.reason)
        })
    }
}

fn check_members(snapshot: &Snapshot, members: &[Member]) -> Result<(), Refusal> {
    for name in members.iter().map(|member| &member.unit.name) {
        if snapshot.untrusted.contains(name) {
            let advice = format!(
                "add its signer with `corediscover fleet signers add`. If that key is lost, use --into, move the files into \
                 place, and run `{}`",
                accept_data_command(name, "HOST")
            );
            return refuse(
                format!("no trusted key has signed {name}, so its paths cannot be trusted"),
                advice,
            );
        }
        if snapshot.overview.transfer_of(name).is_some() {
            let advice = format!("wait for the move, or run `corediscover fleet move {name} --cancel`");
            return refuse(format!("{name} is being moved"), advice);
        }
    }
    Ok(())
}
