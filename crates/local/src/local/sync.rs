//! The anti-entropy task, which writes local services and checks to the catalog. It syncs changes immediately
//! and runs a full comparison periodically.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::acl::Acl;
use corediscover_agent_core::handle::{Consensus, ProposeError, ReadMode, Replica, Topic};
use corediscover_catalog::state::{Command, NodeRow, key_of};
use corediscover_catalog::sync::{Owned, Scope, full_sync_interval, overridden_tags, plan};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Shared;
use super::permitted::SyncAuthorizer;
use super::state::{Dirty, State};

/// Initial backoff after a failure. Doubles up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(100);
/// Maximum backoff after a failure (Consul waits 15 s).
const RETRY_MAX: Duration = Duration::from_secs(15);
/// Debounce delay between a change to this node's catalog rows and their comparison. The agent's own
/// writes cause such changes too, and comparing after each would be too expensive.
const ROWS_SETTLE: Duration = Duration::from_millis(200);
/// Maximum rounds in one sync: one for the node, one for its services and checks, and two for concurrent
/// changes. Needing more means that another writer keeps changing this node; the next full sync then
/// continues the work.
const ROUNDS_MAX: usize = 4;

pub(super) async fn run(
    shared: Arc<Shared>,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    acl: Acl,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let quiet = shared.quiet.clone();
    let sync = Sync {
        permits: SyncAuthorizer::new(shared.clone(), acl),
        shared,
        replica,
        consensus,
        compared: Mutex::default(),
    };
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        () = quiet.cancelled() => {}
        never = follow(&sync) => never,
    }
    stop.cancelled().await;
    Ok(())
}

struct Sync {
    permits: SyncAuthorizer,
    shared: Arc<Shared>,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    compared: Mutex<Compared>,
}

async fn follow(sync: &Sync) -> ! {
    let mut rows = sync.replica.watch(Topic::Node(key_of(&sync.shared.node.node)));
    let mut full_at = Instant::now();
    let mut compare_at: Option<Instant> = None;
    let mut pause = RETRY_FIRST;
    loop {
        let next = compare_at.map_or(full_at, |at| at.min(full_at));
        tokio::select! {
            () = sync.shared.changed.notified() => {}
            () = rows.changed(), if compare_at.is_none() => {
                compare_at = Some(Instant::now() + ROWS_SETTLE);
                continue;
            }
            () = sleep_until(next) => {}
        }
        let now = Instant::now();
        let is_full = full_at <= now;
        if is_full || compare_at.is_some_and(|at| at <= now) {
            compare_at = None;
            let catalog = sync.replica.snapshot();
            let dirty = &mut sync.shared.state.lock().dirty;
            sync.compared.lock().advance(catalog.node(&sync.shared.node.node), dirty);
            dirty.all |= is_full;
        }
        match sync.once(is_full).await {
            Ok(()) => {
                pause = RETRY_FIRST;
                if is_full {
                    full_at = Instant::now() + staggered(sync.replica.load().node_count());
                }
            }
            Err(error) => {
                tracing::warn!("cannot write all services and checks to the catalog: {error:#}");
                sync.shared.state.lock().dirty.all = true;
                full_at = Instant::now() + rand::random_range(pause / 2..pause);
                pause = (pause * 2).min(RETRY_MAX);
            }
        }
    }
}

/// The delay until the next full sync, with jitter so that the agents of a cluster do not all sync at once.
fn staggered(nodes: usize) -> Duration {
    let interval = full_sync_interval(nodes);
    interval + rand::random_range(Duration::ZERO..interval / 4)
}

impl Sync {
    /// Writes all pending changes. A full sync first brings the replica up to date.
    async fn once(&self, is_full: bool) -> anyhow::Result<()> {
        if is_full {
            self.consensus.barrier(ReadMode::Default).await?;
        }
        super::unchecked::remove_denied(&self.shared, &self.permits.acl, &self.replica).await?;
        for _ in 0..ROUNDS_MAX {
            let dirty = self.shared.state.lock().take_dirty();
            if dirty.is_empty() {
                return Ok(());
            }
            let written = self.write(&dirty).await;
            if let Err(error) = written.and_then(|()| self.permits.check_decided().map_err(Into::into)) {
                // Keep the set of newly registered services. The retry compares all rows, but a comparison
                // cannot show whether the local tags or the catalog's tags are newer.
                self.shared.state.lock().dirty.registered.extend(dirty.registered);
                return Err(error);
            }
        }
        Ok(())
    }

    async fn write(&self, dirty: &Dirty) -> anyhow::Result<()> {
        let (commands, again) = self.plan(dirty);
        let commands = self.permits.permitted(commands).await;
        if commands.is_empty() {
            return Ok(());
        }
        self.compared.lock().note_write(dirty);
        let mut refused = None;
        for command in commands {
            match self.consensus.propose(command).await {
                Ok(_) => {}
                // The rest of the batch was applied.
                Err(ProposeError::Rejected(error)) => refused = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(error) = refused {
            return Err(error).context("the catalog rejected a write");
        }
        let (services, checks) = (dirty.services.len(), dirty.checks.len());
        tracing::debug!(services, checks, full = dirty.all, "synced local changes to the catalog");
        if again {
            let mut state = self.shared.state.lock();
            state.dirty.all = true;
            state.dirty.registered.extend(dirty.registered.iter().cloned());
        }
        // The next plan must be compared with a replica that includes these writes.
        self.consensus.barrier(ReadMode::Default).await?;
        Ok(())
    }

    /// The commands for the pending changes, and whether another full comparison must follow.
    fn plan(&self, dirty: &Dirty) -> (Vec<Command>, bool) {
        let node = &self.shared.node;
        let catalog = self.replica.snapshot();
        let row = catalog.node(&node.node);
        let all = dirty.all || !row.is_some_and(|row| is_ours(&node.id, row));
        let mut state = self.shared.state.lock();
        let affected = |state: &State| row.filter(|_| !all).map(|row| affected(state, dirty, row));
        if let Some(row) = row {
            let part = affected(&state);
            let adopted = overridden_tags(part.as_ref().unwrap_or(&state.owned), row, &dirty.registered);
            for (service_id, tags) in adopted {
                state.adopt_tags(&service_id, &tags);
            }
        }
        let part = affected(&state);
        let owned = part.as_ref().unwrap_or(&state.owned);
        let is_deferred = |id: &&String| state.check(id).is_some_and(|check| check.output_due.is_some());
        let output_waits = owned.checks.keys().filter(is_deferred).cloned().collect();
        let scope =
            if all { Scope::All } else { Scope::Only { services: &dirty.services, checks: &dirty.checks } };
        let commands = plan(owned, node, row, scope, &output_waits);
        let again = all && !commands.is_empty();
        (commands, again)
    }
}

/// The local rows that a plan for `dirty` reads: the changed services and checks, the services that those checks
/// belong to here or in the catalog, and all checks of services that the catalog lacks.
fn affected(state: &State, dirty: &Dirty, row: &NodeRow) -> Owned {
    let mut checks: Vec<_> = dirty.checks.iter().filter_map(|id| state.owned.checks.get(id)).collect();
    let in_catalog = dirty.checks.iter().filter_map(|id| row.checks.get(id));
    let owners = checks.iter().copied().chain(in_catalog).map(|check| &check.service_id);
    let services = dirty.services.iter().chain(owners).filter_map(|id| state.owned.services.get(id));
    let services: BTreeMap<_, _> = services.map(|service| (service.id.clone(), service.clone())).collect();
    let new = services.keys().filter(|id| !row.services.contains_key(id.as_str()));
    checks.extend(new.flat_map(|id| state.check_rows_of(id)));
    Owned {
        checks: checks.into_iter().map(|check| (check.check_id.clone(), check.clone())).collect(),
        services,
    }
}

/// The state of this node in the catalog at the last comparison.
#[derive(Default)]
struct Compared {
    row: Option<NodeRow>,
    /// The rows that this agent has written since. Another writer may have reverted them, which leaves no difference.
    written: Dirty,
}

impl Compared {
    /// Adds the rows that may have changed in the catalog since the last call to `dirty`.
    fn advance(&mut self, row: Option<&NodeRow>, dirty: &mut Dirty) {
        let Self { row: before, written } =
            std::mem::replace(self, Self { row: row.cloned(), written: Dirty::default() });
        match before.as_ref().zip(row) {
            Some((before, row)) if before.node == row.node && !written.all => {
                dirty
                    .services
                    .extend(row.services_changed_since(before).map(str::to_owned).chain(written.services));
                dirty.checks.extend(
                    row.checks.changed_since(&before.checks).map(str::to_owned).chain(written.checks),
                );
            }
            _ => dirty.all = true,
        }
    }

    fn note_write(&mut self, dirty: &Dirty) {
        self.written.all |= dirty.all;
        self.written.services.extend(dirty.services.iter().cloned());
        self.written.checks.extend(dirty.checks.iter().cloned());
    }
}

fn is_ours(node_id: &str, row: &NodeRow) -> bool {
    row.node.id == node_id
}
