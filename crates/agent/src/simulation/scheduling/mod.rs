//! Runs the scheduler in simulated clusters. An exclusive unit must never run twice, and once the faults are
//! over, every unit must run exactly where its rules require.

mod host;
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::rows::{Drain, Phase, SignedUnit};
use corediscover_catalog::state::{Command, TableCommand};
use corediscover_host::simulation::network::NetworkConditions;
use tokio::time::{Instant, sleep, timeout};

use self::host::Host;
use super::World;
use super::plan::Step;

const TICK: Duration = Duration::from_millis(500);
/// Time for an election, the expiry of a lease, and a slow stop.
const RECOVERY_MAX: Duration = Duration::from_mins(2);
const UNITS: [(&str, &str); 6] = [
    ("db@1.service", "Exclusive=true"),
    ("db@2.service", "Exclusive=true"),
    ("web@1.service", "Conflicts=web@*"),
    ("web@2.service", "Conflicts=web@*"),
    ("side.service", "MachineOf=web@1.service"),
    ("log.service", "Global=true"),
];

fn is_exclusive(name: &str) -> bool {
    name.starts_with("db@")
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Fault(Step),
    Wait { seconds: u8 },
    Drain { machine: u8, drain: Drain },
}

struct Run<'a> {
    world: &'a mut World,
    hosts: Vec<Option<Host>>,
    /// The machine and the token of each exclusive unit's last start.
    tokens: BTreeMap<String, (usize, u64)>,
    starts: usize,
}

impl<'a> Run<'a> {
    async fn begin(world: &'a mut World) -> Self {
        world.users.stop();
        let hosts = world.machines.iter().map(|_| None).collect();
        let mut run = Self { world, hosts, tokens: BTreeMap::new(), starts: 0 };
        run.insist(Vec::new()).await;
        (0..run.hosts.len()).for_each(|number| run.boot(number));
        run.wait(3).await;
        let submit = |(name, rules): (&str, &str)| {
            let text = format!("[Service]\nExecStart=/bin/true\n[X-Fleet]\n{rules}");
            let unit = Arc::new(SignedUnit { name: name.to_owned(), text, ..SignedUnit::default() });
            let mut change =
                Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() }));
            change.prepare().unwrap();
            change
        };
        run.insist(UNITS.map(submit).into()).await;
        run.until_settled().await;
        run
    }

    fn boot(&mut self, number: usize) {
        let (machine, users) = (&self.world.machines[number], self.world.users.clone());
        self.hosts[number]
            .get_or_insert_with(|| Host::boot(number, machine.name.clone(), machine.gossip_address(), users));
    }

    /// Returns whether the change is known to be applied.
    async fn change(&mut self, changes: Vec<Change>) -> bool {
        let command = Command::Table(TableCommand::Schedule(ScheduleCommand::Change(changes)));
        for number in 0..self.hosts.len() {
            if let Some(agent) = self.world.users.access(number)
                && let Ok(Some(Ok(_))) =
                    timeout(TICK, agent.within(agent.consensus.propose(command.clone()))).await
            {
                return true;
            }
            self.tick().await;
        }
        false
    }

    async fn insist(&mut self, changes: Vec<Change>) {
        let begin = Instant::now();
        while !self.change(changes.clone()).await {
            assert!(begin.elapsed() < RECOVERY_MAX, "no server accepts {changes:?}");
        }
    }

    fn drain(&self, machine: u8, drain: Drain) -> Vec<Change> {
        vec![Change::Drain { node: self.world.machines[usize::from(machine)].name.clone(), drain }]
    }

    async fn take(&mut self, event: Event) {
        match event {
            Event::Fault(step) => {
                self.world.take(step).await;
                match step {
                    Step::PowerOff { machine } => self.hosts[usize::from(machine)] = None,
                    Step::Start { machine } => self.boot(machine.into()),
                    _ => {}
                }
            }
            Event::Wait { seconds } => self.wait(seconds).await,
            Event::Drain { machine, drain } => drop(self.change(self.drain(machine, drain)).await),
        }
    }

    async fn wait(&mut self, seconds: u8) {
        let begin = Instant::now();
        while begin.elapsed().as_secs() < seconds.into() {
            self.tick().await;
        }
    }

    async fn tick(&mut self) {
        sleep(TICK).await;
        for (number, host) in self.hosts.iter_mut().enumerate() {
            let Some(host) = host else { continue };
            for name in host.step(self.world.begun.elapsed()) {
                self.starts += 1;
                let now = (number, host.processes[&name].token);
                let last = self.tokens.insert(name.clone(), now).filter(|_| is_exclusive(&name));
                assert!(
                    last.is_none_or(|last| last == now || last.1 < now.1),
                    "{name} started with an old token"
                );
            }
        }
        for (name, _) in UNITS.iter().filter(|(name, _)| is_exclusive(name)) {
            assert!(self.holders(name).len() <= 1, "{name} runs twice: {:?}", self.holders(name));
        }
    }

    fn holders(&self, name: &str) -> Vec<u8> {
        let has = |host: &Option<Host>| host.as_ref().is_some_and(|host| host.processes.contains_key(name));
        (0..).zip(&self.hosts).filter(|(_, host)| has(host)).map(|(number, _)| number).collect()
    }

    /// Waits until the units have been in valid places for ten ticks.
    async fn until_settled(&mut self) {
        let (begin, mut valid_ticks) = (Instant::now(), 0);
        while valid_ticks < 10 {
            self.tick().await;
            let places = UNITS.map(|(name, _)| self.holders(name));
            let [.., one, two, side, log] = &places;
            let is_valid = places[..5].iter().all(|place| place.len() == 1)
                && one != two
                && one == side
                && log.len() == self.hosts.len();
            valid_ticks = if is_valid { valid_ticks + 1 } else { 0 };
            assert!(begin.elapsed() < RECOVERY_MAX, "the units are on the wrong machines: {places:?}");
        }
    }

    async fn recover(&mut self) {
        self.world.net.heal();
        self.world.net.weather(NetworkConditions::default());
        self.world.check_invariants().await;
        let machines = 0..u8::try_from(self.hosts.len()).unwrap();
        for machine in machines.clone() {
            self.take(Event::Fault(Step::Resume { machine })).await;
            self.take(Event::Fault(Step::Start { machine })).await;
        }
        // Drains that timed out may still be under way.
        self.wait(15).await;
        self.insist(machines.flat_map(|machine| self.drain(machine, Drain::Off)).collect()).await;
        self.until_settled().await;
    }
}
