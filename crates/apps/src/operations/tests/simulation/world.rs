//! The whole state of the simulated cluster, and its clock.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_catalog::schedule::{FENCE, GRACE};
use corediscover_scheduler::model::liveness::Assessment;
use jiff::Timestamp;

use super::backups::{Contents, Occasion};
use super::container::{Container, seconds};
use super::machine::Machine;
use super::oracle::Oracle;
use super::servers::Servers;

pub(super) const NODES: [&str; 3] = ["host-1", "host-2", "host-3"];
pub(super) const FORMED_AT: Timestamp = Timestamp::constant(1_700_000_000, 0);
/// The interval of the machines' heartbeats. A sleep lasts a whole number of ticks, which saves most polls.
const TICK: Duration = Duration::from_secs(1);

/// The events that the application's users could notice.
#[derive(Clone, Default)]
pub(crate) struct Observations {
    /// The image of each container that was started, in order.
    pub started: Vec<String>,
    /// For each service, the lowest number of replicas that received traffic, from the time when one first did.
    pub fewest_serving: BTreeMap<String, usize>,
}

/// The ticks and the writes that have happened. Forks with the same past are in the same state.
pub(crate) type Past = Vec<Event>;

#[derive(Clone, PartialEq)]
pub(crate) enum Event {
    Tick,
    Write(String),
}

#[derive(Clone)]
pub(super) struct World {
    pub servers: Servers,
    /// By node name.
    pub machines: BTreeMap<&'static str, Machine>,
    /// The time since the cluster was formed.
    pub now: Duration,
    pub past: Past,
    pub oracle: Oracle,
    /// All backups that were ever taken, by id.
    pub backups: BTreeMap<String, Contents>,
    last_random: u128,
    observations: Observations,
}

impl World {
    pub(super) fn new(signer: &Signer) -> Self {
        let mut world = Self {
            servers: Servers::new(),
            machines: BTreeMap::new(),
            now: Duration::ZERO,
            past: Past::new(),
            oracle: Oracle::default(),
            backups: BTreeMap::new(),
            last_random: 0,
            observations: Observations::default(),
        };
        for (node, number) in NODES.into_iter().zip(1..) {
            let mut machine = Machine::new(world.random(), signer.clone());
            machine.report.address = Some(([192, 0, 2, number], 8301).into());
            machine.report.metadata.insert(HOSTNAME_KEY.to_owned(), node.to_owned());
            world.servers.join(node, &machine.report);
            world.machines.insert(node, machine);
        }
        world.advance(TICK);
        world
    }

    /// Salts and ids only have to differ from each other.
    pub(super) fn random(&mut self) -> u128 {
        self.last_random += 1;
        self.last_random
    }

    pub(super) fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now += TICK;
            self.past.push(Event::Tick);
            self.servers.time = FORMED_AT.as_second() + seconds(self.now);
            self.servers.plan(self.assessment());
            let mut started = Vec::new();
            for (node, machine) in self.machines.iter_mut().filter(|(_, machine)| machine.off_since.is_none())
            {
                let last_plan = machine.isolation.as_ref().map(|isolation| isolation.plan.clone());
                started.extend(
                    machine
                        .step(last_plan.unwrap_or_else(|| self.servers.schedule().plan_for(node)), self.now),
                );
                if machine.is_heard() {
                    self.servers.receive_report(node, &machine.report);
                }
            }
            for start in started.iter().filter(|start| start.is_update) {
                self.take_backups(Occasion::Update(&start.unit));
            }
            self.oracle.observe(&mut self.machines, &self.servers);
            self.serve_backups(!started.is_empty());
            self.observations.started.extend(started.into_iter().map(|start| start.image));
            self.observe();
        }
    }

    fn assessment(&self) -> Assessment {
        let presence = |machine: &Machine| match machine.silent_since() {
            None => Presence::Online,
            Some(since) if self.now < since + GRACE => Presence::Unreachable,
            Some(_) => Presence::Dead,
        };
        let presence = self.machines.iter().map(|(node, machine)| ((*node).to_owned(), presence(machine)));
        let fenced = self
            .machines
            .iter()
            .filter(|(_, one)| one.silent_since().is_some_and(|since| self.now >= since + FENCE));
        Assessment {
            presence: presence.collect(),
            fenced: fenced.map(|(node, _)| (*node).to_owned()).collect(),
        }
    }

    pub(super) fn machine(&mut self, node: &str) -> &mut Machine {
        self.machines.get_mut(node).unwrap()
    }

    pub(super) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.machines.values().flat_map(|machine| machine.containers.values())
    }

    pub(super) fn take_observations(&mut self) -> Observations {
        let observations = std::mem::take(&mut self.observations);
        self.observe();
        observations
    }

    fn observe(&mut self) {
        let mut serving: BTreeMap<String, usize> =
            self.observations.fewest_serving.keys().map(|service| (service.clone(), 0)).collect();
        for container in self.containers().filter(|container| container.is_running()) {
            if container.is_serving() {
                *serving.entry(container.service.clone()).or_default() += 1;
            }
        }
        for (service, count) in serving {
            let fewest = self.observations.fewest_serving.entry(service).or_insert(count);
            *fewest = count.min(*fewest);
        }
    }
}
