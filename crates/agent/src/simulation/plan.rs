//! The steps of a simulation run, and their random generation from a seed.

use histories::chance::Chance;

/// One step of a simulation run. Machines are identified by their index; `via` is the machine that receives an
/// operator command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Lets time pass. The generator may insert operator commands and key rotations after it.
    Wait { ms: u32 },
    /// Kills the agent's process.
    Kill { machine: u8 },
    /// Cuts the machine's power.
    PowerOff { machine: u8 },
    /// Starts the machine if it is down.
    Start { machine: u8 },
    /// Cuts the machine's power and erases its disk, if the cluster can tolerate that.
    WipeDisk { machine: u8 },
    /// Drops all packets in one direction between two machines.
    DropPackets { from: u8, to: u8 },
    /// Partitions the machine from all others.
    Isolate { machine: u8 },
    /// Removes all partitions.
    HealNetwork,
    /// Sets the network's delay, packet loss and packet duplication.
    SetNetwork { max_delay_ms: u8, loss_percent: u8, duplicate_percent: u8 },
    /// Delays each write to the machine's disk.
    SlowDisk { machine: u8, max_delay_ms: u8 },
    /// Leaves no free space on the machine's disk.
    FillDisk { machine: u8 },
    /// Makes the next sync of the machine's disk fail.
    FailSync { machine: u8 },
    /// Cuts the machine's power and changes a byte in the older half of its Raft log.
    CorruptLog { machine: u8 },
    /// Removes all faults from the machine's disk.
    RepairDisk { machine: u8 },
    /// Lets time pass, typically several seconds. The generator inserts no operator command after it.
    LongWait { ms: u32 },
    /// Pauses the agent's process as SIGSTOP does, while time goes on.
    Pause { machine: u8 },
    /// Resumes a paused process. Everything that was waiting for it happens at once.
    Resume { machine: u8 },
    /// Sets the offset of the machine's wall clock.
    SkewClock { machine: u8, quarter_hours: i8 },
    /// Restarts the machine at a new address.
    ChangeAddress { machine: u8 },
    /// Restarts two machines with their addresses swapped.
    SwapAddresses { machine: u8, other: u8 },
    /// Replaces the machine with a blank one that has a new name and the same address, if the cluster can
    /// tolerate that.
    ReplaceMachine { machine: u8 },
    /// Suspends all machines.
    SuspendAll { seconds: u8 },
    /// Cuts the power of a majority of the servers, starting at `first`. The bits of `wipe_mask` select those that
    /// also lose their disks.
    LoseQuorum { first: u8, wipe_mask: u8 },
    /// Starts a new machine with a copy of this machine's disk.
    CloneDisk { machine: u8, same_name: bool },
    /// After a quorum loss, recovers the cluster on `first`, or on the next eligible machine.
    Recover { first: u8 },
    /// Like `Recover`, but sends the command to all surviving servers. The bits of `fault_mask` select faults during
    /// the recovery.
    RecoverAll { first: u8, fault_mask: u8 },
    /// Makes the agent leave the cluster gracefully.
    Leave { machine: u8 },
    /// Requests a leadership transfer.
    TransferLeader { via: u8, to: u8 },
    /// Sets the wanted number of servers.
    SetServerCount { via: u8, servers: u8 },
    /// Requests the removal of a server from the voters.
    RetireServer { via: u8, server: u8 },
    /// Requests the replacement of the server `old` with the machine `new`.
    ReplaceServer { via: u8, old: u8, new: u8 },
    /// Gives all machines a cluster key from the start. Only has an effect as the first step.
    StartEncrypted,
    /// Restarts all machines with a cluster key, one after the other.
    EnableEncryption,
    /// Performs the next step of a key rotation.
    RotateKey { via: u8 },
}

#[derive(PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) servers: usize,
    pub(super) clients: usize,
}

impl Setup {
    pub(super) fn of(seed: u64) -> Self {
        let mut rng = Chance::new(!seed);
        Self { servers: rng.pick(&[1, 3, 3, 3, 3, 5]), clients: rng.pick(&[1, 1, 2]) }
    }
}

/// Selects the steps for a seed.
pub(super) fn plan(seed: u64) -> Vec<Step> {
    let setup = Setup::of(seed);
    let mut rng = Chance::new(seed);
    let count = u8::try_from(setup.servers + setup.clients).unwrap();
    let servers = u8::try_from(setup.servers).unwrap();
    let length = rng.pick(&[12, 20, 30]);
    let early = rng.one_in(3);
    let (crashing, network, disks) = (rng.one_in(3), rng.one_in(3), rng.one_in(2));
    // In most runs, the cluster forms before the first fault.
    let mut steps = if early { Vec::new() } else { vec![Step::Wait { ms: 2500 }] };
    let (mut frozen, mut ruined) = (Vec::new(), false);
    for _ in 0..length {
        let machine = rng.byte() % count;
        let step = match rng.below(20) {
            0 => Step::Kill { machine },
            1 => Step::PowerOff { machine: rng.byte() % servers },
            4 if !crashing => Step::PowerOff { machine },
            5 if !early && rng.one_in(4) => Step::CorruptLog { machine },
            5 if !early => Step::WipeDisk { machine },
            6 if !network => Step::DropPackets { from: machine, to: rng.byte() % count },
            7 if !network => Step::Isolate { machine },
            8 if !network => Step::HealNetwork,
            9 if !network => Step::SetNetwork {
                max_delay_ms: rng.byte() % 80,
                loss_percent: rng.byte() % 30,
                duplicate_percent: rng.byte() % 20,
            },
            10 if !disks => match rng.below(4) {
                0 => Step::SlowDisk { machine, max_delay_ms: rng.byte() },
                1 => Step::FillDisk { machine },
                2 => Step::FailSync { machine },
                _ => Step::RepairDisk { machine },
            },
            11 if rng.one_in(4) => Step::SuspendAll { seconds: rng.byte() % 60 },
            12 | 13 if !early => Step::LongWait { ms: 100 * u32::from(40 + rng.byte() % 80) },
            16 => Step::Pause { machine },
            17 if !early => match rng.below(5) {
                0 | 1 => Step::ChangeAddress { machine },
                2 => Step::SwapAddresses { machine, other: rng.byte() % count },
                3 => Step::ReplaceMachine { machine },
                _ => Step::SkewClock { machine, quarter_hours: rng.byte().cast_signed() },
            },
            18 if !early && rng.one_in(4) => Step::LoseQuorum { first: machine, wipe_mask: rng.byte() },
            19 if !early && rng.one_in(6) => Step::CloneDisk { machine, same_name: rng.one_in(2) },
            _ => Step::Start { machine },
        };
        steps.push(step);
        ruined |= matches!(step, Step::LoseQuorum { .. });
        if ruined && rng.one_in(3) {
            ruined = false;
            let (how, machine) = (rng.byte(), rng.byte() % count);
            steps.push(if how & 0x80 == 0 {
                Step::Recover { first: machine }
            } else {
                Step::RecoverAll { first: machine, fault_mask: how }
            });
        }
        if let Step::Pause { machine } = step {
            frozen.push(machine);
        }
        if !frozen.is_empty() && rng.one_in(3) {
            steps.push(Step::Resume { machine: frozen.remove(0) });
        }
        steps.push(Step::Wait {
            ms: 10 * u32::from(if rng.one_in(3) { rng.byte() } else { rng.byte() % 50 }),
        });
    }
    let mut operator = Chance::new(seed.rotate_left(31));
    let steps = if operator.one_in(3) { with_orders(&steps, count, &mut operator) } else { steps };
    let mut keys = Chance::new(seed.rotate_left(47));
    if keys.one_in(4) { with_keys(steps, count, &mut keys) } else { steps }
}

/// Adds steps that give the cluster a key, at the start or mid-run, and that rotate it.
fn with_keys(steps: Vec<Step>, count: u8, rng: &mut Chance) -> Vec<Step> {
    let given_at = if rng.one_in(2) { 0 } else { 1 + rng.below(steps.len()) };
    let mut keyed = if given_at == 0 { vec![Step::StartEncrypted] } else { Vec::new() };
    for (number, step) in steps.into_iter().enumerate() {
        keyed.push(step);
        if number + 1 == given_at {
            keyed.push(Step::EnableEncryption);
        } else if matches!(step, Step::Wait { .. }) && rng.one_in(4) {
            keyed.push(Step::RotateKey { via: rng.byte() % count });
        }
    }
    keyed
}

/// Inserts operator commands between the steps.
fn with_orders(steps: &[Step], count: u8, rng: &mut Chance) -> Vec<Step> {
    let mut ordered = Vec::new();
    for step in steps {
        ordered.push(*step);
        if !matches!(step, Step::Wait { .. }) || !rng.one_in(5) {
            continue;
        }
        let [at, one, other] = [(); 3].map(|()| rng.byte() % count);
        ordered.push(match rng.below(8) {
            0..3 => Step::Leave { machine: one },
            3 => Step::TransferLeader { via: at, to: one },
            4 | 5 => Step::SetServerCount { via: at, servers: rng.pick(&[1, 2, 3, 3, 4, 5]).min(count) },
            6 => Step::RetireServer { via: at, server: one },
            _ => Step::ReplaceServer { via: at, old: one, new: other },
        });
    }
    ordered
}
