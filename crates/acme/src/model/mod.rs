//! The decisions about orders and renewals. All times are in seconds since 1970.

mod limits;
mod renewal;
mod routes;
#[cfg(test)]
mod tests;

pub use self::limits::{Failure, begin, fail, may_order, probed};
pub use self::renewal::renewal_time;
pub use self::routes::set_routes;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
