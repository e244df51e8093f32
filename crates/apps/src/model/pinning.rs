//! Chooses the machine of each pinned unit. Data that exists decides, and only then the load.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::{ANCHOR_PREFIX, RUN_PREFIX, UnitName};
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::volume_backups::Policy;
use corediscover_scheduler::model::trial::Trial;
use corediscover_scheduler::model::unit_data::Store;

use super::Problem;
use super::local::Remembered;
use super::resources::{Locations, Resource};
use super::snapshot::Snapshot;
use super::unit::{Description, Sharing, TOGETHER, application_of};

/// The copies of each store, by node name.
pub type Findings = BTreeMap<Store, BTreeMap<String, FoundCopy>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundCopy {
    /// The running containers of no application that use the copy.
    pub users: Vec<String>,
    /// Whether a move has left the copy behind.
    pub is_outdated: bool,
}

/// The facts that a plan has requested from the machines.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    pub findings: Findings,
    pub locations: Locations,
    /// The machine from which the application is being adopted. It has all data, even that which is still empty.
    pub adopted_node: Option<String>,
    /// Whether this command has just searched for the images. Only then is a missing one a reason to refuse.
    pub has_resolved_images: bool,
}

#[derive(Debug, Clone)]
pub struct Member {
    pub unit: SignedUnit,
    pub description: Description,
}

impl Member {
    fn name(&self) -> UnitName<'_> {
        UnitName::parse(&self.unit.name).unwrap_or(UnitName { application: "", service: "", instance: "" })
    }
}

/// Pinned units that need the same machine.
#[derive(Debug, Clone, Default)]
pub struct Group {
    pub members: Vec<Member>,
    /// The stores that hold data.
    pub stores: BTreeSet<Store>,
    /// The paths that the members only read.
    pub inputs: BTreeSet<Store>,
}

/// Merges the units that share data, a namespace or a colocation.
pub fn groups(members: impl IntoIterator<Item = Member>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for member in members {
        let mut group = Group::default();
        for mount in &member.description.mounts {
            let stores = if mount.is_data() { &mut group.stores } else { &mut group.inputs };
            stores.extend(mount.store(member.name().instance));
        }
        group.members.push(member);
        while let Some(at) = groups.iter().position(|other| group.needs(other) || other.needs(&group)) {
            let mut other = groups.remove(at);
            group.members.append(&mut other.members);
            group.stores.append(&mut other.stores);
            group.inputs.append(&mut other.inputs);
        }
        groups.push(group);
    }
    groups
}

impl Group {
    fn needs(&self, other: &Self) -> bool {
        let is_leader = |service: &str| other.services().any(|theirs| theirs == service);
        self.descriptions()
            .any(|own| other.is_colocated_with(own) || own.follows.as_deref().is_some_and(is_leader))
            || self
                .stores
                .union(&self.inputs)
                .any(|own| other.stores.iter().any(|theirs| own.overlaps(theirs)))
    }

    fn descriptions(&self) -> impl Iterator<Item = &Description> {
        self.members.iter().map(|member| &member.description)
    }

    fn is_colocated_with(&self, other: &Description) -> bool {
        !other.colocations.is_empty()
            && self.descriptions().any(|own| !own.colocations.is_disjoint(&other.colocations))
    }

    fn first(&self) -> UnitName<'_> {
        self.members[0].name()
    }

    pub fn unit_names(&self) -> Vec<&str> {
        self.members.iter().map(|member| member.unit.name.as_str()).collect()
    }

    /// The decisions about a store that its anchor keeps.
    pub fn remembered(&self, store: &Store) -> Remembered {
        let mut remembered = Remembered::default();
        let users = self
            .members
            .iter()
            .filter(|member| member.description.stores(member.name().instance).any(|own| own == *store));
        users.for_each(|member| remembered.merge(member.description.remembered.about(store.source())));
        remembered
    }

    /// The policies of the members that back up a store.
    pub fn policies_of<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = &'a Policy> {
        self.members.iter().filter_map(|member| {
            let includes = |source: &String| {
                Store::of_source(&source.replace("%i", member.name().instance))
                    .is_some_and(|own| own.contains(store))
            };
            member.description.backup.as_ref().filter(|policy| policy.sources.iter().any(includes))
        })
    }

    pub fn resources(&self) -> BTreeSet<Resource> {
        self.descriptions().flat_map(Resource::all_of).collect()
    }

    pub fn problem(&self, reason: impl std::fmt::Display, fix: impl std::fmt::Display) -> Problem {
        Problem::in_service(self.first().service, "volumes", reason, fix)
    }

    pub fn is_external(&self, store: &Store) -> bool {
        let Store::Volume { name, .. } = store else { return false };
        self.descriptions().any(|description| description.external.contains(name))
    }

    pub fn meets_constraints(&self, snapshot: &Snapshot, node: &str) -> bool {
        self.descriptions().all(|description| snapshot.meets_constraints(description, node))
    }

    /// The units whose pins show where a store is. An operator can change the pin of a replica, so it comes first, unless
    /// the replica waits for its data.
    fn witnesses<'a>(&self, snapshot: &'a Snapshot, store: &Store) -> Vec<&'a String> {
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        struct Rank {
            is_foreign: bool,
            is_anchor: bool,
        }
        let mut found: BTreeMap<Rank, Vec<&String>> = BTreeMap::new();
        for (name, description) in &snapshot.descriptions {
            let Some(pin) = snapshot.overview.pins.get(name) else { continue };
            let instance = UnitName::parse(name).map_or("", |name| name.instance);
            // The unit of an `app run` that was killed stays on its machine when the data is restored elsewhere.
            if instance.starts_with(RUN_PREFIX) {
                continue;
            }
            let holds = description.stores(instance).any(|other| other == *store)
                || description.written(instance).any(|other| other.overlaps(store));
            let is_foreign = application_of(name) != Some(self.first().application);
            if holds
                && !snapshot.waits_for_data(name)
                && (!is_foreign || self.meets_constraints(snapshot, &pin.node))
            {
                found
                    .entry(Rank { is_foreign, is_anchor: name.starts_with(ANCHOR_PREFIX) })
                    .or_default()
                    .push(name);
            }
        }
        found.into_values().next().unwrap_or_default()
    }

    /// The machine that the pins in the table select.
    pub fn recorded_node(&self, snapshot: &Snapshot) -> Result<Option<String>, Problem> {
        let pins = &snapshot.overview.pins;
        let mut witnesses: Vec<&String> =
            self.stores.iter().flat_map(|store| self.witnesses(snapshot, store)).collect();
        let application = self.first().application;
        if witnesses.is_empty() {
            // The plan may include only some of the services that have to stay together.
            let colocated = snapshot.replicas(application).filter(|(_, other)| self.is_colocated_with(other));
            let mut names: BTreeSet<String> = colocated.map(|(name, _)| name.unit()).collect();
            names.extend(self.unit_names().into_iter().map(str::to_owned));
            witnesses.extend(
                pins.keys().filter(|name| names.contains(*name) && snapshot.files.contains_key(*name)),
            );
        }
        for name in &witnesses {
            let (node, Some(problem)) = (&pins[*name].node, &pins[*name].problem) else { continue };
            let has_backup = |name: &UnitName<'_>| {
                let mut replicas = snapshot.replicas(name.application);
                replicas
                    .any(|(other, description)| other.service == name.service && description.backup.is_some())
            };
            let last_resort = match UnitName::parse(name) {
                Some(name) if has_backup(&name) => {
                    format!(
                        "run `corediscover fleet replace {node}`, or `corediscover app -p {} restore {}`",
                        name.application, name.service
                    )
                }
                Some(name) => format!(
                    "or restored elsewhere, run `corediscover app -p {} move --without-data {} HOST`",
                    name.application, name.service
                ),
                None => format!("or restored elsewhere, run `corediscover fleet unpin {name}`"),
            };
            let fix = format!("bring the machine back. If the data is lost, {last_resort}");
            return Err(self.problem(format!("its data is on {node}, but {problem}"), fix));
        }
        let nodes: BTreeSet<&str> = witnesses.iter().map(|name| pins[*name].node.as_str()).collect();
        if nodes.len() > 1 {
            let reason =
                format!("it needs one machine, but its data is on {}", Vec::from_iter(nodes).join(" and "));
            let fix = format!(
                "first bring the data together with `corediscover app -p {application} move SERVICE HOST`"
            );
            return Err(self.problem(reason, fix));
        }
        Ok(nodes.first().map(|node| (*node).to_owned()))
    }

    pub fn is_on_lost_machine(&self, snapshot: &Snapshot) -> bool {
        let mut pins = self.members.iter().filter_map(|member| snapshot.overview.pins.get(&member.unit.name));
        pins.any(|pin| pin.problem.is_some())
    }

    /// The stores that the machines have to be asked about.
    pub fn unrecorded<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Store> {
        self.stores.iter().filter(|store| self.witnesses(snapshot, store).is_empty())
    }

    /// The machine with data that no pin records, such as that of `docker compose up`. `chosen` is the recorded one.
    fn found_node(
        &self,
        snapshot: &Snapshot,
        findings: &Findings,
        mut chosen: Option<String>,
    ) -> Result<Option<String>, Problem> {
        for store in self.unrecorded(snapshot) {
            let mut holders = findings.get(store).cloned().unwrap_or_default();
            holders.retain(|_, copy| !copy.is_outdated);
            // Another machine may use the same path for other data, so a constraint settles the matter for a path.
            let is_unique = matches!(store, Store::Volume { .. })
                || holders.keys().any(|node| self.meets_constraints(snapshot, node));
            let elsewhere = holders.keys().map(String::as_str).collect::<Vec<_>>().join(" and ");
            holders.retain(|node, _| {
                self.meets_constraints(snapshot, node) && chosen.as_ref().is_none_or(|chosen| chosen == node)
            });
            match Vec::from_iter(holders).as_slice() {
                [] if !elsewhere.is_empty() && is_unique => {
                    let reason = format!("{store} is on {elsewhere}, where the service cannot run");
                    let fix = "copy it to the machine with the service's other data, or delete it, or use another name. \
                               If it is unrelated, select the machine with `deploy.placement.constraints`";
                    return Err(self.problem(reason, fix));
                }
                [] if self.is_external(store) => {
                    let reason = format!("no machine has the external {store}");
                    return Err(self.problem(
                        reason,
                        "run `docker volume create NAME` on one machine, or remove `external`",
                    ));
                }
                [] => {}
                [(node, FoundCopy { users, .. })] if !users.is_empty() && !self.is_external(store) => {
                    let reason = format!("the container {} on {node} uses the {store}", users[0]);
                    return Err(self.problem(reason, "stop it first, for example with `docker compose down`"));
                }
                [(node, _)] => chosen = Some(node.clone()),
                _ => {
                    let fix = "select one with `deploy.placement.constraints: [node.hostname == NAME]`. \
                               If all machines share that storage, add `x-pinned: false`";
                    return Err(self.problem(format!("{store} exists on {elsewhere}"), fix));
                }
            }
        }
        Ok(chosen)
    }

    /// The machine that the data selects, if there is any.
    pub fn node(&self, snapshot: &Snapshot, survey: &Survey) -> Result<Option<String>, Problem> {
        let recorded = self.recorded_node(snapshot)?;
        if let Some((recorded, adopted)) = recorded.as_ref().zip(survey.adopted_node.as_ref())
            && recorded != adopted
        {
            let reason =
                format!("the cluster already has its data on {recorded}, but Compose has it on {adopted}");
            let fix = "to continue with the cluster's data, deploy without --adopt. Compose's containers must not run";
            return Err(self.problem(reason, fix));
        }
        self.found_node(snapshot, &survey.findings, recorded.or(survey.adopted_node.clone()))
    }

    fn outdated_copy<'a>(&'a self, findings: &Findings, node: &str) -> Option<&'a Store> {
        let is_outdated = |store: &&Store| {
            findings.get(*store).and_then(|copies| copies.get(node)).is_some_and(|copy| copy.is_outdated)
        };
        self.stores.iter().find(is_outdated)
    }

    /// Fails if one of these machines has an outdated copy of the group's data.
    pub fn refuse_outdated<'a>(
        &self,
        findings: &Findings,
        mut nodes: impl Iterator<Item = &'a String>,
    ) -> Result<(), Problem> {
        let Some((node, store)) = nodes.find_map(|node| Some((node, self.outdated_copy(findings, node)?)))
        else {
            return Ok(());
        };
        let fix = format!(
            "delete it there. To start with that copy, pass `--without-data {}`",
            self.first().service
        );
        Err(self.problem(
            format!("{node} has only the outdated copy of {store} that a move has left behind"),
            fix,
        ))
    }

    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|member| member.name().service)
    }

    /// Whether a machine has another application that stays together and shares a network with this one. A proxy that
    /// reads Docker's socket finds only the containers of its own machine.
    fn has_neighbour_on(&self, snapshot: &Snapshot, node: &str) -> bool {
        let shared = |description: &'_ Description| -> BTreeSet<String> {
            let networks = description.networks_that_are(Sharing::Shared).cloned();
            networks.filter(|_| description.colocations.contains(TOGETHER)).collect()
        };
        let own: BTreeSet<String> = self.descriptions().flat_map(shared).collect();
        snapshot.all_units().any(|(name, other)| {
            !own.is_disjoint(&shared(other))
                && snapshot.overview.pins.get(&name.unit()).is_some_and(|pin| pin.node == node)
        })
    }

    /// A machine on which the whole group fits. `placed` has the machines of the units that the plan has already pinned.
    pub fn new_node(
        &self,
        snapshot: &Snapshot,
        survey: &Survey,
        placed: &BTreeMap<String, String>,
        trial: &Trial<'_>,
    ) -> Option<String> {
        /// The fields are in the order of their weight.
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        struct Cost {
            missing_resources: usize,
            lacks_neighbour: bool,
            /// Only the replicas of one service repel each other, because some files work only on one machine.
            siblings: usize,
            load: usize,
        }
        let is_sibling = |unit: &str| {
            UnitName::parse(unit).is_some_and(|name| self.services().any(|service| service == name.service))
        };
        let (needed, machines) = (self.resources(), snapshot.overview.machines.keys());
        let mut nodes: Vec<&String> =
            machines.filter(|node| self.outdated_copy(&survey.findings, node).is_none()).collect();
        nodes.sort_by_cached_key(|node| Cost {
            missing_resources: survey.locations.missing_on(node, &needed).count(),
            lacks_neighbour: !self.has_neighbour_on(snapshot, node),
            siblings: placed.iter().filter(|(unit, other)| other == node && is_sibling(unit)).count(),
            load: trial.load(node),
        });
        let fits = |node: &&String| {
            let mut trial = trial.clone();
            self.members.iter().for_each(|member| trial.launch(&member.unit, Some(node)));
            trial.misfit(&self.unit_names()).is_none()
        };
        nodes.into_iter().find(fits).cloned()
    }
}
