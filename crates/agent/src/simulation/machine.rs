//! A simulated machine: its disk, which outlives its processes, and the [`ClusterNode`] of its agent on the simulated
//! network and clock.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_config::{EncryptFragment, Fragment, GOSSIP_BIRTH_FILE, GivenKey, Settings};
use corediscover_agent_core::handle::{ClusterKeys, Consensus, Replica};
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::RingState;
use corediscover_gossip::MemberStatus;
use corediscover_host::disk::Disk as _;
use corediscover_host::disk::simulated::{Faults, SimulatedDisk};
use corediscover_host::net::Network;
use corediscover_host::simulation::network::Net;
use corediscover_host::simulation::platform::SimulatedPlatform;
use corediscover_host::simulation::running;
use corediscover_host::site::Site;
use corediscover_host::tasks::{Spawner, Tasks};
use corediscover_raft::consensus::Server;
use corediscover_raft::rpc::{Encryption, ServerTls};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::Birth;
use crate::federation::WanFederation;
use crate::formation::cluster_node::{ClusterNode, RunningNode};
use crate::role::{Part, Roles};

const PORT_GOSSIP: u16 = 8301;
/// The data directory.
const DATA: &str = "/data";
/// How long a server must be dead before it is replaced. Kept low so that replacements happen in short runs.
const REPLACE_AFTER: Duration = Duration::from_secs(4);

/// How an agent's process is terminated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Only the process dies. The kernel closes its connections and writes its unsynced data.
    Killed,
    /// The machine loses power: connections are not closed, and unsynced data may be lost or torn.
    PowerLost,
}

/// A simulated machine.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) ip: IpAddr,
    /// Whether its flags make it a server.
    server: bool,
    /// Value of its `-bootstrap-expect` flag.
    expect: Option<usize>,
    /// The cluster key in its configuration.
    pub(super) key: Option<ClusterKey>,
    /// Its datacenter and its WAN join addresses, if it takes part in federation.
    pub(super) wan: Option<(String, Vec<String>)>,
    /// Whether its agent reports that it has no server certificate.
    pub(super) lacks_certificate: bool,
    pub(super) disk: SimulatedDisk,
    /// The machine's last Raft id as a server, unless its disk was replaced.
    pub(super) raft_id: Option<u64>,
    /// Whether the machine can take part in a bootstrap: its disk is new and has never been in a cluster.
    blank: bool,
    /// Wall-clock skew in seconds.
    pub(super) wall_error: i64,
    /// How many times this machine has been replaced.
    generation: u32,
    pub(super) process: Option<Process>,
}

/// A running agent.
pub(super) struct Process {
    pub(super) number: u64,
    pub(super) spawner: Spawner,
    supervisor: AbortHandle,
    /// Cancelled when the process exits. Pending requests then get no response.
    pub(super) gone: CancellationToken,
    /// Cancelled to make the agent leave.
    pub(super) leave: CancellationToken,
    /// The exit reason, if the process exited by itself.
    pub(super) ended: watch::Receiver<Option<String>>,
    pub(super) running: RunningNode,
    encryption: Encryption,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) replica: Arc<Replica>,
    pub(super) keys: ClusterKeys,
    pub(super) federation: Option<WanFederation>,
}

impl Process {
    /// Its current role.
    pub(super) fn part(&self) -> Part {
        self.running.roles.part()
    }

    /// The Raft server, if the agent is a server, voting or not.
    pub(super) fn server(&self) -> Option<Server> {
        self.part().server
    }

    /// The component that decides its role.
    pub(super) fn roles(&self) -> Arc<Roles> {
        self.running.roles.clone()
    }

    /// Whether the agent's replica holds the full server state.
    pub(super) fn has_all(&self) -> bool {
        self.running.roles.is_whole_server()
    }
}

impl Machine {
    pub(super) fn new(number: usize, expect: Option<usize>) -> Self {
        Self {
            name: format!("m{number}"),
            ip: IpAddr::from([10, 0, 0, u8::try_from(number + 1).unwrap()]),
            server: expect.is_some(),
            expect,
            key: None,
            wan: None,
            lacks_certificate: false,
            disk: SimulatedDisk::new(seed()),
            raft_id: None,
            blank: true,
            wall_error: 0,
            generation: 0,
            process: None,
        }
    }

    /// Creates a machine with the same flags and a copy of this one's disk, as after a power failure.
    pub(super) fn copy(&self, name: String, ip: IpAddr) -> Self {
        let disk = self.disk.copy();
        disk.lose_power_by_chance();
        disk.set(|faults| *faults = Faults::default());
        let (server, expect, blank, wall_error) = (self.server, self.expect, self.blank, self.wall_error);
        Self {
            name,
            ip,
            server,
            expect,
            key: self.key.clone(),
            wan: self.wan.clone(),
            lacks_certificate: self.lacks_certificate,
            disk,
            raft_id: None,
            blank,
            wall_error,
            generation: 0,
            process: None,
        }
    }

    /// Replaces the disk with an empty one. Returns the machine's previous Raft id.
    pub(super) fn wipe(&mut self) -> Option<u64> {
        self.disk = SimulatedDisk::new(seed());
        self.blank = true;
        self.raft_id.take()
    }

    /// Whether the machine would bootstrap a single-server cluster unless it is configured to join one.
    pub(super) fn would_begin_alone(&self) -> bool {
        let birth = Path::new(DATA).join(GOSSIP_BIRTH_FILE);
        self.expect == Some(1) && !self.disk.exists(&birth).is_ok_and(|there| there)
    }

    /// Whether the machine is configured as a server and has never been in a cluster.
    pub(super) fn is_blank_server(&self) -> bool {
        self.server && self.blank
    }

    /// Records whether it has been in a cluster.
    pub(super) fn note_cluster(&mut self) {
        if self.process.as_ref().is_some_and(|process| process.replica.load().cluster().is_some()) {
            self.blank = false;
        }
    }

    /// Reconfigures the machine to join a cluster as a client.
    pub(super) fn request_join(&mut self) {
        (self.server, self.expect) = (false, None);
    }

    /// Turns this into a different machine, with a new name, that joins a cluster as a server or as a client.
    pub(super) fn rename(&mut self, server: bool) {
        self.generation += 1;
        (self.server, self.expect) = (server, None);
        let name = self.name.split('x').next().unwrap_or_default();
        self.name = format!("{name}x{}", self.generation);
    }

    /// Records the machine's current Raft id.
    pub(super) fn note_raft_id(&mut self) {
        if let Some(process) = &self.process {
            let part = process.part();
            self.raft_id = part.server.map(|_| part.raft_id);
        }
    }

    pub(super) fn end(&mut self, net: &Net, how: End) {
        self.note_raft_id();
        let Some(process) = self.process.take() else { return };
        net.stop(self.ip, how == End::Killed);
        match how {
            End::Killed => self.disk.kill(),
            End::PowerLost => self.disk.lose_power_by_chance(),
        }
        running::note((10, process.number, how == End::Killed));
        process.gone.cancel();
        process.supervisor.abort();
        process.spawner.kill();
        running::kill(process.number);
    }

    /// Starts an agent. If that fails, the machine counts as stopped.
    pub(super) async fn start(&mut self, number: u64, net: &Net, join: &[SocketAddr]) -> Result<(), String> {
        assert!(self.process.is_none(), "{} is already running", self.name);
        running::set_wall_error(number, self.wall_error);
        let started = running::within(number, self.open(number, net, join)).await;
        running::note((11, number, started.is_ok()));
        match started {
            Ok(process) => {
                self.process = Some(process);
                Ok(())
            }
            Err(error) => {
                net.stop(self.ip, true);
                self.disk.kill();
                running::kill(number);
                Err(corediscover_host::hint::report(&error))
            }
        }
    }

    fn settings(&self, join: &[SocketAddr]) -> anyhow::Result<Settings> {
        let mut fragment = Fragment {
            data_dir: Some(PathBuf::from(DATA)),
            server: Some(self.server),
            bootstrap_expect: self.expect.and_then(|expect| i64::try_from(expect).ok()),
            bind_addr: Some(self.ip.to_string()),
            retry_join: join.iter().map(ToString::to_string).collect(),
            replace_after: Some(REPLACE_AFTER),
            encrypt: EncryptFragment { encrypt: self.key.as_ref().map(given), ..EncryptFragment::default() },
            ..Fragment::default()
        };
        if let Some((datacenter, join)) = self.wan.clone() {
            (fragment.datacenter, fragment.wan.retry_join) = (Some(datacenter), join);
        }
        Settings::check(fragment, &self.name)
    }

    async fn open(&self, number: u64, net: &Net, join: &[SocketAddr]) -> anyhow::Result<Process> {
        let tasks = Tasks::run_by(Arc::new(move |task| Box::pin(running::within(number, task))));
        let spawner = tasks.spawner();
        let site = Site {
            disk: Arc::new(self.disk.clone()),
            network: Network::Simulated(net.start(self.ip)),
            platform: Arc::new(SimulatedPlatform { process: number }),
        };
        let node = ClusterNode::load(self.settings(join)?, Birth::ByGossip, site, spawner.clone())?;
        node.encryption().set_server_tls(self.server_tls());
        let bound = node.bind().await?;
        let running = Box::pin(node.start(bound)).await?;
        let (sender, ended) = watch::channel(None);
        let leave = CancellationToken::new();
        let (leave_requested, roles) = (leave.clone(), running.roles.clone());
        let supervisor = running::spawn(running::within(number, async move {
            let leaving = async {
                leave_requested.cancelled().await;
                roles.hand_over_leadership().await;
                roles.leave(|| ()).await;
            };
            let ended = tasks.run_until(leaving).await;
            sender.send_replace(Some(format!("{ended:?}")));
        }));
        Ok(Process {
            number,
            spawner,
            supervisor: supervisor.abort_handle(),
            gone: CancellationToken::new(),
            leave,
            ended,
            federation: self.wan.as_ref().map(|_| WanFederation::start(&node, &running)),
            consensus: running.roles.consensus(),
            running,
            encryption: node.encryption(),
            keys: node.keys().clone(),
            replica: node.replica,
        })
    }

    fn server_tls(&self) -> ServerTls {
        ServerTls { lacks_certificate: self.lacks_certificate, verifies_incoming: false }
    }

    /// Changes the machine's certificate, and reloads its agent.
    pub(super) fn set_lacks_certificate(&mut self, lacks_certificate: bool) {
        self.lacks_certificate = lacks_certificate;
        if let Some(process) = &self.process {
            process.encryption.set_server_tls(self.server_tls());
        }
    }

    /// Whether a machine that started as a client has ever opened a Raft log.
    pub(super) fn was_nominated(&self) -> bool {
        ["raft", "raft.retired-0"].iter().any(|name| self.disk.exists(&Path::new(DATA).join(name)).unwrap())
    }

    /// The state of the machine's keyring.
    pub(super) fn ring(&self) -> Option<RingState> {
        Some(self.process.as_ref()?.keys.current().ring?.state())
    }

    /// Whether the machine's gossip sees a live member at this address.
    pub(super) fn sees(&self, other: SocketAddr) -> bool {
        let Some(process) = &self.process else { return false };
        let members = process.running.gossip.members();
        members.iter().any(|member| {
            member.status == MemberStatus::Alive
                && member.address == other.ip()
                && member.port == other.port()
        })
    }

    pub(super) fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, PORT_GOSSIP)
    }
}

/// Converts a key to the form in which a configuration supplies it.
fn given(key: &ClusterKey) -> GivenKey {
    key.to_base64().parse().expect("a key")
}

fn seed() -> u64 {
    u64::try_from(running::bits().unwrap() >> 64).unwrap()
}
