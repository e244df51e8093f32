//! Randomised simulation of bootstrap over gossip. Packets are lost, delayed, duplicated and reordered;
//! servers crash at any action, restart, lose their disks, have duplicate names or swap addresses; clocks
//! jump; some servers do not see each other.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use histories::chance::Chance;
use histories::explore::{Histories, explore, guards};
use histories::mutants::Mutant;

use super::gossip_world::GossipWorld;
use super::transcript::{Names, describe_gossip_action};
use super::world::Log;
use crate::gossip_bootstrap::GossipEvent;

/// Number of simulation runs in `make simulate`.
const HISTORIES: u64 = 30_000;
/// After the faults have ended, a cluster must form within this many rounds of half a second.
const CALM_ROUNDS_MAX: usize = 80;
/// Fault-free rounds after a run with lost disks. Only safety is guaranteed for such runs, so a few rounds
/// are enough.
const CALM_ROUNDS_WIPED: usize = 10;

/// One step of a simulation run. The first field selects the server or packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A packet arrives.
    Arrive(u8),
    /// A packet arrives, and its receiver crashes after this many actions.
    ArriveAndCrash { packet: u8, after_actions: u8 },
    /// A packet is lost.
    Lose(u8),
    /// A packet is duplicated.
    Double(u8),
    /// Gossip shows the server the other servers in this bit mask.
    See { server: u8, mask: u8 },
    /// Time advances by this many units of 10 ms, and the server gets a timer event.
    AdvanceTime { server: u8, centiseconds: u8 },
    /// The server's clock jumps ahead by this many seconds.
    JumpClock { server: u8, seconds: u8 },
    /// The server is killed.
    Crash(u8),
    /// The server starts, if it is down.
    Start(u8),
    /// The server loses its disk.
    Wipe(u8),
    /// The server goes down and gets a new address. If the second server is down too, they swap addresses.
    ChangeAddress { server: u8, to: u8 },
    /// Packets from the first server no longer reach the second.
    Cut { from: u8, to: u8 },
    /// All packets arrive again.
    Heal,
    /// Clusters that can commit an entry do so.
    Form,
}

struct BootstrapSimulation;

struct Setup {
    expect: usize,
    /// Fewer than twice the expected number, so that two clusters would have to share a server.
    servers: usize,
    /// Whether the last server has the same name as the first.
    clone: bool,
    wiping: bool,
    /// Bit mask of the servers that have `-bootstrap-expect`.
    has_expect: u8,
}

impl Setup {
    fn of(seed: u64) -> Self {
        let mut rng = Chance::new(!seed);
        let expect = rng.pick(&[2, 3, 3, 4]);
        let servers = expect + rng.below(2);
        let clone = expect > 2 && rng.one_in(5);
        Self { expect, servers, clone, wiping: rng.one_in(5), has_expect: rng.byte() | 1 }
    }
}

impl Histories for BootstrapSimulation {
    type Step = Step;

    fn name(&self) -> &'static str {
        "no_server_gets_into_two_clusters_by_gossip"
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        let setup = Setup::of(seed);
        let mut rng = Chance::new(seed);
        let count = u8::try_from(setup.servers + usize::from(setup.clone)).unwrap();
        let length = rng.pick(&[60, 100, 160, 250]);
        let (faults, moving) = (rng.below(3), rng.one_in(4));
        let mut steps = Vec::with_capacity(length);
        for _ in 0..length {
            let server = rng.byte() % count;
            let step = match rng.below(32) {
                14..=19 => Step::See { server, mask: rng.byte() | rng.byte() },
                20..=25 => Step::AdvanceTime { server, centiseconds: rng.byte() % 150 },
                26 => Step::Form,
                27 => Step::Start(server),
                28 if faults > 0 => match rng.below(3) {
                    0 => Step::Lose(rng.byte()),
                    1 => Step::Double(rng.byte()),
                    _ => Step::ArriveAndCrash { packet: rng.byte(), after_actions: rng.byte() % 3 },
                },
                29 if faults > 0 => match rng.below(3) {
                    0 => Step::Crash(server),
                    1 if setup.wiping && rng.one_in(3) => Step::Wipe(server),
                    _ => Step::Start(server),
                },
                30 if faults > 1 => match rng.below(3) {
                    0 => Step::Heal,
                    _ => Step::Cut { from: server, to: rng.byte() % count },
                },
                31 if faults > 1 && moving => match rng.below(3) {
                    0 => Step::JumpClock { server, seconds: rng.byte() % 20 },
                    _ => Step::ChangeAddress { server, to: rng.byte() % count },
                },
                _ => Step::Arrive(rng.byte()),
            };
            steps.push(step);
        }
        steps
    }

    fn has_same_setup(&self, seed: u64, other: u64) -> bool {
        let (one, other) = (Setup::of(seed), Setup::of(other));
        (one.expect, one.servers, one.clone) == (other.expect, other.servers, other.clone)
    }

    fn play(&self, seed: u64, steps: &[Step], mut story: Option<&mut Vec<String>>) -> u64 {
        let setup = Setup::of(seed);
        let log = if story.is_some() { Log::Actions } else { Log::Nothing };
        let mut world = GossipWorld::new(seed, log);
        let mut names = Names::default();
        for number in 0..setup.servers {
            let has_expect = setup.has_expect >> (number % 8) & 1 == 1;
            world.add(&format!("s{number}"), has_expect.then_some(setup.expect), false);
        }
        if setup.clone {
            world.add("s0", Some(setup.expect), false);
            world.servers[setup.servers].address = "clone-of-s0.example".to_owned();
        }
        for server in 0..world.servers.len() {
            world.start(server);
        }
        for step in steps {
            if let Some(story) = &mut story {
                for server in &world.servers {
                    names.know(&server.incarnation.to_string(), &server.name);
                }
                story.push(format!("{step:?}"));
            }
            take(&mut world, *step);
            if let Some(story) = &mut story {
                transcribe(&mut world, &mut names, story);
            }
            check(&world, &setup);
        }
        calm(&mut world, &setup);
        if let Some(story) = &mut story {
            story.push("everything works again".to_owned());
            transcribe(&mut world, &mut names, story);
        }
        let mut hash = DefaultHasher::new();
        (world.now, world.packets.len()).hash(&mut hash);
        world.bootstrapped.keys().for_each(|id| id.as_str().hash(&mut hash));
        hash.finish()
    }
}

fn transcribe(world: &mut GossipWorld, names: &mut Names, story: &mut Vec<String>) {
    for (name, action) in std::mem::take(&mut world.log) {
        story.push(names.replace(&format!("    {name}: {}", describe_gossip_action(&action))));
    }
}

/// No disk may belong to two clusters. If no disk was lost, there must be one cluster at most.
fn check(world: &GossipWorld, setup: &Setup) {
    world.check();
    assert!(setup.wiping || world.bootstrapped.len() <= 1, "two clusters were bootstrapped");
}

fn take(world: &mut GossipWorld, step: Step) {
    let picked = |world: &GossipWorld, pick: u8| {
        (!world.packets.is_empty()).then(|| usize::from(pick) % world.packets.len())
    };
    match step {
        Step::Arrive(pick) | Step::ArriveAndCrash { packet: pick, .. } => {
            if let Some(position) = picked(world, pick) {
                let packet = world.packets.swap_remove(position);
                let cut = if let Step::ArriveAndCrash { after_actions: after, .. } = step {
                    Some(after.into())
                } else {
                    None
                };
                world.transport(packet, cut);
            }
        }
        Step::Lose(pick) => {
            if let Some(position) = picked(world, pick) {
                world.packets.swap_remove(position);
            }
        }
        Step::Double(pick) => {
            if let Some(position) = picked(world, pick) {
                let packet = world.packets[position].clone();
                world.packets.push(packet);
            }
        }
        Step::See { server, mask } => {
            let others: Vec<usize> =
                (0..world.servers.len()).filter(|other| mask >> (other % 8) & 1 == 1).collect();
            world.show(server.into(), &others);
        }
        Step::AdvanceTime { server, centiseconds: time } => {
            world.now += Duration::from_millis(10) * u32::from(time);
            world.step(server.into(), GossipEvent::Timer, None);
        }
        Step::JumpClock { server, seconds } => {
            world.servers[usize::from(server)].ahead += Duration::from_secs(seconds.into());
            world.step(server.into(), GossipEvent::Timer, None);
        }
        Step::Crash(server) => world.servers[usize::from(server)].process = None,
        Step::Start(server) => {
            if world.servers[usize::from(server)].process.is_none() {
                world.start(server.into());
            }
        }
        Step::Wipe(server) => world.wipe(server.into()),
        Step::ChangeAddress { server, to } => {
            let (server, to) = (usize::from(server), usize::from(to));
            world.servers[server].process = None;
            if world.servers[to].process.is_none() {
                let (one, other) = (world.servers[server].address.clone(), world.servers[to].address.clone());
                (world.servers[server].address, world.servers[to].address) = (other, one);
            }
        }
        Step::Cut { from, to } => {
            world.cuts.insert((from.into(), to.into()));
        }
        Step::Heal => world.cuts.clear(),
        Step::Form => world.form(),
    }
}

/// Ends all faults. Then exactly one cluster must form, with all servers in it.
fn calm(world: &mut GossipWorld, setup: &Setup) {
    world.cuts.clear();
    let limited = setup.wiping || setup.clone;
    for _ in 0..if limited { CALM_ROUNDS_WIPED } else { CALM_ROUNDS_MAX } {
        for server in 0..world.servers.len() {
            if world.servers[server].process.is_none() {
                world.start(server);
            }
        }
        world.round();
        check(world, setup);
        if world.servers.iter().all(|server| server.cluster.is_some()) {
            break;
        }
    }
    if limited {
        return;
    }
    assert_eq!(world.bootstrapped.len(), 1, "exactly one cluster is bootstrapped");
    for server in &world.servers {
        assert!(server.cluster.is_some(), "{} is in no cluster: {:?}", server.name, server.record);
    }
}

#[test]
fn no_server_gets_into_two_clusters_by_gossip() {
    explore(&BootstrapSimulation, HISTORIES);
}

/// Regression test, found by simulation: requests went to the outdated addresses in the certificate.
#[test]
fn servers_that_moved_after_accepting_are_still_reached() {
    let accepted = [
        Step::See { server: 2, mask: 239 },
        Step::Arrive(132),
        Step::Arrive(104),
        Step::Arrive(30),
        Step::Crash(1),
    ];
    let moved = [
        Step::Arrive(65),
        Step::Arrive(56),
        Step::ChangeAddress { server: 0, to: 0 },
        Step::Arrive(185),
        Step::ChangeAddress { server: 2, to: 1 },
    ];
    guards(&BootstrapSimulation, Mutant::OldAddressesAsked, 40, &[accepted, moved].concat());
}
