//! Simulates whole clusters in one thread. The real code for servers, clients, role changes, gossip,
//! bootstrap and leadership runs with a fake clock, a simulated network and simulated disks, while users send
//! requests and faults occur.

mod cluster_history;
mod copies;
mod datacenters;
mod final_checks;
mod keys;
mod locks;
mod machine;
mod network;
mod operators;
mod oracle;
mod plan;
mod promotions;
mod ruin;
mod scheduling;
mod slow_disks;
mod stable_addresses;
mod tests;
mod workload;

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_host::disk::Disk as _;
use corediscover_host::disk::simulated::Faults;
use corediscover_host::simulation::network::{Net, NetworkConditions};
use corediscover_host::simulation::running;
use corediscover_raft::consensus::RaftView;
use histories::explore::Histories;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use self::machine::{End, Machine};
use self::oracle::Oracle;
use self::plan::{Setup, Step};
use self::ruin::QuorumLoss;
use self::workload::{Access, Users};

/// The unit of [`Step::SkewClock`], 15 minutes.
const CLOCK_SECONDS: i64 = 900;
/// Timeout for a machine with a new disk to finish probing for an existing cluster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(12);

/// The whole-cluster simulation.
struct Clusters;

impl Histories for Clusters {
    type Step = Step;

    fn name(&self) -> &'static str {
        "cluster_invariants_hold_under_random_faults"
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        plan::plan(seed)
    }

    fn has_same_setup(&self, seed: u64, other: u64) -> bool {
        Setup::of(seed) == Setup::of(other)
    }

    fn play(&self, seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> u64 {
        let key = (steps.first() == Some(&Step::StartEncrypted)).then(|| keys::key(0));
        in_world_with(key.as_ref(), seed, async |world| world.take_all(steps, story).await)
    }
}

/// Executes a run on a cluster without encryption.
fn in_world(seed: u64, happens: impl AsyncFnOnce(&mut World)) -> u64 {
    in_world_with(None, seed, happens)
}

/// Runs `happens` in a new world, removes all faults and checks the result. Returns a hash of everything that
/// happened.
fn in_world_with(key: Option<&ClusterKey>, seed: u64, happens: impl AsyncFnOnce(&mut World)) -> u64 {
    simulate(key, seed, async |world| {
        happens(world).await;
        world.check_at_the_end().await;
    })
}

/// Like [`in_world_with`], without the final checks.
fn simulate(key: Option<&ClusterKey>, seed: u64, happens: impl AsyncFnOnce(&mut World)) -> u64 {
    on_simulated_clock(seed, async {
        let mut world = World::new(seed);
        if let Some(key) = key {
            world.configure_key(key);
        }
        world.begin().await;
        happens(&mut world).await;
    })
}

fn on_simulated_clock(seed: u64, run: impl Future<Output = ()>) -> u64 {
    let guard = running::begin(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    // By default, tokio wakes the watchers of a value in random order. See `.cargo/config.toml`.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    let runtime = builder.build().expect("a runtime");
    runtime.block_on(run);
    drop(runtime);
    let hash = running::hash();
    drop(guard);
    hash
}

struct World {
    net: Net,
    machines: Vec<Machine>,
    /// Number of machines that are initially configured as servers.
    servers: usize,
    oracle: Oracle,
    users: Users,
    processes: u64,
    begun: Instant,
    /// Number of new addresses given to machines that moved.
    moves: u8,
    /// Raft ids of lost disks that may still be voters.
    lost: Vec<u64>,
    /// Whether a disk was ever full or failed. Then a server that moved may not have saved its new address.
    had_bad_disk: bool,
    /// Number of machines started with a copied disk.
    copies: u8,
    /// Number of cluster keys generated so far.
    keys_made: u8,
    /// The current quorum loss, until the cluster is recovered.
    ruin: Option<QuorumLoss>,
    /// Time of the last loss of a server's disk.
    last_loss: Option<Instant>,
    /// Time of the last operator command.
    last_order: Option<Instant>,
    /// Operator commands that are still waiting for a response.
    under_way: Vec<AbortHandle>,
}

impl World {
    fn new(seed: u64) -> Self {
        let setup = Setup::of(seed);
        let machines = (0..setup.servers + setup.clients)
            .map(|number| Machine::new(number, (number < setup.servers).then_some(setup.servers)))
            .collect();
        let users = Users::default();
        users.start(2, 2, seed);
        Self {
            net: Net::new(seed.rotate_left(17)),
            machines,
            servers: setup.servers,
            oracle: Oracle::default(),
            users,
            processes: 0,
            begun: Instant::now(),
            moves: 0,
            lost: Vec::new(),
            had_bad_disk: false,
            copies: 0,
            keys_made: 0,
            ruin: None,
            last_loss: None,
            last_order: None,
            under_way: Vec::new(),
        }
    }

    async fn begin(&mut self) {
        for machine in 0..self.machines.len() {
            if let Some(error) = self.start(machine).await {
                panic!("a blank machine does not start: {error}");
            }
        }
    }

    async fn start(&mut self, number: usize) -> Option<String> {
        if self.machines[number].process.is_some() {
            return None;
        }
        let is_new = self.oracle.is_born() && self.machines[number].would_begin_alone();
        if is_new && !self.can_reach_a_server(number) {
            // The new disk has no record of the cluster, so the operator configures the machine to join.
            self.machines[number].request_join();
        }
        self.processes += 1;
        let others = self.machines.iter().enumerate().filter(|(other, _)| *other != number);
        let join: Vec<_> = others.map(|(_, other)| other.gossip_address()).collect();
        let started = self.machines[number].start(self.processes, &self.net, &join).await;
        self.give_access();
        if is_new {
            self.wait_for_probe(number).await;
        }
        started.err()
    }

    /// Whether a server of the cluster is reachable from this machine and can respond.
    fn can_reach_a_server(&self, number: usize) -> bool {
        let here = self.machines[number].ip;
        let mut others = self.machines.iter().enumerate().filter(|(other, _)| *other != number);
        others.any(|(_, other)| {
            let Some(process) = &other.process else { return false };
            let responses = !self.net.is_cut(here, other.ip)
                && !self.net.is_cut(other.ip, here)
                && !running::is_paused(process.number)
                && !process.leave.is_cancelled();
            responses
                && process
                    .server()
                    .is_some_and(|server| server.view().cluster.as_ref() == self.oracle.cluster())
        })
    }

    /// Waits until a machine with a new disk has probed for an existing cluster. No other fault is injected
    /// meanwhile.
    async fn wait_for_probe(&self, number: usize) {
        let begin = Instant::now();
        while begin.elapsed() < PROBE_TIMEOUT
            && self.machines[number].would_begin_alone()
            && self.machines[number].process.as_ref().is_some_and(|process| process.ended.borrow().is_none())
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn end(&mut self, number: usize, how: End) {
        self.machines[number].end(&self.net, how);
        self.give_access();
    }

    fn give_access(&self) {
        let access = self.machines.iter().map(|machine| {
            machine.process.as_ref().map(|process| Access {
                process: process.number,
                roles: process.roles(),
                consensus: process.consensus.clone(),
                gone: process.gone.clone(),
                replica: process.replica.clone(),
                state: process.running.state.clone(),
                spawner: process.spawner.clone(),
            })
        });
        self.users.set_access(access.collect());
    }

    /// Executes the steps, and appends a trace to `story` if it is given.
    async fn take_all(&mut self, steps: &[Step], mut story: Option<&mut Vec<String>>) {
        for step in steps {
            if let Some(story) = &mut story {
                story.push(format!("{:>7.2} s  {step:?}", self.begun.elapsed().as_secs_f64()));
            }
            let happened = self.take(*step).await;
            if let (Some(story), Some(happened)) = (&mut story, happened) {
                story.push(format!("           {happened}"));
            }
            self.check_invariants().await;
        }
        if let Some(story) = &mut story {
            story.push("all faults are removed".to_owned());
        }
    }

    /// Executes a step; returns a note on the outcome if it is not obvious.
    async fn take(&mut self, step: Step) -> Option<String> {
        match step {
            Step::Wait { ms } | Step::LongWait { ms } => {
                tokio::time::sleep(Duration::from_millis(ms.into())).await;
            }
            Step::Kill { machine } => self.end(machine.into(), End::Killed),
            Step::PowerOff { machine } => self.end(machine.into(), End::PowerLost),
            Step::Start { machine } => return self.start(machine.into()).await,
            Step::WipeDisk { machine } => return self.lose(machine.into()),
            Step::DropPackets { from, to } => {
                let (from, to) = (&self.machines[usize::from(from)], &self.machines[usize::from(to)]);
                self.net.cut(from.ip, to.ip);
            }
            Step::Isolate { machine } => {
                let ip = self.machines[usize::from(machine)].ip;
                for other in &self.machines {
                    self.net.cut(ip, other.ip);
                    self.net.cut(other.ip, ip);
                }
            }
            Step::HealNetwork => self.net.heal(),
            Step::SetNetwork { max_delay_ms, loss_percent, duplicate_percent } => {
                self.net.weather(NetworkConditions {
                    delay_max: Duration::from_millis(max_delay_ms.into()),
                    lost: loss_percent.into(),
                    doubled: duplicate_percent.into(),
                });
            }
            Step::SlowDisk { machine, max_delay_ms } => {
                let slowest = Duration::from_millis(max_delay_ms.into());
                let disk = &self.machines[usize::from(machine)].disk;
                disk.set(|faults| faults.delay = Some(Duration::ZERO..slowest));
            }
            Step::FillDisk { machine } => {
                self.had_bad_disk = true;
                let disk = &self.machines[usize::from(machine)].disk;
                let used = disk.used();
                disk.set(|faults| faults.capacity = Some(used));
            }
            Step::FailSync { machine } => {
                self.had_bad_disk = true;
                self.machines[usize::from(machine)].disk.set(|faults| faults.fail_sync = true);
            }
            Step::CorruptLog { machine } => return self.rot(machine.into()).await,
            Step::RepairDisk { machine } => {
                self.machines[usize::from(machine)].disk.set(|faults| *faults = Faults::default());
            }
            Step::Pause { machine } => self.each_process(machine, |_, process| running::pause(process)),
            Step::Resume { machine } => self.each_process(machine, |_, process| running::resume(process)),
            Step::SkewClock { machine, quarter_hours } => {
                self.each_process(machine, |machine, process| {
                    machine.wall_error = i64::from(quarter_hours) * CLOCK_SECONDS;
                    running::set_wall_error(process, machine.wall_error);
                });
            }
            Step::ChangeAddress { machine } => return self.move_to(machine.into(), None).await,
            Step::SwapAddresses { machine, other } => {
                return self.move_to(machine.into(), Some(other.into())).await;
            }
            Step::ReplaceMachine { machine } => {
                let message = self.lose(machine.into());
                if message.is_none() {
                    // A single-server cluster may grow by this machine. Any other cluster has enough servers.
                    let server = self.servers > 1;
                    self.machines[usize::from(machine)].rename(server);
                }
                return message;
            }
            Step::LoseQuorum { first, wipe_mask } => return self.lose_quorum(first.into(), wipe_mask),
            Step::CloneDisk { machine, same_name } => {
                return self.start_copy(machine.into(), same_name).await;
            }
            Step::Recover { first } => return self.recover(first.into(), None).await,
            Step::RecoverAll { first, fault_mask } => {
                return self.recover(first.into(), Some(fault_mask)).await;
            }
            Step::Leave { machine } => return self.leave(machine.into()),
            Step::TransferLeader { via, to } => return self.order_transfer(via.into(), to.into()).await,
            Step::SetServerCount { via, servers } => return self.order_servers(via.into(), servers).await,
            Step::RetireServer { via, server } => {
                return self.order_retirement(via.into(), server.into()).await;
            }
            Step::ReplaceServer { via, old, new } => {
                return self.order_exchange(via.into(), old.into(), new.into()).await;
            }
            Step::StartEncrypted => {}
            Step::EnableEncryption => return self.move_to_a_key().await,
            Step::RotateKey { via } => return Some(self.change_key(via.into())),
            Step::SuspendAll { seconds } => tokio::time::advance(Duration::from_secs(seconds.into())).await,
        }
        None
    }

    fn each_process(&mut self, machine: u8, act: impl FnOnce(&mut Machine, u64)) {
        let machine = &mut self.machines[usize::from(machine)];
        if let Some(process) = machine.process.as_ref().map(|process| process.number) {
            act(machine, process);
        }
    }

    /// Cuts a machine's power and erases its disk, unless that could lose acknowledged writes.
    fn lose(&mut self, number: usize) -> Option<String> {
        if !self.can_bear_the_loss_of(number) {
            return Some("skipped".to_owned());
        }
        self.end(number, End::PowerLost);
        self.wipe(number);
        None
    }

    /// Replaces the disk of a stopped machine by an empty one.
    fn wipe(&mut self, number: usize) {
        if let Some(id) = self.machines[number].wipe() {
            self.lost.push(id);
            self.last_loss = Some(Instant::now());
        }
    }

    /// Restarts a machine at an unused address, or swaps its address with another machine's. Skipped until
    /// the cluster has formed, because bootstrap relies on addresses.
    async fn move_to(&mut self, number: usize, other: Option<usize>) -> Option<String> {
        if !self.oracle.is_born() {
            return Some("skipped".to_owned());
        }
        self.end(number, End::PowerLost);
        let Some(other) = other else {
            self.moves += 1;
            self.machines[number].ip = IpAddr::from([10, 0, 1, self.moves]);
            return self.start(number).await;
        };
        self.end(other, End::PowerLost);
        let (one, two) = (self.machines[number].ip, self.machines[other].ip);
        (self.machines[number].ip, self.machines[other].ip) = (two, one);
        let first = self.start(number).await;
        first.or(self.start(other).await)
    }

    /// Stops a machine and corrupts its log. If the machine detects that and fails to start, its disk is
    /// erased.
    async fn rot(&mut self, number: usize) -> Option<String> {
        if !self.can_bear_the_loss_of(number) {
            return Some("skipped".to_owned());
        }
        self.end(number, End::PowerLost);
        let machine = &mut self.machines[number];
        let Ok(files) = machine.disk.list(Path::new("/data/raft/log")) else {
            return Some("the machine is not a server".to_owned());
        };
        let written = files.first().map(|path| (path, machine.disk.read(path).expect("a file")));
        let Some((path, bytes)) = written.filter(|(_, bytes)| !bytes.is_empty()) else {
            return Some("the machine's log is empty".to_owned());
        };
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        // Only in the older half: damage at the end of the log would look like an interrupted write.
        let at = usize::try_from(running::bits().unwrap() % (used as u128 / 2 + 1)).unwrap();
        machine.disk.rot(path, at, 0x55);
        let refused = self.start(number).await?;
        self.wipe(number);
        Some(refused)
    }

    /// Whether this disk can be lost without losing an acknowledged write. That holds if the machine is not a
    /// server, or if all servers have their disks and every earlier loss was repaired.
    fn can_bear_the_loss_of(&mut self, number: usize) -> bool {
        if !self.oracle.is_born() {
            return false;
        }
        self.machines.iter_mut().for_each(Machine::note_raft_id);
        let bearable = self.machines[number].raft_id.is_none() || self.is_whole();
        bearable && !self.would_bootstrap_again_without(number)
    }

    /// Whether erasing this disk would leave enough blank servers to bootstrap a new cluster. If they reach
    /// no machine of the old cluster, they cannot detect that it exists.
    fn would_bootstrap_again_without(&self, number: usize) -> bool {
        if histories::mutants::is(histories::mutants::Mutant::TooManyDisksErased) {
            return false;
        }
        let others = self.machines.iter().enumerate().filter(|(other, _)| *other != number);
        self.servers > 1
            && others.filter(|(_, machine)| machine.is_blank_server()).count() + 1 >= self.servers
    }

    /// Whether all wanted servers exist with their disks, and no quorum loss is awaiting recovery.
    fn is_whole(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        self.lost.retain(|lost| leader.voters.contains(lost));
        let present = |id: &u64| self.machines.iter().any(|machine| machine.raft_id == Some(*id));
        let wanted = self.wanted();
        wanted >= 3
            && self.ruin.is_none()
            && self.lost.is_empty()
            && leader.voters.len() == wanted
            && leader.voters.iter().all(present)
            && self.is_settled(&leader)
    }

    /// The wanted number of servers: the last value set by an operator, or else the number at bootstrap.
    fn wanted(&self) -> usize {
        let recorded = self.oracle.catalog().and_then(|catalog| catalog.servers().wanted);
        recorded.map_or(self.servers, |servers| servers as usize)
    }

    /// The leader with the highest term in the latest cluster.
    fn leader(&self) -> Option<RaftView> {
        let servers = self.machines.iter().filter_map(|machine| machine.process.as_ref()?.server());
        let leaders = servers.map(|server| server.view()).filter(|view| view.leads);
        leaders.max_by_key(|view| (self.oracle.depth(view.cluster.as_ref()), view.term))
    }

    /// Checks all invariants.
    async fn check_invariants(&mut self) {
        tokio::time::sleep(Duration::from_millis(1)).await;
        for number in 0..self.machines.len() {
            let ended =
                self.machines[number].process.as_ref().and_then(|process| process.ended.borrow().clone());
            if ended.is_some() {
                // Restart it, as a service manager would. Its disk may be the reason why it stopped.
                self.end(number, End::Killed);
            }
        }
        self.machines.iter_mut().for_each(Machine::note_cluster);
        self.oracle.absorb();
        self.oracle.compare(&self.machines);
        self.users.check_acknowledged(&self.oracle);
        self.users.check_watchers().await;
    }
}
