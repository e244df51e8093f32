//! Removes services from DNS while their containers are paused or being stopped.

use corediscover_base::container::facts::{Facts, Port, State};

use crate::metadata::{Metadata, is_no};
use crate::remark::Remark;

/// How a service is treated while its container is stopping and finishing its last requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drain {
    /// The service is deregistered immediately.
    Deregister,
    /// The service is in maintenance mode until the container exits.
    Maintenance,
}

impl Drain {
    /// Parses `deregister` or `maintenance`.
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
    /// Its container is being stopped.
    Stopping,
}

impl Hidden {
    /// The reason shown in the service's maintenance check.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Paused => "the container is paused",
            Self::Stopping => "the container is being stopped",
        }
    }

    /// The inverse of [`Hidden::reason`]. Returns `None` for any other reason, which means that an operator
    /// enabled maintenance mode and it must be left on.
    pub fn of_reason(text: &str) -> Option<Self> {
        [Self::Paused, Self::Stopping].into_iter().find(|hidden| hidden.reason() == text)
    }
}

/// Returns the drain mode from `SERVICE_DRAIN`, falling back to `-drain`.
pub(crate) fn wanted_drain(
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
/// Returns a remark if the service must be deregistered.
pub(crate) fn hidden(facts: &Facts, drain: Option<Drain>, port: Port) -> Result<Option<Hidden>, Remark> {
    match (facts.state, drain) {
        (State::Paused, _) => Ok(Some(Hidden::Paused)),
        (State::Stopping, Some(Drain::Maintenance)) => Ok(Some(Hidden::Stopping)),
        (State::Stopping, Some(Drain::Deregister)) => Err(Remark::Stopping(port)),
        _ => Ok(None),
    }
}
