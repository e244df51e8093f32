//! The output formats of the original fleetctl, on which scripts rely. This module does no I/O.

pub mod scheduled;
pub mod tables;
