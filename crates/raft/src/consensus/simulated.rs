//! Simulation support for a server: the log writer runs as a task instead of a thread, and tests can inspect
//! Raft's state.

use std::sync::Arc;

use corediscover_agent_core::handle::ReadMode;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::Catalog;
use corediscover_host::simulation::running;
use histories::mutants::{self, Mutant};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::log::{Log, LogSettings};
use super::state::{Server, ServerState};
use super::types::{LogId, NodeId};

/// Size of the first segment in bytes. Small, so that even short simulation runs fill several segments.
const SEGMENT_BYTES_FIRST: u64 = 32 << 10;
/// Maximum size of a segment in bytes.
const SEGMENT_BYTES_MAX: u64 = 64 << 10;

/// The state of Raft, for the checks of the simulation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftView {
    pub id: NodeId,
    pub cluster: Option<ClusterId>,
    pub term: u64,
    pub leads: bool,
    pub voters: Vec<NodeId>,
    pub applied: u64,
}

/// Opens a log whose writer stops with the simulated process.
pub(super) fn open_log(settings: LogSettings) -> anyhow::Result<Log> {
    let disk = settings.disk.clone();
    let sizes = LogSettings { first_bytes: SEGMENT_BYTES_FIRST, max_bytes: SEGMENT_BYTES_MAX, ..settings };
    let (log, pump) = Log::open_pumped(sizes)?;
    running::spawn_within(pump.run(move || disk.delay()));
    Ok(log)
}

impl ServerState {
    /// Whether an injected fault withholds the result of this committed write from the caller.
    pub(super) fn withholds_result(&self, written: LogId) -> bool {
        if !mutants::is(Mutant::ReadsForgetTheUntold) {
            return false;
        }
        let is_withheld = written.index.is_multiple_of(2);
        let mut acknowledged = self.acknowledged.lock();
        if !is_withheld && acknowledged.as_ref().is_none_or(|(last, _)| *last < written) {
            *acknowledged = Some((written, self.replica.snapshot()));
        }
        is_withheld
    }

    /// Under the same fault, the catalog that a leader uses for a default-mode read: the state after the last
    /// write whose result was returned.
    pub(super) fn acknowledged_catalog(&self, mode: ReadMode) -> Option<Arc<Catalog>> {
        let leads = self.leader.borrow().as_ref().is_some_and(|leader| leader.here);
        if !mutants::is(Mutant::ReadsForgetTheUntold) || mode != ReadMode::Default || !leads {
            return None;
        }
        let term = self.raft.metrics().borrow_watched().current_term;
        let acknowledged = self.acknowledged.lock();
        acknowledged
            .as_ref()
            .filter(|(last, _)| last.leader_id.term == term)
            .map(|(_, catalog)| Arc::clone(catalog))
    }
}

impl Server {
    pub fn view(&self) -> RaftView {
        let metrics = self.state.raft.metrics();
        let metrics = metrics.borrow_watched();
        RaftView {
            id: metrics.id,
            cluster: self.state.identity.cluster(),
            term: metrics.current_term,
            leads: metrics.state == openraft::ServerState::Leader,
            voters: metrics.membership_config.membership().voter_ids().collect(),
            applied: metrics.last_applied.map_or(0, |log_id| log_id.index),
        }
    }
}
