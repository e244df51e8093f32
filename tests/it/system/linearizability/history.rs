//! Operations on keys and their results, as input for the checker.

use std::fmt;

/// A written value. Each write of a history has a unique value, which identifies it.
pub(super) type Value = u64;

/// The result of a read: a value and its `ModifyIndex`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) value: Value,
    pub(super) index: u64,
}

/// A request and its result, if known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// `PUT`.
    Put(Value),
    /// `PUT ?cas=`: writes if the key's index is `expected` (0 if the key must not exist). `done` is the
    /// response, if there was one.
    Cas { expected: u64, value: Value, done: Option<bool> },
    /// `DELETE`.
    Delete,
    /// `GET` in default or consistent mode. Only recorded if it got a response.
    Get(Option<Version>),
}

impl Action {
    /// The value that the action may write.
    pub(super) fn value(self) -> Option<Value> {
        match self {
            Self::Put(value) | Self::Cas { value, .. } => Some(value),
            Self::Delete | Self::Get(_) => None,
        }
    }
}

/// An operation on a key. Operations that certainly had no effect are not recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Operation {
    pub(super) client: usize,
    pub(super) action: Action,
    /// Nanoseconds since the start of the history.
    pub(super) invoked: u64,
    /// `None` if the result is unknown: the operation may take effect at any later time.
    pub(super) returned: Option<u64>,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let milliseconds =
            |time: u64| format!("{:.3} ms", std::time::Duration::from_nanos(time).as_secs_f64() * 1e3);
        let returned = self.returned.map_or_else(|| "never".to_owned(), milliseconds);
        write!(f, "client {} {:?}, {} to {returned}", self.client, self.action, milliseconds(self.invoked))
    }
}

/// A successful `GET ?stale`. One client's reads from one server process must be monotonic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StaleRead {
    pub(super) client: usize,
    pub(super) server: usize,
    /// The server's generation, a counter that changes whenever its process is killed or started.
    pub(super) life: u64,
    pub(super) found: Option<Version>,
    /// The header `X-Consul-Index`.
    pub(super) index: u64,
    /// Time of the response.
    pub(super) returned: u64,
}

/// All operations on one key.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    pub(super) operations: Vec<Operation>,
    pub(super) stale: Vec<StaleRead>,
}
