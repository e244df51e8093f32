//! Limits the requests and the memory that each datacenter can occupy, so that a slow one does not affect the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use corediscover_agent_core::federation::Failure;
use corediscover_base::secret::SecretHash;
use parking_lot::Mutex;

/// A message takes one permit, and one more for each this many bytes.
const PERMIT_BYTES: usize = 64 << 10;
/// One token may hold four fifths of the permits that other tokens leave, so that it cannot lock them out.
const HELD_PER_FREE_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Budget {
    /// Requests to a datacenter that do not block.
    Outgoing,
    /// Blocking queries to a datacenter.
    Blocking,
    /// Blocking lookups of DNS names, which anybody can cause.
    Names,
    /// ACL replication, which no load may delay. These four stay below the request limit of one connection.
    Replication,
    /// Requests from a datacenter.
    Incoming,
    /// Responses that a datacenter has not read yet.
    Unsent,
}

impl Budget {
    fn permits(self) -> usize {
        match self {
            Self::Outgoing => 1024,
            Self::Blocking | Self::Names => 1500,
            Self::Replication => 16,
            Self::Incoming => 16_384,
            Self::Unsent => 4096,
        }
    }
}

#[derive(Default)]
pub(super) struct Budgets(Mutex<BTreeMap<(String, Budget), SharedUsage>>);

type SharedUsage = Arc<Mutex<Usage>>;

/// The permits of one budget that are taken.
#[derive(Default)]
struct Usage {
    total: usize,
    by_token: BTreeMap<Option<SecretHash>, usize>,
}

/// Returns its permits when it is dropped.
pub(super) struct Permit {
    usage: SharedUsage,
    token: Option<SecretHash>,
    count: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.total -= self.count;
        if let Some(held) = usage.by_token.remove(&self.token).filter(|held| *held > self.count) {
            usage.by_token.insert(self.token, held - self.count);
        }
    }
}

/// A response that returns its permits when its last part has been written.
struct Charged {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Budgets {
    /// Never waits. A message that is larger than the budget takes all of it. With a `token`, the message must
    /// also fit into that token's share.
    pub(super) fn take(
        &self,
        datacenter: &str,
        budget: Budget,
        bytes: usize,
        token: Option<SecretHash>,
    ) -> Result<Permit, Failure> {
        let shared = self.0.lock().entry((datacenter.to_owned(), budget)).or_default().clone();
        let count = (1 + bytes / PERMIT_BYTES).min(budget.permits());
        let mut usage = shared.lock();
        let left = budget.permits().checked_sub(usage.total + count).ok_or(Failure::Busy)?;
        let held = usage.by_token.entry(token).or_default();
        if token.is_some() && *held > 0 && *held + count > HELD_PER_FREE_MAX * left {
            return Err(Failure::Busy);
        }
        *held += count;
        usage.total += count;
        Ok(Permit { usage: shared.clone(), token, count })
    }

    pub(super) fn charge_response(&self, datacenter: &str, bytes: Bytes) -> Result<Bytes, Failure> {
        let permit = self.take(datacenter, Budget::Unsent, bytes.len(), None)?;
        Ok(Bytes::from_owner(Charged { bytes, _permit: permit }))
    }
}

#[cfg(test)]
mod tests {
    use super::{Budgets, Bytes, Failure};

    #[test]
    fn unread_responses_block_only_their_own_datacenter_until_they_are_written() {
        let (budgets, response) = (Budgets::default(), Bytes::from(vec![0; (1 << 20) - 1]));
        let charge = |datacenter| budgets.charge_response(datacenter, response.clone());
        let mut unread: Vec<Bytes> = (0..256).map(|_| charge("slow").unwrap().split_to(1)).collect();
        assert_eq!(charge("slow").map(drop), Err(Failure::Busy));
        assert!(charge("fast").is_ok());
        unread.pop();
        assert!(charge("slow").is_ok());
    }
}
