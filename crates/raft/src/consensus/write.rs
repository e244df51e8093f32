//! Executes writes if this server is the leader, and otherwise forwards them. While there is no leader,
//! writes wait for one.
//!
//! A write is retried only if it definitely was not applied. If the leader disappears before it responds, the
//! caller gets [`ProposeError::Uncertain`]. After a check-and-set the caller must then read before it writes
//! again; an idempotent write can simply be repeated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::RemoteError;
use corediscover_agent_core::handle::{NoLeader, ProposeError};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_agent_core::telemetry::WriteKind;
use corediscover_catalog::limits::Addition;
use corediscover_catalog::state;
use corediscover_catalog::state::{Catalog, Command, Holder};
use corediscover_catalog::strays;
use openraft::error::{ClientWriteError, RaftError};
use tokio::time::Instant;

use super::state::{Leader, Server, ServerState};
use super::types::{Proposal, Reply};
use crate::rpc::messages::ProposeAnswer;
use crate::rpc::{Method, RpcError};

/// How long writes and reads wait for a leader: Consul's `rpc_hold_timeout`.
pub(super) const HOLD: Duration = Duration::from_secs(7);
/// Timeout for committing a write, after which the result is reported as uncertain.
const WRITE_WAIT: Duration = Duration::from_secs(10);
/// How long to wait for the response of a deposed leader. After a leadership transfer it arrives within
/// milliseconds; from a dead machine it never does.
const REPLACED_WAIT: Duration = Duration::from_millis(250);
/// Delay before retrying a leader that did not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// An encoded command, with the metadata needed to admit, forward and measure it without decoding it.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) bytes: Bytes,
    pub(super) holder: Holder,
    protocol: u32,
    kind: WriteKind,
    additions: Vec<Arc<Addition>>,
    registers_replica: bool,
}

impl Write {
    /// Encodes a command.
    pub(super) fn new(command: &Command) -> Result<Self, RemoteError> {
        Ok(Self::of(command, command.encode()?))
    }

    /// Wraps a command that another agent encoded.
    pub(super) fn received(bytes: &[u8]) -> Result<Self, RemoteError> {
        let command = Command::decode(bytes)?;
        // Copied, because the log keeps the bytes for a long time and would otherwise pin the whole receive
        // buffer.
        Ok(Self::of(&command, Bytes::copy_from_slice(bytes)))
    }

    fn of(command: &Command, bytes: Bytes) -> Self {
        let kind = WriteKind::of(command);
        let additions = Addition::all(command).into_iter().map(Arc::new).collect();
        let registers_replica = strays::registers_replica(command);
        Self {
            bytes,
            holder: command.holder(),
            protocol: command.protocol(),
            kind,
            additions,
            registers_replica,
        }
    }

    /// Only servers know the pins, so the leader applies [`strays::admit`].
    fn without_strays(self, catalog: &Catalog) -> Result<Self, ProposeError> {
        if !self.registers_replica {
            return Ok(self);
        }
        let refusal = |error: &dyn std::fmt::Display| ProposeError::Unavailable(error.to_string());
        let mut command = Command::decode(&self.bytes).map_err(|error| refusal(&error))?;
        strays::admit(&mut command, catalog.table()).map_err(|error| refusal(&error))?;
        Self::new(&command).map_err(|error| refusal(&error))
    }
}

impl ServerState {
    /// Writes an encoded command, locally or through the leader.
    pub(super) async fn propose(&self, write: Write) -> ProposeAnswer {
        let deadline = Instant::now() + HOLD;
        let stop = self.spawner.stop_token();
        let mut leaders = self.leader.subscribe();
        loop {
            let leader = leaders.borrow_and_update().clone();
            let tried = match &leader {
                Some(leader) if leader.here => self.propose_here(write.clone()).await,
                Some(leader) => self.propose_at(leader, write.clone()).await,
                None => Err(NoLeader.into()),
            };
            match tried {
                Err(ProposeError::NoLeader(_)) if Instant::now() < deadline => {}
                tried => return tried,
            }
            tokio::select! {
                biased;
                // A stopped server never learns of a new leader. The machine may be a client by now, and the
                // client then handles the write.
                () = stop.cancelled() => return Err(NoLeader.into()),
                () = wait_for_change(&mut leaders, leader.is_some(), deadline) => {}
            }
        }
    }

    async fn propose_at(&self, leader: &Leader, write: Write) -> ProposeAnswer {
        let channel = self.channels.to(leader.id, &leader.peer);
        let result = tokio::select! {
            biased;
            result = channel.call_speaking(write.protocol, Method::ProposeHere, write.bytes, WRITE_WAIT) => result,
            () = self.replaced(leader, REPLACED_WAIT) => Err(RpcError::Lost("the leader changed".to_owned())),
        };
        match result {
            Ok(response) => ProposeAnswer::decode(&response)
                .unwrap_or_else(|error| Err(ProposeError::Uncertain(error.to_string()))),
            Err(error @ RpcError::TooOld(_)) => Err(ProposeError::Unavailable(error.to_string())),
            Err(error) if error.nothing_done() => {
                tracing::debug!(leader = %leader.peer.name, %error, "the leader did not accept a forwarded write");
                Err(NoLeader.into())
            }
            Err(error) => Err(ProposeError::Uncertain(format!("the leader did not respond: {error}"))),
        }
    }

    /// Completes `timeout` after another server has become the leader. Needed because a dead machine does
    /// not close its connections.
    pub(super) async fn replaced(&self, leader: &Leader, timeout: Duration) {
        let mut leaders = self.leader.subscribe();
        let other = leaders.wait_for(|now| now.as_ref().is_some_and(|now| now.id != leader.id));
        // The sender lives as long as `self`, so this cannot fail.
        let _closed = other.await.is_err();
        tokio::time::sleep(timeout).await;
    }

    /// Writes a command if this server is the leader, and fails otherwise. The first command that needs a
    /// higher protocol version raises the cluster's version, and is rejected while any server does not
    /// support that version.
    pub(super) async fn propose_here(&self, write: Write) -> ProposeAnswer {
        if write.protocol > self.replica.load().protocol() {
            self.raise_protocol(write.protocol).await?;
        }
        let mut reservations = Vec::new();
        let deadline = Instant::now() + HOLD;
        for addition in &write.additions {
            let reserving = Box::pin(tokio::time::timeout_at(deadline, self.reserve(addition)));
            reservations.push(reserving.await.map_err(|_| NoLeader)??);
        }
        let write = write.without_strays(&self.replica.load())?;
        self.write_as_leader(write).await
    }

    async fn raise_protocol(&self, number: u32) -> Result<(), ProposeError> {
        if !self.leader.borrow().as_ref().is_some_and(|leader| leader.here) {
            return Err(NoLeader.into());
        }
        self.autopilot()?.raise_protocol(number).await
    }

    /// Writes a command if this server is the leader, without checking its protocol version.
    pub(super) async fn write_as_leader(&self, write: Write) -> ProposeAnswer {
        self.admit_write(&write)?;
        let begin = Instant::now();
        let written = tokio::time::timeout(WRITE_WAIT, self.raft.client_write(Proposal(write.bytes))).await;
        if matches!(written, Ok(Ok(_))) {
            write.kind.record(begin.elapsed());
        }
        match written {
            #[cfg(any(test, feature = "testing"))]
            Ok(Ok(written)) if self.withholds_result(written.log_id) => {
                Err(ProposeError::Uncertain("an injected fault".to_owned()))
            }
            Ok(Ok(written)) => match written.data {
                Reply::Applied(Ok(reply)) => Ok((written.log_id.index, reply)),
                Reply::Applied(Err(error)) => Err(ProposeError::Rejected(error)),
                Reply::Nothing => Ok((written.log_id.index, state::Reply::Done)),
            },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(NoLeader.into()),
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                Err(ProposeError::Uncertain("leadership lost while committing log".to_owned()))
            }
            Ok(Err(error)) => Err(ProposeError::Uncertain(error.to_string())),
            Err(_) => Err(ProposeError::Uncertain(format!(
                "the write was not committed by a majority within {WRITE_WAIT:?}"
            ))),
        }
    }
}

/// Waits for the leader to change. If there is a leader (`known`), waits only briefly, because it may just be
/// slow.
pub(super) async fn wait_for_change(
    leaders: &mut tokio::sync::watch::Receiver<Option<Leader>>,
    known: bool,
    deadline: Instant,
) {
    let until = if known { deadline.min(Instant::now() + RETRY_PAUSE) } else { deadline };
    // After a change or the timeout, the caller checks the leader again.
    drop(tokio::time::timeout_at(until, leaders.changed()).await);
}

impl Server {
    /// Writes a decision that this server made as the leader. It is never forwarded, because another leader
    /// has not made that decision.
    ///
    /// # Errors
    /// When this server is not the leader, or it is uncertain whether the command was written.
    pub async fn write_as_leader(&self, command: Command) -> Result<(), ProposeError> {
        let write = Write::new(&command).map_err(|error| ProposeError::Unavailable(error.to_string()))?;
        self.state.write_as_leader(write).await.map(drop)
    }
}
