//! The parts of a unit's text that concern its attached files and registry logins.

pub mod declarations;
mod environment;
pub(crate) mod registry;
pub mod seal;
#[cfg(test)]
mod tests;
pub mod usage;
