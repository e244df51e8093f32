//! The decisions of the scheduler, without I/O.
//!
//! Operators write signed units to the catalog ([`corediscover_catalog::schedule`]). The leader tracks the machines'
//! heartbeats ([`liveness`]) and assigns units to them ([`planner`]). Each machine's [`executor`] receives its
//! assignments in the response to its heartbeat.

pub mod attach;
pub mod companions;
pub mod executor;
pub mod forecast;
pub mod guard;
pub mod inspection;
pub mod job_runs;
pub mod liveness;
mod mounts;
pub mod planner;
pub mod progress;
mod pull_failures;
pub mod relocation;
pub mod respread;
pub mod restore;
pub mod rollback;
pub mod run_status;
#[cfg(test)]
mod tests;
pub mod timers;
pub mod trial;
mod unhealthy;
mod unit_commands;
pub mod unit_data;
pub mod update_check;
pub mod volumes;
pub mod warnings;
mod writers;
