//! corediscover: a single binary that turns blank machines into a self-healing service-discovery cluster.
//!
//! This crate contains the command line. Each feature is a separate crate under `crates/`, re-exported here.

pub mod cli;
#[cfg(any(test, feature = "fuzz"))]
#[doc(hidden)]
pub mod fuzz;

#[doc(inline)]
pub use {
    corediscover_agent as agent, corediscover_bootstrap as bootstrap, corediscover_client as client,
    corediscover_fleet as fleet, corediscover_host as host, corediscover_host::hint,
    corediscover_host::tasks, corediscover_migrate as migrate, corediscover_provision as provision_server,
    corediscover_proxy as proxy, corediscover_registrator as registrator, corediscover_resolver as resolved,
    corediscover_scheduler as scheduler, corediscover_template as render,
};

/// The pure logic of all crates: decisions and computations, without I/O.
pub mod model {
    #[doc(inline)]
    pub use {
        corediscover_fleet::doctor, corediscover_fleet::model as fleet, corediscover_model::*,
        corediscover_provision::model as provision, corediscover_proxy::model as proxy,
        corediscover_resolver::model as resolved, corediscover_template::model as template,
    };
}

/// Runs the program with the arguments of this process.
pub fn main() -> std::process::ExitCode {
    cli::main(std::env::args_os().collect())
}
