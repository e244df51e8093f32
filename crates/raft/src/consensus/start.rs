//! Starts a server: opens its data and starts Raft.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::{ReadMode, Replica};
use corediscover_base::names::ClusterId;
use corediscover_host::disk::Disk;
use corediscover_host::platform::Platform;
use corediscover_host::runtime::{Boxed, boxed};
use corediscover_host::tasks::Spawner;
use openraft::error::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::candidacy::Candidacy;
use super::data::{Data, open_data};
use super::feed::Feed;
use super::lease::Lease;
use super::network::{Channels, Networks};
use super::quota::Quotas;
use super::service::Service;
use super::state::{Server, ServerState};
use super::state_machine::StateMachine;
use super::timing::{ELECTION_MAX, ELECTION_MIN, raft_config};
use super::types::{NodeId, Peer, Raft};
use crate::rpc::{Barrier, Identity, Router};

#[derive(Debug, Clone)]
pub struct Settings {
    /// The disk that the data directory is on.
    pub disk: Arc<dyn Disk>,
    /// The source of random numbers and of threads for blocking work.
    pub platform: Arc<dyn Platform>,
    /// The data directory. `None` keeps everything in memory (`-dev`).
    pub data: Option<PathBuf>,
    /// Name, RPC address and incarnation of this machine. The Raft id comes from the [`Identity`].
    pub peer: Peer,
}

impl Server {
    /// Opens the data, starts Raft and registers the server with `router`. A server that was never in a
    /// cluster waits for [`Server::initialize`] or for a leader to add it.
    ///
    /// # Errors
    /// When the data directory is in use, damaged, or belongs to another node or cluster.
    pub fn open(
        settings: Settings,
        identity: Arc<Identity>,
        replica: Arc<Replica>,
        router: &Router,
        spawner: Spawner,
    ) -> Boxed<'_, anyhow::Result<Self>> {
        boxed(async move {
            let dir = settings.data.as_ref().map_or_default(|data| data.display().to_string());
            let (directory, log, store): Data = open_data(&settings, &identity)?;
            let feed = Arc::new(Feed::default());
            let machine = StateMachine::open(store.clone(), Arc::clone(&replica), Arc::clone(&feed))?;
            let channels = Channels::new(Arc::clone(&identity), spawner.clone());
            let config =
                Arc::new(raft_config().validate().context("the Raft election timeouts are inconsistent")?);
            let networks = Networks(Arc::clone(&channels));
            let raft = Raft::new(identity.node(), config, networks, log.clone(), machine)
                .await
                .context("cannot start Raft")?;
            let votes_from = Instant::now() + silence_after_start(&raft).await?;
            let candidacy = Candidacy::new(raft.clone());
            start_elections(&candidacy, votes_from, settings.platform.random_share(), &spawner);
            let stop = spawner.stop_token();
            let state = Arc::new_cyclic(|weak: &std::sync::Weak<ServerState>| {
                let fetch_index = |mode: ReadMode| {
                    let weak = weak.clone();
                    move |deadline| {
                        let state = weak.upgrade();
                        async move {
                            match state {
                                Some(state) => state.read_index(mode, deadline).await,
                                None => Err(corediscover_agent_core::handle::NoLeader),
                            }
                        }
                    }
                };
                let (reads_default, task) = Barrier::new(stop.clone(), fetch_index(ReadMode::Default));
                spawner.start("default reads", task);
                let (reads_consistent, task) = Barrier::new(stop.clone(), fetch_index(ReadMode::Consistent));
                spawner.start("consistent reads", task);
                ServerState {
                    raft,
                    identity,
                    replica,
                    feed,
                    channels,
                    leader: watch::channel(None).0,
                    stood_in: AtomicU64::new(0),
                    spawner: spawner.clone(),
                    contact: Mutex::new(None),
                    is_cut_off: AtomicBool::new(false),
                    lease: Lease::default(),
                    candidacy,
                    reads_default,
                    reads_consistent,
                    autopilot: Mutex::default(),
                    quotas: Quotas::default(),
                    images: tokio::sync::Mutex::default(),
                    votes_from,
                    store,
                    space: log.space(),
                    dir,
                    storage: watch::channel(None).0,
                    handing_over: AtomicBool::new(false),
                    alone: AtomicBool::new(false),
                    #[cfg(any(test, feature = "testing"))]
                    acknowledged: Mutex::default(),
                    log,
                    directory: Mutex::new(directory),
                    platform: settings.platform,
                }
            });
            state.see_leader();
            spawner.start("consensus", Arc::clone(&state).run());
            spawner.start_short("Raft clock", Arc::clone(&state).pace_heartbeats());
            router.set_consensus(Service::new(Arc::clone(&state)));
            Ok(Self { state })
        })
    }

    /// Bootstraps a new cluster with exactly these voters. Each of them may call this, with the same members.
    /// Does nothing if Raft is already initialised on this server.
    ///
    /// # Errors
    /// When this server belongs to another cluster, or is not among the members.
    pub async fn initialize(
        &self,
        cluster: &ClusterId,
        members: BTreeMap<NodeId, Peer>,
    ) -> anyhow::Result<()> {
        self.state.adopt(cluster)?;
        match self.state.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error).context("cannot bootstrap the cluster"),
        }
    }

    /// Whether Raft is initialised on this server: the log has a vote or an entry.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub async fn is_initialized(&self) -> anyhow::Result<bool> {
        self.state.raft.is_initialized().await.context("Raft has stopped")
    }
}

/// How long a server that has just started neither votes nor asks for votes.
///
/// A leader serves reads locally for up to [`ELECTION_MAX`] after it last heard from a majority, because that
/// majority elects no other leader in this time. After a restart, Raft has forgotten when it last heard from
/// its leader. A voter that restarted quickly could therefore help to elect another leader while the old one
/// still serves reads.
async fn silence_after_start(raft: &Raft) -> anyhow::Result<Duration> {
    let voters = raft.with_raft_state(|state| state.membership_state.effective().voter_ids().count()).await;
    // Without a cluster there is no leader to wait for, and a single voter has no leader but itself.
    Ok(if voters.context("Raft has stopped")? > 1 { ELECTION_MAX } else { Duration::ZERO })
}

/// Enables elections from `votes_from` on. `share`, in `[0, 1)`, adds jitter, so that the servers of a
/// restarted cluster do not all start an election at once.
fn start_elections(candidacy: &Candidacy, votes_from: Instant, share: f64, spawner: &Spawner) {
    if votes_from <= Instant::now() {
        return;
    }
    let pause = candidacy.pause();
    let begin = votes_from + ELECTION_MIN.mul_f64(share);
    spawner.start_short("first election", async move {
        tokio::time::sleep_until(begin).await;
        drop(pause);
    });
}
