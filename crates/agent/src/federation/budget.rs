//! Limits the requests and the memory that each datacenter can occupy, so that a slow one does not affect the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Failure;

/// A message takes one permit, and one more for each this many bytes.
const PERMIT_BYTES: usize = 64 << 10;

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
    fn permits(self) -> u32 {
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
pub(super) struct Budgets(Mutex<BTreeMap<(String, Budget), Arc<Semaphore>>>);

/// A response that returns its permits when its last part has been written.
struct Charged {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Budgets {
    /// Never waits. A message that is larger than the budget takes all of it.
    pub(super) fn take(
        &self,
        datacenter: &str,
        budget: Budget,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, Failure> {
        let new = || Arc::new(Semaphore::new(budget.permits() as usize));
        let semaphore = self.0.lock().entry((datacenter.to_owned(), budget)).or_insert_with(new).clone();
        let permits = u32::try_from(1 + bytes / PERMIT_BYTES).unwrap_or(u32::MAX).min(budget.permits());
        semaphore.try_acquire_many_owned(permits).map_err(|_| Failure::Busy)
    }

    pub(super) fn charge_response(&self, datacenter: &str, bytes: Bytes) -> Result<Bytes, Failure> {
        let permit = self.take(datacenter, Budget::Unsent, bytes.len())?;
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
