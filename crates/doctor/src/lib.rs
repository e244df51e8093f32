//! Checks a machine for common problems, and summarises the state of its cluster.
//!
//! This is the logic of `corediscover doctor` and `corediscover status`. `doctor` changes nothing, and works without
//! an agent, Docker, etcd or systemd. Checks that could not run are reported as skipped. Every call that could hang
//! has a timeout.
//!
//! | module | job |
//! |---|---|
//! | [`installation`] | finds the paths, addresses and ports to check, from the flags and the installed units |
//! | [`access`] | declares the connections to the agent and to etcd, which the caller provides |
//! | `collect` | collects the facts, concurrently where possible |
//! | `checks` | passes the facts to each check |
//! | [`model`] | has the checks, one in each file; a check is a pure function from facts to findings |
//! | [`status`] | reads and formats one agent's view of the cluster, which is also an input of the checks |
//!
//! # Adding a check
//!
//! Add a file to `model/`, collect its inputs in `collect/mod.rs`, and run it from `checks.rs`. Reading a
//! [`Fact`](model::coverage::Fact) that is missing marks the check as skipped. Write the fix for root on Debian;
//! [`model::environment`] adapts it. A problem of a scheduled unit belongs in the scheduler's `alarms.rs` instead,
//! because `status` and the web interface show those alarms too.

pub mod access;
mod checks;
mod collect;
mod gaps;
pub mod installation;
pub mod model;
pub mod proxy;
pub mod status;

use self::access::AgentAccess;
use self::collect::{Observations, environment};
pub use self::gaps::reason_of;
use self::installation::Installation;
use self::model::diagnosis::Diagnosis;

/// Runs all checks on this machine, and adapts the fixes to the commands that the user can run here.
pub async fn diagnose(installation: &Installation, access: &dyn AgentAccess) -> Diagnosis {
    let facts = Box::pin(Observations::collect(installation, access)).await;
    let mut diagnosis = checks::run(installation, &facts);
    diagnosis.adapt(&environment::detect(installation, access, facts.agent_responds()));
    diagnosis
}
