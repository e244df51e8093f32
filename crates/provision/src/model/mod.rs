//! Generates everything that a new machine needs from a [`Spec`]: user-data, unit files and docker commands.
//!
//! The output is deterministic and the same for every machine; each machine detects its own name and address.
//! `cli` writes the files.

pub mod acme;
pub mod binary;
pub mod butane;
mod client_unit;
pub mod cloud_config;
pub mod cloud_init;
pub mod compose;
pub mod directives;
pub mod docker_run;
pub mod draft;
pub mod endpoint;
pub mod etcd;
pub mod explain;
pub mod format;
pub mod ignition;
pub mod in_force;
mod key_file;
pub mod lint;
pub mod network;
pub mod proxy;
pub mod reboot;
pub mod render;
pub mod resolved;
pub mod scheduler;
pub mod served;
pub mod shell;
pub mod spec;
mod spec_error;
pub mod spec_file;
pub mod sysext;
pub mod system;
pub mod template;
#[cfg(test)]
mod tests;
pub mod tokens;
pub mod units;
pub mod vagrant;
pub mod wan;
mod yaml;

pub use self::spec::{Spec, SpecError};
