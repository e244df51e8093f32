//! The operator's side of the scheduler: deployments, rolling updates, drains and pins.
//!
//! The operations block, reach the cluster through a [`transport::Transport`], and report to a console. They take
//! full unit names such as `web.service`. A returned `u8` is the command's exit status.

pub mod attach;
mod batches;
pub mod cluster;
pub mod control;
pub mod deploy;
pub mod drain;
pub mod interruption;
pub mod pins;
mod preflight;
pub mod progress;
pub mod relocation;
pub mod removal;
pub mod report;
pub mod rollback;
mod rollout;
pub mod sealing;
pub mod signers;
pub mod transport;
pub mod unpin;
#[cfg(test)]
mod update_tests;
