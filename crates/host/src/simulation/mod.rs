//! A simulated network, clock and processes. Tests use them with the [`histories`] crate to run whole agents
//! in randomised simulations.

mod log;
pub mod network;
pub mod platform;
pub mod running;
mod streams;
