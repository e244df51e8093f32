//! Connects to machines without waiting for those that the cluster knows to be down or gone.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_ssh::Settings;
use corediscover_ssh::model::machines::Target;

use super::relay::SshRelay;
use super::remembered::Entry;
use crate::Machine;
use crate::model::membership::{Absence, Membership, View, Wanted};
use crate::parallel::THREADS_MAX;

/// How long after the first connection the others may take before the cluster is asked about them.
const GRACE_MIN: Duration = Duration::from_secs(2);

pub(super) enum Attempt {
    Connected(Box<Machine>),
    Failed(anyhow::Error),
    Absent(Absence),
}

/// Returns the results in the order of `targets`. `entry` identifies the remembered ones.
pub(super) fn connect(targets: &[Target], settings: Settings, entry: Option<&Entry>) -> Vec<Attempt> {
    let (started, results) = (Instant::now(), start(targets, settings));
    let mut attempts: Vec<Option<Attempt>> = targets.iter().map(|_| None).collect();
    let mut deadline: Option<Instant> = None;
    loop {
        let next = match deadline {
            Some(deadline) => results.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok(),
            None => results.recv().ok(),
        };
        let Some((number, attempt)) = next else { break };
        if deadline.is_none() && member(&attempt).is_some() {
            // On a slow link or a busy workstation, all connections take long.
            deadline = Some(Instant::now() + GRACE_MIN.max(started.elapsed()));
        }
        attempts[number] = Some(attempt);
    }
    let is_missing = |attempt: &Option<Attempt>| !matches!(attempt, Some(Attempt::Connected(_)));
    let witness = attempts.iter().flatten().find_map(member).filter(|_| attempts.iter().any(is_missing));
    if let Some(membership) = witness.map(|machine| read_membership(machine, entry)) {
        for (target, attempt) in targets.iter().zip(&mut attempts).filter(|(_, attempt)| is_missing(attempt))
        {
            let wanted = Wanted {
                host: &target.host,
                machine_id: entry.and_then(|entry| entry.machine_id_of(target)),
            };
            if let Some(absence) = membership.absence(&wanted) {
                *attempt = Some(Attempt::Absent(absence));
            }
        }
    }
    loop {
        let next =
            if attempts.iter().any(Option::is_none) { results.recv().ok() } else { results.try_recv().ok() };
        let Some((number, attempt)) = next else { break };
        if attempts[number].is_none() || matches!(attempt, Attempt::Connected(_)) {
            attempts[number] = Some(attempt);
        }
    }
    let crashed = || Attempt::Failed(anyhow::anyhow!("the connection's thread has crashed"));
    attempts.into_iter().map(|attempt| attempt.unwrap_or_else(crashed)).collect()
}

/// The threads are detached, because a blocking attempt to connect cannot be cancelled.
fn start(targets: &[Target], settings: Settings) -> mpsc::Receiver<(usize, Attempt)> {
    let (sender, results) = mpsc::sync_channel(targets.len());
    let (targets, settings) = (Arc::<[Target]>::from(targets), Arc::new(settings));
    let next = Arc::new(AtomicUsize::new(0));
    for _ in 0..targets.len().min(THREADS_MAX) {
        let (targets, settings, next, sender) =
            (targets.clone(), settings.clone(), next.clone(), sender.clone());
        thread::spawn(move || {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let Some(target) = targets.get(number) else { return };
                let attempt = Machine::reach(target, &settings)
                    .map_or_else(Attempt::Failed, |machine| Attempt::Connected(Box::new(machine)));
                if sender.send((number, attempt)).is_err() {
                    return;
                }
            }
        });
    }
    results
}

fn member(attempt: &Attempt) -> Option<&Machine> {
    match attempt {
        Attempt::Connected(machine) if machine.has_agent() => Some(machine),
        _ => None,
    }
}

/// If the agent does not respond, the result knows no machine, and the command waits for all of them.
fn read_membership(machine: &Machine, entry: Option<&Entry>) -> Membership {
    let view: View = serde_json::from_value(machine.cluster_status().unwrap_or_default()).unwrap_or_default();
    // Without a leader, the request would wait for its timeout.
    let overview =
        view.has_leader().then(|| Cluster::new(SshRelay::new(std::slice::from_ref(machine))).overview().ok());
    Membership {
        view,
        overview: overview.flatten(),
        cluster_id: entry.map(|entry| entry.id.clone()).filter(|id| !id.is_empty()),
        nodes: entry.map_or_default(|entry| entry.nodes.clone()),
    }
}
