//! A load generator that continuously sends requests to all agents concurrently.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::requests::{Acknowledged, EVERYWHERE, Kind, Outcome, User, changed};
use crate::support::TIMEOUT;
use crate::support::machine::request;

/// Delay between two requests of a user, because five agents share two cores.
const PAUSE: Duration = Duration::from_millis(40);
/// Time between two changes that blocking queries wait for.
const CHANGE_PAUSE: Duration = Duration::from_millis(150);

struct Agent {
    name: String,
    address: Ipv4Addr,
    /// Counts how often the load on this agent was started or stopped. Odd while the agent receives requests.
    turns: AtomicU64,
    /// For each kind of request, the number served and the reason for the last failure.
    served: [(AtomicU64, Mutex<String>); Kind::ALL.len()],
}

impl Agent {
    fn turn(&self) -> u64 {
        self.turns.load(Ordering::SeqCst)
    }

    fn is_under_load(&self) -> bool {
        self.turn() % 2 == 1
    }
}

#[derive(Default)]
struct Shared {
    agents: Vec<Agent>,
    acknowledged: Acknowledged,
    stop: AtomicBool,
    step: Mutex<String>,
    wrong: Mutex<Vec<String>>,
}

impl Shared {
    fn step(&self) -> String {
        self.step.lock().unwrap().clone()
    }

    fn is_running(&self) -> bool {
        !self.stop.load(Ordering::SeqCst)
    }

    /// Sends requests of one kind to one agent whenever that agent is under load.
    fn ask(&self, number: usize, kind: Kind) {
        let agent = &self.agents[number];
        while self.is_running() {
            std::thread::park_timeout(PAUSE);
            let turn = agent.turn();
            if !agent.is_under_load() {
                continue;
            }
            let name = format!("{}-{turn}", agent.name);
            let mut user = User::new(name, agent.address, Arc::clone(&self.acknowledged));
            while self.is_running() && agent.turn() == turn {
                let outcome = user.ask(kind);
                // Ignore the outcome if the agent was stopped in the meantime.
                if agent.turn() == turn {
                    self.note(agent, kind, outcome);
                }
                std::thread::park_timeout(PAUSE);
            }
        }
    }

    fn note(&self, agent: &Agent, kind: Kind, outcome: Outcome) {
        let (served, last_failure) = &agent.served[kind as usize];
        match outcome {
            Outcome::Served => _ = served.fetch_add(1, Ordering::SeqCst),
            Outcome::Failed(how) => *last_failure.lock().unwrap() = how,
            Outcome::Wrong(how) => {
                self.wrong.lock().unwrap().push(format!(
                    "{}: {} gave a wrong response to {kind}: {how}",
                    self.step(),
                    agent.name
                ));
            }
        }
    }

    /// Keeps updating a service, through each agent in turn.
    fn change(&self) {
        for number in 1.. {
            if !self.is_running() {
                return;
            }
            let agent = &self.agents[usize::try_from(number).unwrap() % self.agents.len()];
            if agent.is_under_load() {
                let body = changed(number);
                // Failures are ignored, because another update follows.
                drop(request((agent.address, 8500).into(), "PUT", "/v1/catalog/register", body.as_bytes()));
                std::thread::park_timeout(CHANGE_PAUSE);
            }
        }
    }
}

/// Simulated users that send requests until this is dropped.
pub(crate) struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Registers the services that the users query, and starts sending requests to all agents of a healthy
    /// cluster.
    pub(crate) fn on(cluster: &Cluster) -> Self {
        let service = format!(r#"{{"Name": "{EVERYWHERE}", "Port": 80}}"#);
        for machine in &cluster.machines {
            assert!(
                machine.put("/v1/agent/service/register", &service),
                "{} registers a service",
                machine.name
            );
        }
        assert!(cluster.machines[0].put("/v1/catalog/register", &changed(0)));
        cluster.wait_for_services("the first registrations");
        let agents = cluster.machines.iter().map(|machine| Agent {
            name: machine.name.clone(),
            address: machine.address,
            turns: AtomicU64::new(1),
            served: Default::default(),
        });
        let shared = Arc::new(Shared { agents: agents.collect(), ..Shared::default() });
        let mut threads = Vec::new();
        for number in 0..shared.agents.len() {
            for kind in Kind::ALL {
                let shared = Arc::clone(&shared);
                threads.push(std::thread::spawn(move || shared.ask(number, kind)));
            }
        }
        let changing = Arc::clone(&shared);
        threads.push(std::thread::spawn(move || changing.change()));
        Self { shared, threads }
    }

    /// Sets the description of the current test step, for failure messages.
    pub(crate) fn begin(&self, step: &str) {
        step.clone_into(&mut self.shared.step.lock().unwrap());
    }

    /// Stops sending requests to this agent, and ignores those in flight.
    pub(crate) fn leave(&self, number: usize) {
        assert!(self.shared.agents[number].is_under_load());
        self.shared.agents[number].turns.fetch_add(1, Ordering::SeqCst);
    }

    /// Resumes sending requests to this agent.
    pub(crate) fn return_to(&self, number: usize) {
        assert!(!self.shared.agents[number].is_under_load());
        self.shared.agents[number].turns.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits until every agent under load has served a new request of every kind.
    #[track_caller]
    pub(crate) fn wait_until_served(&self) {
        let shared = &self.shared;
        let count =
            |agent: &Agent| Kind::ALL.map(|kind| agent.served[kind as usize].0.load(Ordering::SeqCst));
        let before: Vec<_> = shared.agents.iter().map(count).collect();
        let end = Instant::now() + TIMEOUT;
        for (agent, before) in shared.agents.iter().zip(before) {
            for (kind, before) in Kind::ALL.into_iter().zip(before) {
                let (served, last_failure) = &agent.served[kind as usize];
                // Wait for two requests, because the first may have been sent before this call.
                while agent.is_under_load() && served.load(Ordering::SeqCst) < before + 2 {
                    self.assert_no_wrong_responses();
                    let (step, name) = (shared.step(), &agent.name);
                    let why = last_failure.lock().unwrap().clone();
                    assert!(
                        Instant::now() < end,
                        "{step}: {name} serves no {kind} within {TIMEOUT:?}: {why}"
                    );
                    std::thread::park_timeout(PAUSE);
                }
            }
        }
        self.assert_no_wrong_responses();
    }

    #[track_caller]
    fn assert_no_wrong_responses(&self) {
        let wrong = self.shared.wrong.lock().unwrap().clone();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    /// Stops the load and returns the keys whose writes were acknowledged.
    pub(crate) fn end(mut self) -> Vec<String> {
        self.shared.stop.store(true, Ordering::SeqCst);
        for thread in std::mem::take(&mut self.threads) {
            thread.join().unwrap();
        }
        self.assert_no_wrong_responses();
        std::mem::take(&mut *self.shared.acknowledged.lock().unwrap())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
    }
}
