//! Measures how long fifty agents that start at the same time take to join.

use std::time::{Duration, Instant};

use super::{FairClock, Measured, assert_not_too_busy, print_uncaptured};
use crate::support::machine::Machine;
use crate::support::netns::turn;
use crate::support::soak::at_most;
use crate::support::{TIMEOUT, eventually};

/// Number of agents.
const AGENTS: usize = 50;
/// Time limit from the first start until every agent lists all others as alive.
const JOINED: Duration = Duration::from_secs(10);

#[test]
fn fifty_agents_that_start_together_all_join() {
    let _turn = turn();
    let (began, clock) = (Instant::now(), FairClock::start());
    let first = Machine::agent("m00", &["-server", "-bootstrap"]).started();
    let join = first.address.to_string();
    let mut machines = vec![first];
    for number in 1..AGENTS {
        machines.push(Machine::agent(&format!("m{number:02}"), &["-retry-join", &join]).started());
    }
    let started = began.elapsed();
    let mut waiting: Vec<&Machine> = machines.iter().collect();
    eventually(TIMEOUT, "every agent lists all others as alive", || {
        waiting.retain(|machine| !knows_all(machine));
        waiting.is_empty().then_some(())
    });
    let joined = Measured::new(began.elapsed(), &clock, Duration::ZERO);
    let text = format!(
        "{AGENTS} agents were started within {started:.1?} and had joined after {:.1?}, or {:.1?} excluding \
         {:.1?} of test machine stalls",
        joined.raw,
        joined.fair(),
        joined.lost
    );
    assert_not_too_busy(joined.lost, joined.raw, &text);
    at_most(&text, joined.fair(), JOINED);
    print_uncaptured(&text);
}

fn knows_all(machine: &Machine) -> bool {
    let Some(members) = machine.get("/v1/agent/members") else { return false };
    // Status 1 means alive.
    members.as_array().unwrap().iter().filter(|member| member["Status"] == 1).count() == AGENTS
}
