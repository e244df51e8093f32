//! corediscover: a single binary that turns blank machines into a self-healing service-discovery cluster.
//!
//! This crate contains the command line, which parses flags, calls one of the crates under `crates/`, and prints the
//! result. Other Rust programs can use [`client`] to reach an agent.

mod cli;
#[cfg(any(test, feature = "fuzz"))]
#[doc(hidden)]
pub mod fuzz;

#[doc(inline)]
pub use corediscover_client as client;

/// Runs the program with the arguments of this process.
pub fn main() -> std::process::ExitCode {
    cli::main(std::env::args_os().collect())
}
