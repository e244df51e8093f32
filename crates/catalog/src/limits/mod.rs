//! Limits on the memory and CPU time that one request to the catalog can cost. `docs/limits.md` lists those that users can reach.
//!
//! The limits are checked before a command is proposed or a response is encoded. Data that is already stored
//! may exceed them.

mod quota;
mod registration;
mod response;
mod scheduler;

pub use self::quota::Addition;
pub use self::registration::{
    CHECKS_MAX, check_definition, check_operation, check_registration, check_session, service_definition,
};
pub use self::response::Repeats;
pub use self::scheduler::{bound_report, prepare_changes};

/// A request exceeds a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The request has too many items, or one that is too long.
    #[error("{what} is {found}, and the limit is {limit}: {fix}")]
    Request {
        /// The quantity that is limited.
        what: &'static str,
        /// Its value in the request.
        found: usize,
        /// Its largest allowed value.
        limit: usize,
        /// A hint on how to stay within the limit.
        fix: &'static str,
    },
    /// The response would repeat too much data.
    #[error(
        "The response would exceed the limit of {} MiB of repeated data (each check repeats its service's \
         tags, and each instance repeats its node). The largest share comes from {largest}. Give it fewer \
         tags, checks or instances, or request fewer rows",
        response::REPEATED_COST_MAX >> 20
    )]
    Response {
        /// The service or node with the most repeated data.
        largest: String,
    },
}
