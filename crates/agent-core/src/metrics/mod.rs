//! The definitions of all metrics. Counters and timers are updated lock-free where events occur.
//!
//! [`crate::telemetry`] reports them, and exports them to other crates.

pub(crate) mod computed;
pub(crate) mod counted;
pub(crate) mod timer;
