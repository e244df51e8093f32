//! Alerts: the webhook's settings, the problems that have been reported, and the events that wait for delivery.
//!
//! The crate `corediscover-alerts` finds the problems and sends the messages. All times are in seconds since 1970.

mod problem;
mod report;
mod settings;
mod table;
#[cfg(test)]
mod tests;

pub use self::problem::{DiskUsage, Event, Kind, Problem, Transition};
pub use self::report::{DiskWatch, Report, SettingsView, TestStarted};
pub use self::settings::{Format, Settings, SettingsChange};
pub use self::table::{AlertCommand, Alerts, Failure, QUEUE_MAX, Test, TestState};

pub const PATH: &str = "/v1/operator/alerts";
