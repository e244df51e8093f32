//! Simulates a permanent quorum loss, after which an operator recovers the cluster from a surviving server.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus as _, OrderError};
use corediscover_base::names::ClusterId;
use corediscover_host::disk::simulated::Faults;
use corediscover_host::simulation::network::NetworkConditions;
use corediscover_host::simulation::running;
use tokio::time::Instant;

use super::World;
use super::machine::{End, Machine, Process};
use crate::role::BROKE_OFF;

/// How long an operator waits for the response to a command.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(20);
/// How long an operator waits for the surviving servers to see each other, and keeps retrying a command whose
/// error says "try again".
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The error of an agent that is stopping. The command may still have taken effect.
const STOPPING: &str = "the agent is stopping";
/// Part of the error of an agent that cannot decide yet.
const AGAIN: &str = "try again";

/// A loss of the quorum.
pub(super) struct QuorumLoss {
    cluster: ClusterId,
    /// The machines that received the recovery command, if one of them did not respond. Until all of them
    /// have rejected it, only they may receive it again, because one may have created a successor that the
    /// others are unaware of.
    recovered_on: Option<Vec<usize>>,
}

/// Faults during the recovery, selected by bits.
#[derive(Clone, Copy)]
struct RecoveryFaults(u8);

impl RecoveryFaults {
    /// Whether all surviving servers receive the command at once. Otherwise they receive it one by one,
    /// regardless of the responses.
    fn together(self) -> bool {
        self.0 & 1 != 0
    }

    /// Free bytes on the first server's disk, if it is limited.
    fn room(self) -> Option<u64> {
        (self.0 & 2 != 0).then_some(u64::from(self.0 >> 3) * 64)
    }

    /// When the first server loses power, if it does.
    fn end(self) -> Option<Duration> {
        (self.0 & 4 != 0).then_some(Duration::from_millis(8) * u32::from(self.0 >> 3))
    }
}

/// A machine's response to the recovery command: the successor's id or an error. `None` if it did not respond.
type RecoveryResponse = Option<Result<ClusterId, String>>;

impl World {
    /// Cuts the power of a majority of the servers, and erases some of their disks.
    pub(super) fn lose_quorum(&mut self, first: usize, wiped: u8) -> Option<String> {
        self.machines.iter_mut().for_each(Machine::note_raft_id);
        let (true, Some(cluster), Some(leader)) =
            (self.is_whole(), self.oracle.cluster().cloned(), self.leader())
        else {
            return Some("skipped".to_owned());
        };
        let count = self.machines.len();
        let numbers = (first..first + count).map(|number| number % count);
        let voters = numbers
            .filter(|number| self.machines[*number].raft_id.is_some_and(|id| leader.voters.contains(&id)));
        let victims: Vec<usize> = voters.take(leader.voters.len() / 2 + 1).collect();
        // A server that only has the bootstrap certificate has no data from which to recover the cluster.
        let knows = |(number, machine): (usize, &Machine)| {
            let server = machine.process.as_ref().and_then(Process::server);
            !victims.contains(&number)
                && server.is_some_and(|server| server.view().cluster.as_ref() == Some(&cluster))
        };
        if !self.machines.iter().enumerate().any(knows) {
            return Some("no server would be left".to_owned());
        }
        for (bit, number) in victims.into_iter().enumerate() {
            self.end(number, End::PowerLost);
            if wiped & (1 << bit) != 0 && !self.would_bootstrap_again_without(number) {
                self.wipe(number);
            }
        }
        self.ruin = Some(QuorumLoss { cluster, recovered_on: None });
        None
    }

    /// Heals the network and sends the recovery command to one surviving server after another until one
    /// succeeds. If `how` is given, sends it to all of them and injects the faults that `how` selects.
    pub(super) async fn recover(&mut self, first: usize, how: Option<u8>) -> Option<String> {
        let (cluster, recovered_on) = match self.survivors(first).await {
            Ok(survivors) => survivors,
            Err(why) => return Some(why),
        };
        let trouble = RecoveryFaults(how.unwrap_or_default());
        let groups: Vec<&[usize]> =
            if trouble.together() { vec![&recovered_on[..]] } else { recovered_on.chunks(1).collect() };
        let begin = Instant::now();
        loop {
            let (mut responses, mut refused) = (Vec::new(), true);
            for group in &groups {
                if how.is_some() || refused {
                    responses.extend(self.order_recovery(&cluster, group, trouble).await);
                }
                refused = responses.iter().all(|(_, response)| matches!(response, Some(Err(_))));
            }
            let text = self.conclude(&cluster, &recovered_on, &responses);
            if !refused || !text.contains(AGAIN) || begin.elapsed() > RETRY_TIMEOUT {
                return Some(text);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns the cluster to recover and the machines that may receive the command: all surviving servers,
    /// once they see each other.
    async fn survivors(&mut self, first: usize) -> Result<(ClusterId, Vec<usize>), String> {
        let Some(QuorumLoss { cluster, recovered_on }) = &self.ruin else { return Err("skipped".to_owned()) };
        let (cluster, recovered_on) = (cluster.clone(), recovered_on.clone());
        self.net.heal();
        self.net.weather(NetworkConditions::default());
        if let Some(recovered_on) = recovered_on {
            return Ok((cluster, recovered_on));
        }
        let count = self.machines.len();
        let begin = Instant::now();
        loop {
            let survives = |number: &usize| {
                self.machines[*number].process.as_ref().is_some_and(|process| {
                    let server = process.server();
                    let ours = server.is_some_and(|server| server.view().cluster.as_ref() == Some(&cluster));
                    ours && !running::is_paused(process.number)
                })
            };
            let all = (first..first + count).map(|number| number % count);
            let survivors: Vec<usize> = all.filter(survives).collect();
            let seen = |from: &usize, to: &usize| {
                from == to || self.machines[*from].sees(self.machines[*to].gossip_address())
            };
            if survivors.iter().all(|from| survivors.iter().all(|to| seen(from, to))) {
                return Ok((cluster, survivors));
            }
            if begin.elapsed() > RETRY_TIMEOUT {
                return Err("the remaining servers do not see each other".to_owned());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends the recovery command to these machines concurrently, and injects faults into the first one.
    async fn order_recovery(
        &mut self,
        cluster: &ClusterId,
        numbers: &[usize],
        trouble: RecoveryFaults,
    ) -> Vec<(usize, RecoveryResponse)> {
        self.oracle.absorb();
        let logs = self.logs_of(cluster).await;
        self.oracle.will_keep(cluster, logs);
        let mut orders = Vec::new();
        for number in numbers {
            let machine = &self.machines[*number];
            let Some(process) = &machine.process else { continue };
            running::resume(process.number);
            machine.disk.set(|faults| *faults = Faults::default());
            let (consensus, gone, cluster) =
                (process.consensus.clone(), process.gone.clone(), cluster.clone());
            let ordered =
                running::within(process.number, async move { consensus.recover(cluster, false).await });
            let number = *number;
            orders.push(async move {
                let recovered_on = tokio::select! {
                    biased;
                    () = gone.cancelled() => None,
                    response = tokio::time::timeout(RESPONSE_TIME_MAX, ordered) => match response {
                        Ok(Ok(successor)) => Some(Ok(successor)),
                        Ok(Err(OrderError::Refused(why))) if why != STOPPING && !why.starts_with(BROKE_OFF) => {
                            Some(Err(why))
                        }
                        _ => None,
                    },
                };
                (number, recovered_on)
            });
        }
        let first = numbers.first().filter(|number| self.machines[**number].process.is_some());
        if let (Some(first), Some(room)) = (first, trouble.room()) {
            self.had_bad_disk = true;
            let disk = &self.machines[*first].disk;
            let capacity = disk.used() + room;
            disk.set(|faults| faults.capacity = Some(capacity));
        }
        let orders = futures_util::future::join_all(orders);
        let (Some(first), Some(end)) = (first, trouble.end()) else { return orders.await };
        tokio::pin!(orders);
        let early = tokio::select! {
            biased;
            recovered_on = &mut orders => Some(recovered_on),
            () = tokio::time::sleep(end) => None,
        };
        if let Some(recovered_on) = early {
            return recovered_on;
        }
        self.end(*first, End::PowerLost);
        orders.await
    }

    /// Evaluates the responses and checks that there is at most one successor. While a machine that received
    /// the command may have created one, retries go only to the same machines. Once all have rejected it, any
    /// surviving server may receive it, including better candidates that have come back.
    fn conclude(
        &mut self,
        cluster: &ClusterId,
        recovered_on: &[usize],
        responses: &[(usize, RecoveryResponse)],
    ) -> String {
        let successors: BTreeSet<&ClusterId> =
            responses.iter().filter_map(|(_, response)| response.as_ref()?.as_ref().ok()).collect();
        assert!(successors.len() <= 1, "the survivors created several successors: {successors:?}");
        let texts = responses.iter().map(|(number, response)| {
            let name = &self.machines[*number].name;
            match response {
                None => format!("{name} did not respond"),
                Some(Ok(successor)) => format!("{name} created the successor {successor}"),
                Some(Err(why)) => format!("{name}: {why}"),
            }
        });
        let text = texts.collect::<Vec<_>>().join("; ");
        if !successors.is_empty() {
            self.ruin = None;
        } else if responses.iter().any(|(_, response)| response.is_none()) {
            self.ruin =
                Some(QuorumLoss { cluster: cluster.clone(), recovered_on: Some(recovered_on.to_vec()) });
        } else if recovered_on.iter().all(|number| responses.iter().any(|(received, _)| received == number)) {
            self.ruin = Some(QuorumLoss { cluster: cluster.clone(), recovered_on: None });
        }
        text
    }

    /// Last term and index of the logs of all reachable servers of a cluster.
    async fn logs_of(&self, cluster: &ClusterId) -> Vec<(u64, u64)> {
        let mut logs = Vec::new();
        for process in self.machines.iter().filter_map(|machine| machine.process.as_ref()) {
            let Some(server) = process.server() else { continue };
            if server.view().cluster.as_ref() != Some(cluster) || running::is_paused(process.number) {
                continue;
            }
            let status = running::within(process.number, server.status()).await;
            logs.push((status.last_log_term.unwrap_or(0), status.last_log_index));
        }
        logs
    }
}
