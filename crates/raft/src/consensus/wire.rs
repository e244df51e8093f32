//! The Raft messages whose form in our protocol is not that of openraft's types.
//!
//! Servers of neighbouring releases exchange these messages, so their encoding must not follow changes in openraft.

use openraft::raft::{AppendError, AppendResult, VoteRequest};
use openraft::vote::RaftLeaderId as _;
use serde::{Deserialize, Serialize};

use super::types::{LogId, TypeConfig, Vote};

/// The response to `AppendEntries`. It names no log position, because the leader knows what it has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    Success,
    /// The follower does not have the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

/// The log positions of an `AppendEntries` request.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) previous: Option<LogId>,
    pub(super) last: Option<LogId>,
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendAnswer {
    /// Returns `None` for a conflict at the start of the log, which no correct follower reports.
    pub(super) fn into_result(self, sent: Sent) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(sent.last),
            Self::Conflict => Err(AppendError::Conflict { log_id: sent.previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// The request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VoteQuestion {
    pub(super) vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to take over.
    #[serde(default)]
    pub(super) leadership_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for VoteQuestion {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteQuestion {
    /// Builds the request for a voter whose vote is `own`.
    ///
    /// A transfer overrides only the lease of the leader that ordered it, so openraft needs that leader's vote. A term has at most
    /// one leader, so it is the voter's own vote if the voter follows a leader in the term before the candidate's.
    pub(super) fn into_request(self, own: Vote) -> VoteRequest<TypeConfig> {
        let is_next_term = own.leader_id.term().checked_add(1) == Some(self.vote.leader_id.term());
        let is_ordered_by_own_leader = self.leadership_transfer && own.committed && is_next_term;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_ordered_by_own_leader.then_some(own),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AppendAnswer, Sent, Vote, VoteQuestion};

    #[test]
    fn transfer_overrides_only_the_lease_of_the_previous_terms_leader() {
        let transfer = VoteQuestion { vote: Vote::new(8, 2), last_log_id: None, leadership_transfer: true };
        let leader = Vote::new_committed(7, 1);
        assert_eq!(transfer.into_request(leader).leadership_transfer_from, Some(leader));
        for other in [Vote::new_committed(6, 3), Vote::new_committed(8, 3), Vote::new(7, 3)] {
            assert_eq!(transfer.into_request(other).leadership_transfer_from, None, "{other}");
        }
        let election = VoteQuestion { leadership_transfer: false, ..transfer };
        assert_eq!(election.into_request(leader).leadership_transfer_from, None);
    }

    #[test]
    fn conflict_at_the_start_of_the_log_is_rejected() {
        assert_eq!(AppendAnswer::Conflict.into_result(Sent { previous: None, last: None }), None);
    }
}
