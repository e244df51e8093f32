//! A simulated network, clock and processes, on which tests run whole agents through the simulations of the
//! [`histories`] crate.

mod log;
pub mod network;
pub mod platform;
pub mod running;
mod streams;
