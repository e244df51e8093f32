//! Randomised simulation of bootstrap through a store. Machines crash at any action, restart, lose their
//! disks, are clones or swap addresses; clocks jump. Requests to the store are delayed, lost or duplicated,
//! and responses are late or stale. The store goes down, loses leases or is emptied.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use histories::chance::Chance;
use histories::explore::{Histories, explore, finds};
use histories::mutants::Mutant;

use super::transcript::{Names, describe_action};
use super::world::{Log, World};
use crate::store_bootstrap::Event;

/// Number of simulation runs in `make simulate`.
const HISTORIES: u64 = 60_000;
/// Number of simulation runs in which the store is emptied repeatedly.
const HISTORIES_EMPTIED: u64 = 20_000;
/// After the faults have ended, a cluster must form within this many rounds. Leases expire in this time.
const CALM_ROUNDS_MAX: usize = 60;

/// One step of a simulation run. The first field selects the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The machine handles its next event.
    Deliver(u8),
    /// The machine handles its next event and crashes after this many actions.
    DeliverAndCrash { host: u8, after_actions: u8 },
    /// The machine's oldest write is executed and acknowledged, if the store is up.
    Write(u8),
    /// The machine stops waiting for its oldest write, which may still arrive.
    GiveUp(u8),
    /// The machine's oldest write arrives twice.
    Double(u8),
    /// A write arrives that no machine is waiting for.
    ArriveLate(u8),
    /// The machine reads the store.
    Read(u8),
    /// The machine gets a timer event.
    Tick(u8),
    /// This many seconds pass.
    AdvanceTime { seconds: u8 },
    /// The machine's clock jumps ahead by this many minutes.
    JumpClock { host: u8, minutes: u8 },
    /// The machine's process is killed.
    Crash(u8),
    /// The machine starts, if it is down; with a new boot id if the flag is set.
    Start { host: u8, rebooted: bool },
    /// The machine loses its disk.
    Wipe(u8),
    /// The machine goes down and gets a new address: that of the second machine, if that is down too.
    ChangeAddress { host: u8, to: u8 },
    /// The lease of the machine's claim expires.
    Expire(u8),
    /// The peers that the machine has probed for a cluster respond or time out.
    Probe(u8),
    /// Agents elect a leader, if they have a majority.
    Form(u8),
    /// Packets from the first machine no longer reach the second.
    Cut { from: u8, to: u8 },
    /// The machine's requests do not reach the store, or the responses do not reach the machine.
    CutFromStore { host: u8, outward: bool },
    /// All packets arrive again.
    Heal,
    /// The store goes down.
    Down,
    /// The store is up again.
    Up,
    /// The store loses all data.
    Empty,
}

/// A family of random simulation runs.
pub(super) struct BootstrapSimulation {
    pub(super) name: &'static str,
    /// Whether the store may lose all data.
    pub(super) emptied: bool,
}

/// The machines of a simulation run, derived from its seed.
struct Setup {
    expect: usize,
    machines: usize,
    /// The last machine is a clone of the first: of the whole disk, or only of its machine-id.
    clone: Option<bool>,
    /// Whether the cluster is given an encryption key.
    keyed: bool,
}

impl Setup {
    fn of(seed: u64) -> Self {
        let mut rng = Chance::new(!seed);
        let expect = rng.pick(&[1, 3, 3, 3, 5]);
        let machines = expect + rng.below(4);
        let clone = rng.one_in(4).then(|| rng.one_in(2));
        Self { expect, machines, clone, keyed: rng.one_in(2) }
    }
}

impl Histories for BootstrapSimulation {
    type Step = Step;

    fn name(&self) -> &'static str {
        self.name
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        let setup = Setup::of(seed);
        let mut rng = Chance::new(seed);
        let hosts = setup.machines + usize::from(setup.clone.is_some());
        let length = rng.pick(&[80, 120, 160, 240, 400]);
        // Each run has many faults of some kinds and none of the others, which finds more bugs than an even
        // mix.
        let (crashing, network, storing) = (rng.below(3), rng.below(3), rng.below(3));
        let mut steps = Vec::with_capacity(length);
        let mut down = false;
        for _ in 0..length {
            let host = u8::try_from(rng.below(hosts)).unwrap();
            let step = match rng.below(64) {
                18..=29 => Step::Write(host),
                30..=42 => Step::Read(host),
                43 | 44 => Step::AdvanceTime { seconds: rng.byte() % 12 },
                45 => Step::Tick(host),
                46 | 47 => Step::Form(rng.byte()),
                48 | 49 => Step::Start { host, rebooted: rng.one_in(2) },
                50 | 51 => Step::Probe(host),
                52 | 53 if crashing > 0 => match rng.below(if crashing == 1 { 3 } else { 7 }) {
                    0 => Step::Crash(host),
                    1 | 2 => Step::DeliverAndCrash { host, after_actions: rng.byte() % 4 },
                    3 | 4 => Step::Wipe(host),
                    5 => Step::ChangeAddress { host, to: rng.byte() % u8::try_from(hosts).unwrap() },
                    _ => Step::JumpClock { host, minutes: rng.byte() },
                },
                54..=57 if network > 0 => match rng.below(if network == 1 { 3 } else { 7 }) {
                    0 => Step::GiveUp(host),
                    1 => Step::Double(host),
                    2 => Step::ArriveLate(rng.byte()),
                    3 | 4 => Step::Cut { from: host, to: rng.byte() % u8::try_from(hosts).unwrap() },
                    5 => Step::CutFromStore { host, outward: rng.one_in(2) },
                    _ => Step::Heal,
                },
                58..=60 if storing > 0 => match rng.below(if storing == 1 { 2 } else { 5 }) {
                    0 | 1 => Step::Expire(host),
                    _ if down => {
                        down = false;
                        Step::Up
                    }
                    2 => {
                        down = true;
                        Step::Down
                    }
                    _ if self.emptied => Step::Empty,
                    _ => Step::Read(host),
                },
                61 if self.emptied => Step::Empty,
                _ => Step::Deliver(host),
            };
            steps.push(step);
        }
        steps
    }

    fn play(&self, seed: u64, steps: &[Step], mut story: Option<&mut Vec<String>>) -> u64 {
        let setup = Setup::of(seed);
        let log = if story.is_some() { Log::Actions } else { Log::Nothing };
        let mut world = World::new(seed, setup.expect, log);
        world.keyed = setup.keyed;
        let mut names = Names::default();
        for number in 0..setup.machines {
            world.add_host(&format!("m{number}"), &format!("m{number}"));
        }
        if let Some(whole_disk) = setup.clone {
            world.add_host("clone-of-m0", "m0");
            // Once the store has been emptied, two copies of one disk are indistinguishable, so that case has
            // no guarantee and is not simulated.
            if whole_disk && !self.emptied {
                world.hosts[setup.machines].disk = world.hosts[0].disk.clone();
            }
        }
        for host in 0..world.hosts.len() {
            world.start(host);
        }
        for step in steps {
            world.moves += 1;
            if let Some(story) = &mut story {
                for host in &world.hosts {
                    names.know(&host.disk.incarnation.to_string(), &host.name);
                }
                story.push(format!("{step:?}"));
            }
            take(&mut world, *step);
            if let Some(story) = &mut story {
                transcribe(&mut world, &mut names, story);
            }
            if self.emptied {
                world.check_no_disk_serves_two();
            } else {
                world.check_one_cluster();
            }
        }
        if !self.emptied {
            if let Some(story) = &mut story {
                story.push("everything works again".to_owned());
            }
            calm(&mut world, setup.machines);
            if let Some(story) = &mut story {
                transcribe(&mut world, &mut names, story);
            }
        }
        let mut hash = DefaultHasher::new();
        let certificate =
            world.store.certificate.as_ref().map(|(certificate, _)| certificate.cluster_id.as_str());
        (world.now, world.store.revision, certificate, world.formed.len()).hash(&mut hash);
        hash.finish()
    }
}

fn transcribe(world: &mut World, names: &mut Names, story: &mut Vec<String>) {
    for (name, action) in std::mem::take(&mut world.log) {
        if let Some(text) = describe_action(&action) {
            story.push(names.replace(&format!("    {name}: {text}")));
        }
    }
}

fn take(world: &mut World, step: Step) {
    match step {
        Step::Deliver(host) => world.deliver(host.into(), None),
        Step::DeliverAndCrash { host, after_actions } => {
            world.deliver(host.into(), Some(after_actions.into()));
        }
        Step::Write(host) => world.write(host.into()),
        Step::GiveUp(host) => world.give_up(host.into()),
        Step::Double(host) => world.double(host.into()),
        Step::ArriveLate(pick) => world.arrive_late(pick.into()),
        Step::Read(host) => world.read(host.into()),
        Step::Tick(host) => world.handle_event(host.into(), Event::Timer),
        Step::AdvanceTime { seconds } => world.now += Duration::from_secs(seconds.into()),
        Step::JumpClock { host, minutes } => {
            world.hosts[usize::from(host)].ahead += Duration::from_mins(minutes.into());
            world.handle_event(host.into(), Event::Timer);
        }
        Step::Crash(host) => world.crash(host.into()),
        Step::Start { host, rebooted } => {
            if world.hosts[usize::from(host)].process.is_none() {
                world.hosts[usize::from(host)].boot += u64::from(rebooted);
                world.start(host.into());
            }
        }
        Step::Wipe(host) => world.wipe(host.into()),
        Step::ChangeAddress { host, to } => world.move_to(host.into(), to.into()),
        Step::Expire(host) => {
            let machine_id = world.hosts[usize::from(host)].machine_id.clone();
            world.expire(&machine_id);
        }
        Step::Probe(host) => world.probe(host.into()),
        Step::Form(pick) => world.form(pick.into()),
        Step::Cut { from, to } => world.cut(from.into(), to.into()),
        Step::CutFromStore { host, outward } => {
            let host = &mut world.hosts[usize::from(host)];
            if outward { host.mute = true } else { host.deaf = true }
        }
        Step::Heal => world.heal(),
        Step::Down => world.store.down = true,
        Step::Up => world.store.down = false,
        Step::Empty => {
            world.store.claims.clear();
            world.store.certificate = None;
        }
    }
}

/// Ends all faults; clones stay down. Then the cluster must form, unless a majority of it lost their disks.
fn calm(world: &mut World, machines: usize) {
    world.heal();
    world.late.clear();
    world.store.down = false;
    for clone in machines..world.hosts.len() {
        world.crash(clone);
    }
    for _ in 0..CALM_ROUNDS_MAX {
        for host in 0..machines {
            if world.hosts[host].process.is_none() {
                world.start(host);
            }
        }
        world.round();
        world.check_one_cluster();
        if is_settled(world, machines) {
            break;
        }
    }
    let (certificate, _) = world.store.certificate.clone().expect("there is a certificate");
    let living = certificate
        .bound
        .iter()
        .filter(|incarnation| {
            world.hosts[..machines].iter().any(|host| host.disk.incarnation == **incarnation)
        })
        .count();
    let lost_for_ever = certificate.can_be_closed().is_err() && living < certificate.majority();
    if !certificate.formed && lost_for_ever {
        return;
    }
    assert!(certificate.formed, "not formed: {certificate:?}");
    for host in &world.hosts[..machines] {
        let process = host.process.as_ref().expect("the process is running");
        let plan = process.plan.as_ref().unwrap_or_else(|| panic!("{} has no agent", host.name));
        assert_eq!(plan.cluster_id.as_ref(), Some(&certificate.cluster_id), "{}", host.name);
        assert_eq!(host.disk.local.record.as_ref().map(|record| record.formed), Some(true));
        assert_eq!(host.disk.ring, certificate.key_ring, "{} has the keys of its cluster", host.name);
    }
}

fn is_settled(world: &World, machines: usize) -> bool {
    let Some((certificate, _)) = &world.store.certificate else { return false };
    certificate.formed
        && world.hosts[..machines].iter().all(|host| {
            let record = host.disk.local.record.as_ref();
            record.is_some_and(|record| record.formed && record.cluster_id == certificate.cluster_id)
                && host.process.as_ref().is_some_and(|process| process.plan.is_some())
                && host.disk.ring == certificate.key_ring
        })
}

const THROUGH_A_STORE: BootstrapSimulation =
    BootstrapSimulation { name: "machines_with_one_store_form_at_most_one_cluster", emptied: false };
const EMPTIED: BootstrapSimulation =
    BootstrapSimulation { name: "no_disk_gets_into_two_clusters_if_the_store_is_emptied", emptied: true };

#[test]
fn machines_with_one_store_form_at_most_one_cluster() {
    explore(&THROUGH_A_STORE, HISTORIES);
}

/// If the store is emptied, two clusters are possible (I1 does not hold). But no disk may belong to both, and no machine may
/// bootstrap a cluster while it can reach a member of another.
#[test]
fn no_disk_gets_into_two_clusters_if_the_store_is_emptied() {
    explore(&EMPTIED, HISTORIES_EMPTIED);
}

#[test]
fn simulation_finds_an_injected_fault() {
    let recorded = 76;
    assert!(finds(&THROUGH_A_STORE, Mutant::StaleBirthList, recorded, &["two clusters can commit"], 2000));
}
