//! The subcommands of `corediscover fleet`.
//!
//! Each takes the shared [`machines::MachineOptions`] and its own options, reports to a console while it works, and
//! returns the exit status. The logic for a cluster with the scheduler is in [`corediscover_scheduler::operations`].

mod acme;
pub mod apply;
mod available;
mod backend;
pub mod backup;
mod binaries;
pub mod candidates;
pub mod cluster;
mod connected;
pub mod doctor;
pub mod down;
pub mod exec;
pub mod expected;
mod exposure;
mod formed;
pub mod journal;
pub mod list;
mod locate;
pub mod machines;
mod overview;
pub mod push;
pub mod read;
mod relay;
pub mod remembered;
pub mod rollback;
pub mod scheduled;
pub mod secure;
pub mod selection;
pub mod session;
pub mod ssh;
pub mod ui_token;
pub mod units;
pub mod up;
mod vagrant;
