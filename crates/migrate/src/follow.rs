//! `--follow`: copies Consul's changes to stored data for as long as services are mirrored.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use corediscover_base::count::counted;
use corediscover_snapshot::import::{LeftOut, NodeRows};
use futures_util::future::join_all;
use tokio::sync::watch;

use crate::cluster::SameCluster;
use crate::copy::{Comparison, Migration};
use crate::mirroring::{self, Outage};
use crate::model::{Kind, Problem, Step};
use crate::state_file::StateFile;

const INTERVAL: Duration = Duration::from_secs(2);
/// How often items that were not copied are tried again. Consul's indexes do not show a fix in the new cluster.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// Snapshots are work for both leaders, so a round is followed by a delay of this many times its duration.
const REST_FACTOR: u32 = 5;
/// Routes whose index rises with every change to one of the copied tables.
const INDEXED: [&str; 8] = [
    "kv/?keys&separator=/",
    "query",
    "config/proxy-defaults",
    "acl/tokens",
    "acl/policies",
    "acl/roles",
    "acl/auth-methods",
    "acl/binding-rules",
];

/// Runs until Consul is gone and all of its machines have moved, and returns the items that were not copied.
/// `problems` and `left_out` are the results of the first copy, which the user has seen.
pub async fn follow(
    migration: &Migration,
    state: StateFile,
    problems: Vec<Problem>,
    left_out: Vec<LeftOut>,
) -> Vec<Problem> {
    let (sender, external) = watch::channel(Vec::new());
    let problems = problems.into_iter().collect();
    let mut follower = Follower {
        migration,
        state,
        problems,
        lasting_problems: BTreeSet::new(),
        left_out,
        external,
        indexes: vec![None; INDEXED.len()],
        copied_index: 0,
        is_due: true,
        copied_at: Instant::now(),
    };
    let is_last_move = AtomicBool::new(false);
    let mirror = mirroring::run(&migration.consul, &migration.ours, sender, &is_last_move);
    let (left, ()) = tokio::join!(mirror, follower.run(&is_last_move));
    if left > 1 {
        follower.note_missed_changes(format!(
            "Consul could no longer be read while it still had {left} machines; the log has the cause"
        ));
    }
    follower.problems.union(&follower.lasting_problems).cloned().collect()
}

struct Follower<'a> {
    migration: &'a Migration,
    state: StateFile,
    problems: BTreeSet<Problem>,
    /// The problems that a later comparison may miss, such as a token that a leader has not created again yet.
    lasting_problems: BTreeSet<Problem>,
    /// Sorted, as in the report.
    left_out: Vec<LeftOut>,
    /// Consul's external nodes. The catalog's index cannot show their changes, because every agent raises it.
    external: watch::Receiver<Vec<NodeRows>>,
    /// The indexes of [`INDEXED`] before the last complete round.
    indexes: Vec<Option<u64>>,
    /// The Raft index of the last snapshot that was copied.
    copied_index: u64,
    /// Whether a round must copy even if it finds no further change.
    is_due: bool,
    copied_at: Instant,
}

impl Follower<'_> {
    async fn run(&mut self, is_last_move: &AtomicBool) {
        let mut outage = Outage::new("copying data", Some(is_last_move));
        // The mirror closes the channel when it ends.
        while self.external.has_changed().is_ok() {
            let start = Instant::now();
            let rest = outage.note(self.round().await).map(|()| start.elapsed() * REST_FACTOR);
            match rest {
                Some(rest) => self.watch_for(rest.max(INTERVAL)).await,
                None => tokio::time::sleep(INTERVAL).await,
            }
        }
    }

    /// Waits in blocking queries, so that a write is noticed even if Consul stops before the next round.
    async fn watch_for(&mut self, delay: Duration) {
        let (client, copied) = (&self.migration.consul.client, self.copied_index);
        // Consul does not notice an abandoned query. Without `wait`, such queries would fill its limit of connections.
        let (index, wait) = (copied.to_string(), format!("{}ms", delay.as_millis()));
        let has_changed = async |(route, _): (&&str, &Option<u64>)| {
            let (path, query) = (format!("/v1/{route}"), [("index", &*index), ("wait", &*wait)]);
            let reply = tokio::time::timeout(delay * 2, client.get_blocking(&path, &query, delay)).await;
            matches!(reply, Ok(Ok(reply)) if reply.index() > Some(copied))
        };
        let routes = INDEXED.iter().zip(&self.indexes).filter(|(_, index)| index.is_some());
        let (changes, ()) = tokio::join!(join_all(routes.map(has_changed)), tokio::time::sleep(delay));
        if changes.contains(&true) {
            self.is_due = true;
            self.note_missed_changes(format!(
                "Consul accepted writes after the last copy, which ends at its index {copied}"
            ));
        }
    }

    async fn round(&mut self) -> anyhow::Result<()> {
        let (mut indexes, mut is_denied, mut result) = (Vec::new(), false, Ok(()));
        for route in INDEXED {
            match self.migration.consul.client.get(&format!("/v1/{route}"), &[]).await {
                // Routes are missing in older releases, or if ACLs are disabled.
                Ok(reply) => {
                    indexes.push(reply.index());
                    is_denied |= reply.status == 403;
                }
                Err(error) => {
                    result = Err(error.into());
                    break;
                }
            }
        }
        let has_new_nodes = self.external.borrow_and_update().has_changed();
        // A server that is shutting down responds without indexes, which is not a change of its data.
        let has_changed = has_new_nodes || indexes.iter().zip(&self.indexes).any(|(new, old)| new > old);
        self.is_due |= has_new_nodes || indexes != self.indexes;
        self.is_due |= !self.problems.is_empty() && self.copied_at.elapsed() >= RETRY_INTERVAL;
        if self.is_due && result.is_ok() {
            result = self.copy().await;
        }
        if let Err(error) = result {
            // After the last server has moved, the indexes are those of the new cluster.
            if has_changed && !error.is::<SameCluster>() {
                self.note_missed_changes(
                    "the last attempt to copy them failed; the log has the cause".to_owned(),
                );
            } else if is_denied && self.is_consul_running().await {
                self.note_missed_changes(
                    "Consul denied access to them; check the token in --from-token-file".to_owned(),
                );
            }
            return Err(error);
        }
        self.is_due = false;
        // An unused table reports an index of its own, which must not count as a later write.
        self.copied_index = indexes.iter().flatten().copied().fold(self.copied_index, u64::max);
        self.indexes = indexes;
        Ok(())
    }

    /// Whether the agent at Consul's address still has a leader of its own, and can therefore accept writes.
    async fn is_consul_running(&self) -> bool {
        let (consul, ours) = tokio::join!(self.migration.consul.leader(), self.migration.ours.leader());
        consul.zip(ours).is_some_and(|(consul, ours)| consul != ours)
    }

    /// The next complete copy withdraws this problem.
    fn note_missed_changes(&mut self, reason: String) {
        self.problems.insert(Problem { reason, label: "Consul's latest changes".to_owned() });
    }

    async fn copy(&mut self) -> anyhow::Result<()> {
        let Comparison { plan, index, report, .. } = self.state.compare(self.migration).await?;
        for item in report
            .left_out
            .iter()
            .filter(|item| !item.is_transient() && self.left_out.binary_search(item).is_err())
        {
            tracing::warn!("{} {:?} is left out: {}", item.title(), item.name, item.reason);
        }
        self.left_out = report.left_out;
        for step in plan.steps.iter().filter(|step| step.is_deletion() && step.kind() != Kind::Kv) {
            tracing::info!("deleting {}", step.label);
        }
        let failed = |step: &Step| Problem {
            reason: "the write may have failed".to_owned(),
            label: step.label.clone(),
        };
        let written = self.state.write(self.migration, &plan.steps, |_| {}).await;
        let rejected = written.inspect_err(|_| self.problems.extend(plan.steps.iter().map(failed)))?;
        if plan.steps.len() > rejected.len() {
            tracing::info!(
                "copied {} up to Consul's index {index}",
                counted(plan.steps.len() - rejected.len(), "change")
            );
        }
        let remaining = plan.steps.iter().filter_map(Step::remaining_problem);
        self.lasting_problems.extend(remaining.clone());
        let problems: BTreeSet<Problem> =
            plan.problems.into_iter().chain(rejected).chain(remaining).collect();
        for Problem { reason, label } in problems.difference(&self.problems) {
            tracing::warn!("{label} was not copied: {reason}");
        }
        self.problems = problems;
        self.copied_index = index;
        self.copied_at = Instant::now();
        Ok(())
    }
}
