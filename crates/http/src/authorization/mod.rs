//! Decides who may send a request, and records what security mode `on` would deny.

pub(crate) mod admission;
mod audit;
mod audited_rows;
pub(crate) mod browser;
pub(crate) mod catalog_writes;
pub(crate) mod local_caller;
mod new_member;
