//! The hidden subcommands of `app`, which run on the machines.

use corediscover_apps::{container, relay};
use corediscover_host::runtime::block_on_this_thread;

use crate::cli::connection::{LocalConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on, logging, source};

#[derive(clap::Subcommand)]
pub(super) enum Command {
    /// Create the container of a unit.
    #[command(hide = true)]
    CreateContainer {
        /// Apply the settings of `app run` on standard input.
        #[arg(long)]
        one_off: bool,
        /// The unit's name.
        unit: String,
    },
    /// Start the container of a unit, and follow it until it exits.
    #[command(hide = true)]
    RunContainer {
        /// The unit's name.
        unit: String,
    },
    /// Stop the container of a unit.
    #[command(hide = true)]
    StopContainer {
        /// The unit's name.
        unit: String,
    },
    /// Execute the request about this machine's containers that is on standard input.
    #[command(hide = true)]
    Containers,
    /// Execute the call of a deployment that is on standard input.
    #[command(hide = true)]
    Call,
    /// Stop and remove the container of a unit.
    #[command(hide = true)]
    RemoveContainer {
        /// The unit's name.
        unit: String,
    },
    /// Take and hold the backups of volumes. Runs as app-backups.service.
    #[command(hide = true)]
    ServeBackups(Box<LocalConnectionArgs>),
    /// Send the request on standard input to the agent, and print the response.
    #[command(hide = true)]
    Request(Box<LocalConnectionArgs>),
}

fn read_input<T: serde::de::DeserializeOwned>() -> anyhow::Result<T> {
    Ok(serde_json::from_slice(&source::standard_input().map_err(anyhow::Error::msg)?)?)
}

pub(super) fn run(command: Command, output: &mut Output) -> anyhow::Result<u8> {
    match command {
        Command::CreateContainer { one_off, unit } => {
            block_on(container::create(&unit, one_off.then(read_input).transpose()?))?;
        }
        Command::RunContainer { unit } => return block_on_this_thread(container::run(&unit, output)),
        Command::StopContainer { unit } => block_on(container::stop(&unit))?,
        Command::Containers => {
            output.data(&serde_json::to_string(&block_on(container::serve(read_input()?))?)?)?;
        }
        Command::Call => {
            output.data(&serde_json::to_string(&block_on(container::call(std::io::stdin()))?)?)?;
        }
        Command::RemoveContainer { unit } => block_on(container::remove(&unit))?,
        Command::ServeBackups(connection) => {
            let client = connection.local_client()?;
            logging::start("info")?;
            corediscover_volumes::run(client)?;
        }
        Command::Request(connection) => {
            let (request, client) = (read_input()?, connection.local_client()?);
            let response = block_on(async {
                explain(relay::forward(&client, request).await, "the request to the agent failed")
            })?;
            output.data(&serde_json::to_string(&response)?)?;
        }
    }
    Ok(EXIT_SUCCESS)
}
