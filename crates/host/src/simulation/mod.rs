//! For tests: a simulated network, clock and processes, on which whole agents play the histories of the crate [`histories`].

mod log;
pub mod network;
pub mod platform;
pub mod running;
mod streams;
