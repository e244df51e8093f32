//! The scheduler's table [`Schedule`]: its rows, the validation of changes to it, and the views of it.
//!
//! Operators write signed units to the table. The code that assigns them to machines and runs them is in the crate
//! `corediscover-scheduler`.

#[cfg(test)]
mod alarm_tests;
pub mod alarms;
pub mod application;
pub mod attachments;
pub mod board;
pub mod change;
pub mod cron;
pub mod cutovers;
pub mod detail;
mod handover;
pub mod history;
pub mod images;
pub mod inventory;
pub mod jobs;
pub mod messages;
pub mod overview;
pub mod pins;
mod queries;
mod renewal;
pub mod requirements;
mod rivals;
pub mod rows;
pub mod services;
pub mod signer;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod transfers;
pub mod validation;

use std::time::Duration;

pub use self::queries::ImageCache;
pub(crate) use self::table::PROTOCOL;
pub use self::table::{Decision, EXTENDED_PROTOCOL, Schedule, ScheduleCommand, is_outage};

pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1024);
/// Shorter than half of [`LEASE`], so that one lost heartbeat stops no unit.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(4);
/// A machine receives no new units after this time without a heartbeat.
pub const SILENCE_MAX: Duration = Duration::from_secs(6);
/// The default time after a machine's last sign of life at which its units move.
pub const GRACE: Duration = Duration::from_secs(15);
/// The grace period of the machine that holds the reboot lock.
pub const REBOOT_GRACE: Duration = Duration::from_mins(5);

/// How long exclusive units may run after the executor sent a heartbeat that the leader accepted.
pub const LEASE: Duration = Duration::from_secs(10);
/// `WatchdogSec=` of the executor's unit.
pub const WATCHDOG: Duration = Duration::from_secs(10);
/// `TimeoutStopSec=` of exclusive units.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that an exclusive unit has for `ExecStop=` and SIGTERM together, before the executor kills it.
pub const KILL_AFTER: Duration = STOP_TIMEOUT.saturating_mul(2);
/// The time without a heartbeat after which a machine's exclusive units have stopped. At worst, the executor hangs
/// when the lease ends, and both `ExecStop=` and SIGTERM time out. Five seconds are added for clock drift.
pub const FENCE: Duration =
    Duration::from_secs(LEASE.as_secs() + WATCHDOG.as_secs() + KILL_AFTER.as_secs() + 5);

pub const UNIT_BYTES_MAX: usize = 32 << 10;
pub const UNITS_MAX: usize = 4096;
pub const UNITS_PER_MACHINE_MAX: usize = 256;

pub const STATE_PATH: &str = "/v1/scheduler/state";
pub const UNITS_PATH: &str = "/v1/scheduler/units";
pub const CHANGES_PATH: &str = "/v1/scheduler/changes";
pub const PREVIOUS_PATH: &str = "/v1/scheduler/previous";
pub const SALTS_PATH: &str = "/v1/scheduler/salts";
/// The routes for the executor on the agent's own machine.
pub const MACHINE_PATH: &str = "/v1/agent/scheduler";
pub const ATTACHMENTS_PATH: &str = "/v1/agent/scheduler/attachments";
pub const INDEX_PATH: &str = "/v1/agent/scheduler/index";
pub const IMAGES_PATH: &str = "/v1/agent/scheduler/images";

/// The keys that may sign the units of a machine.
pub const SIGNERS_FILE: &str = "/etc/corediscover/allowed_signers";
/// A machine's metadata, as `key=value` pairs.
pub const METADATA_FILE: &str = "/etc/corediscover/machine-metadata";
/// The executor's persistent state. The directory exists on every machine that uses the scheduler.
pub const STATE_DIRECTORY: &str = "/var/lib/corediscover-scheduler";
/// An environment file with the address at which the executor reaches its agent. A unit is the same on all machines, so it
/// cannot contain that address.
pub const AGENT_ADDRESS_FILE: &str = "/run/corediscover-agent-address.env";
