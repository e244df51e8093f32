//! The `ClaimStore` trait: a store, such as etcd, for machines' claims and the bootstrap certificate. All
//! implementations must pass the same test suite.

use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use corediscover_base::names::MachineId;
use corediscover_election::{Certificate, ClaimDetails, Revision, View};

/// A claim to be written.
#[derive(Debug, Clone, Copy)]
pub struct NewClaim<'a> {
    pub machine_id: &'a MachineId,
    pub address: &'a str,
    pub details: &'a ClaimDetails,
    /// The revision of the claim to replace; `None` to create a new one.
    pub replaces: Option<Revision>,
}

/// One machine's connection to the store. Every call has its own timeout.
#[async_trait]
pub trait ClaimStore: Send + Sync {
    /// The store's name for messages, such as `etcd at http://10.0.0.1:2379`.
    fn describe(&self) -> String;

    /// How long a claim lasts unless [`ClaimStore::renew`] is called.
    fn ttl(&self) -> Duration;

    /// Reads all claims and the certificate with a quorum read.
    async fn snapshot(&self) -> Result<View>;

    /// Starts watching for changes.
    async fn watch(&self) -> Result<Box<dyn Changes>>;

    /// Writes the claim under a lease. Returns `false` if a concurrent write came first.
    async fn write_claim(&self, claim: NewClaim<'_>) -> Result<bool>;

    /// Renews the claim's lease. Returns `false` if there is no lease or it has expired.
    async fn renew(&self) -> Result<bool>;

    /// Writes the certificate if the stored one has the revision `replaces`, or if none is stored and
    /// `replaces` is `None`. Returns `false` if that condition is not met.
    async fn write_certificate(&self, certificate: &Certificate, replaces: Option<Revision>) -> Result<bool>;

    /// Removes the claim immediately. Does nothing if there is no claim.
    async fn release(&self) -> Result<()>;

    /// Whether the store rejects readers that have no credentials.
    async fn requires_credentials(&self) -> Result<bool> {
        Ok(false)
    }

    /// [`ClaimStore::write_claim`] with separate arguments.
    async fn put_claim(
        &self,
        machine_id: &MachineId,
        address: &str,
        details: &ClaimDetails,
        replaces: Option<Revision>,
    ) -> Result<bool> {
        self.write_claim(NewClaim { machine_id, address, details, replaces }).await
    }

    /// Writes the certificate unless one exists. Returns `false` if one exists.
    async fn create_certificate(&self, certificate: &Certificate) -> Result<bool> {
        self.write_certificate(certificate, None).await
    }

    /// Replaces the certificate if the stored one has the revision `old`. `false` if it does not.
    async fn compare_and_swap_certificate(&self, old: Revision, certificate: &Certificate) -> Result<bool> {
        self.write_certificate(certificate, Some(old)).await
    }
}

/// Reports that the store's content has changed.
#[async_trait]
pub trait Changes: Send {
    /// Waits for the next change.
    ///
    /// # Errors
    /// If changes may have been missed. The caller must start a new watch and read everything again.
    async fn next(&mut self) -> Result<()>;
}
