//! For tests: a simulated network, clock and processes, on which whole agents play the histories of the crate [`histories`].

mod log;
pub(crate) mod network;
pub(crate) mod platform;
pub(crate) mod running;
mod streams;
