//! The access to the replicated table, which the agent provides.

use corediscover_catalog::acme::{Acme, AcmeCommand};
use futures_util::future::BoxFuture;

pub trait Cluster: Sync {
    /// The current table. It includes every write that has returned.
    fn table(&self) -> Acme;

    /// Whether proxies respond only to the tokens in the table.
    fn records_tokens(&self) -> bool;

    /// Commits a command, and returns whether it has changed the table. It retries until it succeeds, so the caller must
    /// be cancelled when the server loses leadership.
    fn write(&self, command: AcmeCommand) -> BoxFuture<'_, bool>;
}
