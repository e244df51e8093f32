//! The decisions of a migration, without I/O.

mod inventory;
mod mirror;
mod plan;
#[cfg(test)]
mod tests;

pub use self::inventory::Kind;
pub use self::mirror::{HOLD_MAX, Listing, Mirror, Side};
pub use self::plan::{Baseline, Counts, Options, Plan, Problem, Step};
