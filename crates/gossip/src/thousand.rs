//! Simulation tests of large clusters: how fast a change reaches a thousand members, and how much traffic is
//! saved.

use std::collections::BTreeMap;
use std::time::Duration;

use histories::say;

use crate::codec::{Datagram, encode_claim, encode_frame};
use crate::message::{Claim, Entry, Frame, Message, State};
use crate::simulator::Simulation;
use crate::tags::Tags;
use crate::{Change, Config, Input, MemberStatus, Output, ROLE_SERVER, Swim, TAG_ROLE};

/// Size of the cluster.
const MEMBERS: usize = 1000;
/// Number of changes that are measured: enough for each kind of change to occur.
const CHANGES: usize = 5;
/// Number of changes that are measured in a soak run.
const SOAK_CHANGES: usize = 20;
/// Time after which gossip about a change has finished.
const SETTLED: Duration = Duration::from_millis(600);
/// The limit on the 99th percentile of propagation time, over all changes.
const HEARD_WITHIN: Duration = Duration::from_millis(500);

/// The member list n1, n2, … as n1 sends it in a push/pull.
fn list(count: usize) -> Vec<u8> {
    let entry = |number: usize| Entry {
        name: format!("n{number}"),
        address: Simulation::address(number),
        incarnation: 1,
        tags: Tags::default(),
        state: State::Alive,
        leaving: false,
        age: 0,
    };
    encode_frame(&Frame::Sync { from: "n1".to_owned(), entries: (1..=count).map(entry).collect() })
}

/// A settled cluster in which each member received the whole list at once, as in a push/pull.
fn thousand() -> Simulation {
    let mut simulation = Simulation::new(21);
    let names: Vec<String> = (1..=MEMBERS).map(|number| format!("n{number}")).collect();
    for (name, number) in names.iter().zip(1..) {
        simulation.start(name, number);
    }
    let bytes = list(MEMBERS);
    for name in &names {
        simulation.input(name, Input::StreamRequest { stream: 0, bytes: bytes.clone() });
    }
    simulation.run(SETTLED);
    simulation
}

/// The sorted times until each other member saw the change `wanted` for the member `changed`.
fn spread(simulation: &mut Simulation, changed: &str, wanted: Change) -> Vec<Duration> {
    let began = simulation.now;
    simulation.seen.clear();
    simulation.run(SETTLED);
    let others = simulation.running().iter().filter(|name| *name != changed).count();
    let saw = simulation
        .seen
        .iter()
        .filter(|seen| seen.name == changed && seen.by != changed && seen.change == wanted);
    let mut times: Vec<Duration> = saw.map(|seen| seen.at.saturating_sub(began)).collect();
    times.sort();
    assert_eq!(times.len(), others, "every member sees {wanted:?} for {changed} exactly once");
    times
}

/// Changes tags, or makes a machine join or leave. Returns the time that each of the other members needed to see it.
fn change(simulation: &mut Simulation, number: usize) -> Vec<Duration> {
    match number % 5 {
        3 => {
            let name = format!("new{number}");
            simulation.start(&name, MEMBERS + 1 + number);
            simulation.join(&name, &format!("n{}", 2 + number));
            spread(simulation, &name, Change::Joined)
        }
        4 => {
            let name = format!("n{}", MEMBERS - number);
            simulation.input(&name, Input::Leave);
            let times = spread(simulation, &name, Change::Leaving);
            simulation.power_off(&name);
            times
        }
        _ => {
            let name = format!("n{}", 1 + number * 37 % (MEMBERS / 2));
            let tags = BTreeMap::from([("version".to_owned(), number.to_string())]);
            simulation.input(&name, Input::SetTags(tags.try_into().unwrap()));
            spread(simulation, &name, Change::Updated)
        }
    }
}

#[test]
fn change_reaches_1000_members_within_half_a_second() {
    let mut simulation = thousand();
    let (mut times, mut last) = (Vec::new(), Vec::new());
    let changes = if histories::soak::is_on() { SOAK_CHANGES } else { CHANGES };
    for number in 0..changes {
        let heard = change(&mut simulation, number);
        last.push(*heard.last().unwrap());
        times.extend(heard);
    }
    times.sort();
    last.sort();
    let (middle, most) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    let text = format!(
        "{changes} changes: median propagation time {middle:?}, 99th percentile {most:?}, maximum {:?}",
        last.last().unwrap()
    );
    say(&text);
    assert!(most <= HEARD_WITHIN, "{text}");
}

/// Three servers, and clients that start within `time` and join them. Each sets a tag soon after, as agents do.
fn started_together(count: usize, time: Duration, loss: f64) -> Simulation {
    let tags = |role: &str, cluster: &str| {
        let tags =
            [(TAG_ROLE, role), ("cluster", cluster)].map(|(name, value)| (name.to_owned(), value.to_owned()));
        Input::SetTags(BTreeMap::from(tags).try_into().unwrap())
    };
    let mut simulation = Simulation::cluster(22, 3);
    for server in simulation.names() {
        simulation.input(&server, tags(ROLE_SERVER, "1"));
    }
    simulation.run(SETTLED);
    simulation.loss = loss;
    simulation.datagrams = 0;
    for number in 4..=count {
        let name = format!("n{number}");
        simulation.start(&name, number);
        simulation.join(&name, &format!("n{}", 1 + number % 3));
        simulation.run(time / u32::try_from(count).unwrap());
        simulation.input(&name, tags("node", "1"));
    }
    simulation
}

/// Whether all members see the same members, with the same tags.
fn agree(simulation: &Simulation, count: usize) -> bool {
    let wanted = simulation.members("n1");
    wanted.len() == count && simulation.names().iter().all(|by| simulation.members(by) == wanted)
}

#[test]
fn mass_join_converges_and_per_member_traffic_does_not_grow() {
    let datagrams_of_one = |count: usize, loss: f64| {
        let mut simulation = started_together(count, Duration::from_secs(4), loss);
        simulation.run(Duration::from_secs(12));
        assert!(agree(&simulation, count), "{count} members, {loss} of the datagrams lost");
        simulation.datagrams / count
    };
    let [few, many] = [100, 300].map(|count| datagrams_of_one(count, 0.0));
    assert!(many <= few, "{many} datagrams per member with 300 members, {few} with 100");
    datagrams_of_one(150, 0.02);
}

#[test]
fn failure_is_gossiped_during_a_mass_join() {
    let mut simulation = started_together(150, Duration::from_secs(3), 0.0);
    simulation.power_off("n5");
    simulation.run_until(Duration::from_secs(3), |simulation| simulation.agreed("n5", MemberStatus::Failed));
}

#[test]
fn repeatedly_paused_members_are_not_suspected_in_a_large_cluster() {
    let mut simulation = started_together(100, Duration::from_secs(1), 0.0);
    simulation.run(Duration::from_secs(10));
    simulation.seen.clear();
    let names = simulation.names();
    for round in 0..12 {
        let stopped = || names.iter().skip(round % 3).step_by(3);
        stopped().for_each(|name| simulation.pause(name));
        simulation.run(Duration::from_millis(1500));
        stopped().for_each(|name| simulation.resume(name));
    }
    simulation.run(Duration::from_secs(10));
    assert_eq!(simulation.seen, []);

    simulation.pause("n5");
    simulation.run_until(Duration::from_secs(15), |simulation| simulation.agreed("n5", MemberStatus::Failed));
}

#[test]
fn stable_large_cluster_sends_few_datagrams_and_detects_failures_quickly() {
    let mut simulation = started_together(100, Duration::from_secs(1), 0.0);
    simulation.run(Duration::from_secs(20));
    simulation.datagrams = 0;
    simulation.run(Duration::from_secs(10));
    assert!(simulation.datagrams <= 3 * 10 * 100, "{}", simulation.datagrams);
    for number in 10..30 {
        let name = format!("n{number}");
        simulation.power_off(&name);
        simulation.run(Duration::from_secs(3));
        assert!(simulation.agreed(&name, MemberStatus::Failed), "{name}");
        simulation.run(Duration::from_millis(1100));
    }
}

/// Whether a member that knows `count` others starts an exchange with an unknown agent that pings it: first
/// while claims are queued, then after all have been sent.
fn asks_a_stranger(count: usize) -> [bool; 2] {
    let stranger = Simulation::address(MEMBERS + 1);
    let mut swim =
        Swim::new(Config::default(), "me".to_owned(), Simulation::address(MEMBERS), Tags::default(), 1);
    swim.step(Duration::ZERO, Input::StreamRequest { stream: 0, bytes: list(count) });

    let mut news = Datagram::new("n1", Message::Gossip);
    let (name, address, tags) = ("late".to_owned(), Simulation::address(MEMBERS + 2), Tags::default());
    assert!(news.add(&encode_claim(&Claim::Alive { name, address, incarnation: 1, tags, leaving: false })));
    let news = Input::Datagram { from: Simulation::address(1), bytes: news.into_bytes() };
    swim.step(Duration::ZERO, news);

    let is_requested = |at: Duration| {
        let ping = Message::Ping { sequence: 1, target: "me".to_owned(), digest: 0 };
        let bytes = Datagram::new("stranger", ping).into_bytes();
        let outputs = swim.step(at, Input::Datagram { from: stranger, bytes });
        let is_exchange = |output: &Output| matches!(output, Output::Exchange { to, .. } if *to == stranger);
        let is_exchange = outputs.iter().any(is_exchange);
        for round in 1..=6 {
            swim.step(at + Duration::from_millis(50) * round, Input::Tick);
        }
        is_exchange
    };
    [Duration::ZERO, Duration::from_millis(320)].map(is_requested)
}

#[test]
fn large_cluster_defers_push_pull_with_unknown_agents_while_gossiping() {
    assert_eq!(asks_a_stranger(3), [true, false], "a small cluster starts an exchange at most once a second");
    assert_eq!(asks_a_stranger(100), [false, true], "a large cluster waits for gossip about the new member");
}
