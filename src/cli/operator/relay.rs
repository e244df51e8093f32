//! The hidden subcommands that the workstation starts over SSH, in order to reach a machine's agent or containers.

use std::io;

use corediscover_apps::container::relay_port;
use corediscover_base::secret::Secret;
use corediscover_host::runtime::block_on_this_thread;
use corediscover_ssh::runner;
use corediscover_tunnel::relay::{AgentClients, serve_agent};

use crate::cli::EXIT_SUCCESS;
use crate::cli::connection::LocalConnectionArgs;

#[derive(clap::Subcommand)]
pub(super) enum Command {
    /// Forward the requests on standard input to the agent.
    #[command(hide = true)]
    RelayAgent(Box<LocalConnectionArgs>),
    /// Forward the connections on standard input to a port of a container.
    #[command(hide = true)]
    RelayPort {
        /// The container's name.
        container: String,
        /// The TCP port in the container.
        port: u16,
    },
    /// Run the programs that standard input requests, and print their results.
    #[command(hide = true)]
    RunPrograms,
}

pub(super) fn run(command: Command) -> anyhow::Result<u8> {
    match command {
        Command::RelayAgent(connection) => {
            let (as_root, anonymous) = (connection.client()?, connection.client_with(Secret::default())?);
            block_on_this_thread(serve_agent(AgentClients { as_root, anonymous }))?;
        }
        Command::RelayPort { container, port } => block_on_this_thread(relay_port(&container, port))?,
        Command::RunPrograms => runner::serve(io::stdin().lock(), io::stdout().lock())?,
    }
    Ok(EXIT_SUCCESS)
}
