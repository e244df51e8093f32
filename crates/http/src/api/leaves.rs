//! The service certificates that this agent has obtained from the cluster CA.

use std::sync::Arc;

use corediscover_agent_core::acl::Caller;
use corediscover_base::secret::Secret;
use corediscover_catalog::state::tables::cluster_ca::SignedCertificate;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::leaf_slots::LeafSlots;
use crate::message::error::HttpError;

/// The certificates that this agent has obtained, by service. All requests for a service get the same one, because
/// the certificate and its key may be fetched separately.
#[derive(Default)]
pub(crate) struct Leaves {
    slots: Mutex<LeafSlots<Slot>>,
    /// The highest index at which this agent has served the roots. A client that has received a new root must not
    /// have to wait for the certificate that matches it.
    pub(crate) roots_index: watch::Sender<u64>,
}

pub(crate) type Slot = Arc<tokio::sync::Mutex<Option<Leaf>>>;

#[derive(Clone)]
pub(crate) struct Leaf {
    pub(crate) certificate: SignedCertificate,
    pub(crate) key: Secret,
    pub(crate) root_id: String,
    /// The value of [`Leaves::roots_index`] before the last comparison with the current root.
    pub(crate) roots_index: u64,
    /// The time of issue in milliseconds. Unlike a counter, it also increases across a restart of the agent.
    pub(crate) index: u64,
    pub(crate) renew_at: Instant,
    pub(crate) check_at: Instant,
}

impl Leaf {
    pub(crate) fn is_valid(&self) -> bool {
        Timestamp::now().as_second() < self.certificate.not_after
    }
}

impl Leaves {
    pub(crate) fn slot(&self, service: &str, caller: &Caller) -> Result<Slot, HttpError> {
        let owner = caller.identity().map_or("", |identity| &identity.accessor_id);
        let is_in_use =
            |slot: &Slot| slot.try_lock().map_or(true, |leaf| leaf.as_ref().is_some_and(Leaf::is_valid));
        self.slots.lock().get(service, owner, is_in_use).map_err(|full| HttpError::Invalid(full.to_string()))
    }
}
