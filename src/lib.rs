//! corediscover: a single binary that turns blank machines into a self-healing service-discovery cluster.
//!
//! The modules are in reading order, from the pure core outwards. Each imports only modules above it (checked by
//! `tests/it/architecture.rs`).

#[doc(inline)]
pub use corediscover_model as model;

pub mod client;
pub mod hint;
pub mod host;
pub mod tasks;

pub mod agent;
pub mod bootstrap;
pub mod fleet;
pub mod provision_server;
pub mod proxy;
pub mod registrator;
pub mod render;
pub mod resolved;

pub mod cli;

#[cfg(any(test, feature = "fuzz"))]
#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod simulation;

/// The program. It is here so that `make release` can build the library itself as the program: in one piece, and without the
/// code that unwinds, which a library for tests needs.
pub fn main() -> std::process::ExitCode {
    cli::main(std::env::args_os().collect())
}
