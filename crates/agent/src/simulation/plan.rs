//! The steps of a simulated history, and their random selection from a seed.

use histories::chance::Chance;

/// One step. The first number usually selects the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Waits for this many times 10 ms.
    Wait(u8),
    /// Kills its process.
    Kill(u8),
    /// Cuts its power.
    PowerOff(u8),
    /// Starts it if it is down.
    Start(u8),
    /// Cuts its power and erases its disk, if the cluster can bear it.
    Wipe(u8),
    /// Drops all packets from the first machine to the second.
    Cut(u8, u8),
    /// Separates it from all others.
    Isolate(u8),
    /// Repairs the network.
    Heal,
    /// Sets the network's longest delay in milliseconds, and the percentages of lost and duplicated packets.
    Weather(u8, u8, u8),
    /// Makes its disk take up to this many milliseconds per write.
    SlowDisk(u8, u8),
    /// Makes its disk full.
    FullDisk(u8),
    /// Makes the next sync of its disk fail.
    FailSync(u8),
    /// Cuts its power and changes a byte in the older part of its log.
    Rot(u8),
    /// Repairs its disk.
    MendDisk(u8),
    /// Waits for this many times 100 ms.
    Linger(u8),
    /// Stops its process as SIGSTOP does, while time goes on.
    Freeze(u8),
    /// Continues a stopped process; everything that waited for it happens at once.
    Thaw(u8),
    /// Sets its clock wrong by this many quarters of an hour.
    Clock(u8, i8),
    /// Restarts it at another address.
    Move(u8),
    /// Restarts two machines with swapped addresses.
    Swap(u8, u8),
    /// Replaces it, if the cluster can bear it, by a blank machine with another name at the same address.
    Renew(u8),
    /// Suspends all machines for this many seconds.
    Sleep(u8),
    /// Cuts the power of a majority of the servers, beginning with this one. The bits select those that also lose
    /// their disks.
    Ruin(u8, u8),
    /// Starts a machine with a copy of its disk, with the same name or another.
    Clone(u8, bool),
    /// After a lost quorum, recovers the cluster at this machine, or at the next one that may do it.
    Recover(u8),
    /// As `Recover`, but commands all remaining servers, beginning with this one. The bits select faults during the
    /// recovery.
    RecoverAll(u8, u8),
    /// Tells its agent to leave.
    Leave(u8),
    /// Asks the first machine to make the second one the leader.
    Transfer(u8, u8),
    /// Asks the first machine for this number of servers.
    Want(u8, u8),
    /// Asks the first machine to remove the second from the servers.
    Retire(u8, u8),
    /// Asks the first machine to replace the second, a server, by the third.
    Exchange(u8, u8, u8),
    /// As the first step: all machines have had a cluster key from the beginning.
    Keyed,
    /// Restarts all machines with a cluster key, one after the other.
    GiveKey,
    /// Changes the cluster key at this machine, by one step at a time.
    ChangeKey(u8),
}

#[derive(PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) servers: usize,
    pub(super) clients: usize,
}

impl Setup {
    pub(super) fn of(seed: u64) -> Self {
        let mut chance = Chance::new(!seed);
        Self { servers: chance.pick(&[1, 3, 3, 3, 3, 5]), clients: chance.pick(&[1, 1, 2]) }
    }
}

/// Selects the steps for a seed.
pub(super) fn plan(seed: u64) -> Vec<Step> {
    let setup = Setup::of(seed);
    let mut chance = Chance::new(seed);
    let count = u8::try_from(setup.servers + setup.clients).unwrap();
    let servers = u8::try_from(setup.servers).unwrap();
    let length = chance.pick(&[12, 20, 30]);
    let early = chance.one_in(3);
    let (crashing, network, disks) = (chance.one_in(3), chance.one_in(3), chance.one_in(2));
    // In most histories the cluster is founded before the first fault.
    let mut steps = if early { Vec::new() } else { vec![Step::Wait(250)] };
    let (mut frozen, mut ruined) = (Vec::new(), false);
    for _ in 0..length {
        let machine = chance.byte() % count;
        let step = match chance.below(20) {
            0 => Step::Kill(machine),
            1 => Step::PowerOff(chance.byte() % servers),
            4 if !crashing => Step::PowerOff(machine),
            5 if !early && chance.one_in(4) => Step::Rot(machine),
            5 if !early => Step::Wipe(machine),
            6 if !network => Step::Cut(machine, chance.byte() % count),
            7 if !network => Step::Isolate(machine),
            8 if !network => Step::Heal,
            9 if !network => Step::Weather(chance.byte() % 80, chance.byte() % 30, chance.byte() % 20),
            10 if !disks => match chance.below(4) {
                0 => Step::SlowDisk(machine, chance.byte()),
                1 => Step::FullDisk(machine),
                2 => Step::FailSync(machine),
                _ => Step::MendDisk(machine),
            },
            11 if chance.one_in(4) => Step::Sleep(chance.byte() % 60),
            12 | 13 if !early => Step::Linger(40 + chance.byte() % 80),
            16 => Step::Freeze(machine),
            17 if !early => match chance.below(5) {
                0 | 1 => Step::Move(machine),
                2 => Step::Swap(machine, chance.byte() % count),
                3 => Step::Renew(machine),
                _ => Step::Clock(machine, chance.byte().cast_signed()),
            },
            18 if !early && chance.one_in(4) => Step::Ruin(machine, chance.byte()),
            19 if !early && chance.one_in(6) => Step::Clone(machine, chance.one_in(2)),
            _ => Step::Start(machine),
        };
        steps.push(step);
        ruined |= matches!(step, Step::Ruin(..));
        if ruined && chance.one_in(3) {
            ruined = false;
            let (how, machine) = (chance.byte(), chance.byte() % count);
            steps.push(if how & 0x80 == 0 { Step::Recover(machine) } else { Step::RecoverAll(machine, how) });
        }
        if let Step::Freeze(machine) = step {
            frozen.push(machine);
        }
        if !frozen.is_empty() && chance.one_in(3) {
            steps.push(Step::Thaw(frozen.remove(0)));
        }
        steps.push(Step::Wait(if chance.one_in(3) { chance.byte() } else { chance.byte() % 50 }));
    }
    let mut operator = Chance::new(seed.rotate_left(31));
    let steps = if operator.one_in(3) { with_orders(&steps, count, &mut operator) } else { steps };
    let mut keys = Chance::new(seed.rotate_left(47));
    if keys.one_in(4) { with_keys(steps, count, &mut keys) } else { steps }
}

/// Gives the cluster a key, at the beginning or under way, and changes it.
fn with_keys(steps: Vec<Step>, count: u8, chance: &mut Chance) -> Vec<Step> {
    let given_at = if chance.one_in(2) { 0 } else { 1 + chance.below(steps.len()) };
    let mut keyed = if given_at == 0 { vec![Step::Keyed] } else { Vec::new() };
    for (number, step) in steps.into_iter().enumerate() {
        keyed.push(step);
        if number + 1 == given_at {
            keyed.push(Step::GiveKey);
        } else if matches!(step, Step::Wait(_)) && chance.one_in(4) {
            keyed.push(Step::ChangeKey(chance.byte() % count));
        }
    }
    keyed
}

/// Inserts operator commands between the steps.
fn with_orders(steps: &[Step], count: u8, chance: &mut Chance) -> Vec<Step> {
    let mut ordered = Vec::new();
    for step in steps {
        ordered.push(*step);
        if !matches!(step, Step::Wait(_)) || !chance.one_in(5) {
            continue;
        }
        let [at, one, other] = [(); 3].map(|()| chance.byte() % count);
        ordered.push(match chance.below(8) {
            0..3 => Step::Leave(one),
            3 => Step::Transfer(at, one),
            4 | 5 => Step::Want(at, chance.pick(&[1, 2, 3, 3, 4, 5]).min(count)),
            6 => Step::Retire(at, one),
            _ => Step::Exchange(at, one, other),
        });
    }
    ordered
}
