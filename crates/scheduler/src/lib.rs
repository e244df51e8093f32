//! The scheduler, which keeps signed systemd units running on the machines of a cluster.
//!
//! | module | job |
//! |---|---|
//! | `model` | the pure decisions: the leader's `liveness` and `planner`, the steps of the `executor`, the `forecast` of a change, and the `alarms` |
//! | `executor` | runs as root on each machine, and applies those decisions with systemd; its `trust` decides which units the machine accepts |
//! | [`guard`] | checks and records the data of pinned units on their machine, and protects volumes from `docker system prune` |
//! | [`run_files`], [`main_process`] | the files through which a unit's own processes report to the executor, and signals to a container without Docker |
//! | [`local_image`] | finds the image of a replica that no registry has |
//! | [`operations`] | the operator's commands: deployments, rolling updates, rollbacks, drains, pins and moves |
//! | [`signing`], [`signature`] | sign units with SSH keys, and verify the signatures |
//! | [`fleetctl`] | the tables of the original fleetctl |
//! | [`unmanaged`] | the paths that the executor shares with `fleet` over SSH |
//!
//! # Starting a unit
//!
//! [`operations::deploy`] signs it → `ScheduleCommand::Change` → the leader's `planner::decide` → the response to the
//! machine's next `Order::Heartbeat` → `Trust::accept` → `Executor::step` → systemctl → the next heartbeat reports
//! its state.
//!
//! The executor sends a heartbeat every second, and at once when its report or the table changes.
//! Heartbeats reach the log only when a report changes or a lease begins. While the planner is behind, a heartbeat
//! renews the lease without a plan.
//!
//! # Design decisions
//!
//! - Exclusive units use the scheduler's own lease. A session would end as soon as its node leaves the catalog,
//!   before the unit has stopped.
//! - The executor kills exclusive units itself (`model/executor/fence.rs`), because services and drop-ins can override
//!   systemd's timeouts.
//! - The executor caches the state of idle units (`executor/observer.rs`), and pulls images and reads logs in the
//!   background (`executor/jobs.rs`). A log is part of a unit's `Detail`, so any route that returns details must call
//!   `remove_logs` for callers without `operator:write`.
//! - `snapshot restore -units` submits ordinary changes after a trial run of the planner (`model/restore.rs`). Restoring
//!   old placements could start a second copy of an exclusive unit.
//! - The digest of a unit's attachments is part of its text, so signatures, updates and rollbacks need no second mechanism.
//! - Machines do not probe registries. Only a real pull uses the engine's mirrors and proxies, and a probe would need
//!   the unit's login on every machine. The planner moves a new copy whose pull has failed instead.
//! - The guard runs in the unit and not in the executor, because systemd also starts units by itself.
//! - The records of the guard are on the machines and not in the log, so a snapshot restore cannot revive an old copy.
//! - A scheduled job is one unit in the table, and the executor derives its timer (`model/timers.rs`).
//! - The leader finds a move that spreads replicas by its recorded reason (`model/respread.rs`), so the table has no new field.
//! - `StartFirst=` uses a second machine, because systemd cannot run two versions of one unit.
//! - The operations reach the cluster through [`operations::transport::Transport`], so that this crate needs no SSH
//!   client. The crate `fleet` implements the trait over SSH.
//!
//! # Adding a check
//!
//! A problem of a scheduled unit belongs in `model::alarms`, which `doctor`, `status` and the web interface all show.

/// Whether a simulation has injected this fault, to check that it detects the fault. It is false in release builds.
macro_rules! injected {
    ($fault:ident) => {{
        #[cfg(any(test, feature = "testing"))]
        let is_injected = histories::mutants::is(histories::mutants::Mutant::$fault);
        #[cfg(not(any(test, feature = "testing")))]
        let is_injected = false;
        is_injected
    }};
}

mod executor;
pub mod fleetctl;
pub mod guard;
pub mod local_image;
pub mod main_process;
pub mod model;
pub mod operations;
pub mod run_files;
pub mod signature;
pub mod signing;
pub mod unmanaged;

pub use self::executor::{
    installed_assignment, installed_assignments, remove_markers, remove_units, run, stop_exclusive_units,
    units_with_local_data,
};
