//! Counters and timers, which are updated lock-free where events occur.
//!
//! [`crate::telemetry`] reports them, and exports them to other crates.

pub(crate) mod counted;
pub(crate) mod timer;
