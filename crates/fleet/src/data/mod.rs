//! Copies volumes and directories from one machine to another, for `fleet move`.
//!
//! The workstation (`copy`, `remote`) sends each step as a `request` to `corediscover scheduler data`, which runs as
//! root on a machine (`server`). The source is only read. The target's own data is renamed, but never deleted.
//!
//! 1. Both machines report `facts` about the stores, and `checks` compares them.
//! 2. An `archive` of each store streams through the workstation into a `staging` directory.
//! 3. Each machine computes a digest of its `tree`. If the digests match, the staged copy is marked as verified.
//! 4. `activation` renames the verified copies into place.
//!
//! `app restore` replaces the first three steps with a `fetch` of a backup.

mod activation;
mod archive;
mod checks;
mod copy;
mod engine;
mod facts;
mod fetch;
mod guard;
mod location;
mod remote;
mod request;
mod server;
mod staging;
#[cfg(test)]
mod tests;
mod tree;
mod upload;
mod users;

pub(crate) use self::copy::DataCopy;
pub use self::fetch::{Destination, Fetch, FetchEvent};
pub use self::server::serve;
