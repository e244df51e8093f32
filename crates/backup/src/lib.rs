//! Keeps scheduled snapshots on a server's disk, and uploads encrypted copies to S3-compatible storage.
//!
//! | module | job |
//! |---|---|
//! | [`model`] | file names, retention, the share of the disk, and the files with credentials and keys |
//! | [`encryption`] | the age format, with SSH or age keys |
//! | [`directory`] | writes, verifies and deletes a server's snapshots |
//! | [`bucket`] | uploads, lists and deletes objects |
//!
//! The agent's task `backups` decides when these run.
//!
//! # Design decisions
//!
//! - Retention counts snapshots and days, not their age. Neither an outage nor a wrong clock can therefore expire all of them.
//! - Each cluster id has its own prefix in the bucket. A cluster that was restored for a test inherits the upload's settings,
//!   and must not delete the snapshots of the original.
//! - The agent that receives new upload settings tests them before they replace existing ones. The API never returns the old
//!   secret key, so the operator's command could not put it back after a failure.
//! - `rusty-s3` only signs requests and parses responses, so the requests use our own resolver and TLS configuration.

pub mod bucket;
pub mod directory;
pub mod encryption;
pub mod model;
