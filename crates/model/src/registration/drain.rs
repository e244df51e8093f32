//! Services that DNS no longer returns although their containers still run: those of paused containers, and those of containers
//! that are being stopped.

use super::facts::{Facts, Port, State};
use super::metadata::{Metadata, is_no};
use super::remark::Remark;

/// What happens to a service when its container is told to stop, while it finishes its last requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drain {
    /// It is deregistered at once.
    Deregister,
    /// It is in maintenance until the container has ended.
    Maintenance,
}

impl Drain {
    /// Reads `deregister` or `maintenance`.
    pub fn read(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "deregister" => Some(Self::Deregister),
            "maintenance" => Some(Self::Maintenance),
            _ => None,
        }
    }
}

/// Why a registered service is in maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hidden {
    /// Its container is paused.
    Paused,
    /// Its container was told to stop.
    Stopping,
}

impl Hidden {
    /// The reason shown at the service's check.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Paused => "the container is paused",
            Self::Stopping => "the container is being stopped",
        }
    }

    /// The one with this reason. An operator's maintenance has another, and must not be ended.
    pub fn of_reason(text: &str) -> Option<Self> {
        [Self::Paused, Self::Stopping].into_iter().find(|hidden| hidden.reason() == text)
    }
}

/// What `SERVICE_DRAIN` says, or else `-drain`.
pub(super) fn wanted_drain(
    metadata: &Metadata,
    default: Option<Drain>,
    remarks: &mut Vec<Remark>,
) -> Option<Drain> {
    let Some(value) = metadata.get("drain") else { return default };
    let read = Drain::read(value);
    if read.is_none() && !is_no(value) {
        let expected = "`deregister`, `maintenance` or `false`";
        remarks.push(Remark::Setting { key: "drain", value: value.to_owned(), expected });
        return default;
    }
    read
}

/// Whether and why the service on `port` is hidden.
///
/// # Errors
/// If it must not be registered any more.
pub(super) fn hidden(facts: &Facts, drain: Option<Drain>, port: Port) -> Result<Option<Hidden>, Remark> {
    match (facts.state, drain) {
        (State::Paused, _) => Ok(Some(Hidden::Paused)),
        (State::Stopping, Some(Drain::Maintenance)) => Ok(Some(Hidden::Stopping)),
        (State::Stopping, Some(Drain::Deregister)) => Err(Remark::Stopping(port)),
        _ => Ok(None),
    }
}
