//! Health checks: their definitions, and how results become a status. The agent runs them.

mod alias;
mod definition;
mod maintenance;
mod output;
mod threshold;
mod ttl;

pub use alias::alias_result;
pub use definition::{CheckDefinition, CheckKind, ProbeTls};
pub use maintenance::{
    MAINTENANCE_KIND, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, is_maintenance, maintenance_check,
    maintenance_id,
};
pub use output::{
    ACCEPT, Failure, OUTPUT_BYTES_MAX, Tail, USER_AGENT, cap_head, connected, dial_failure, exit_status,
    http_answer, http_failure, http_status, timed_out,
};
pub use threshold::Thresholds;
pub use ttl::Ttl;
