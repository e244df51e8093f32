//! Health checks: their definitions, and how results become a status. The agent runs them.

mod alias;
mod definition;
mod maintenance;
mod output;
mod threshold;
mod ttl;

pub use self::alias::alias_result;
pub use self::definition::{CheckDefinition, CheckKind, ProbeTls};
pub use self::maintenance::{
    MAINTENANCE_KIND, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, is_maintenance, maintenance_check,
    maintenance_id,
};
pub use self::output::{
    ACCEPT, Failure, OUTPUT_BYTES_MAX, Tail, USER_AGENT, cap_head, connected, dial_failure, exit_status,
    http_answer, http_failure, http_status, timed_out,
};
pub use self::threshold::Thresholds;
pub use self::ttl::Ttl;
