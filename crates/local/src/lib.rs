//! The agent's own services and health checks.
//!
//! [`local`] stores them on disk and syncs them to the catalog. [`checks`] has the health check runners, one file for
//! each kind. The two modules interact only through [`corediscover_agent_core::handle::ProbeBoard`].

pub mod checks;
pub mod local;
