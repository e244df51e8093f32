//! `corediscover scheduler`: the executor, and the requests that `fleet` sends through SSH.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use corediscover_catalog::schedule::signer::{Signer, SignerError};
use corediscover_catalog::schedule::{AGENT_ADDRESS_FILE, WATCHDOG};
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::files::{MODE_PUBLIC, read_text, write_atomic};
use corediscover_host::hint::{causes, fault};
use corediscover_host::runtime::block_on_this_thread;
use corediscover_host::signals;
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_scheduler::model::guard::GuardedStores;
use corediscover_scheduler::operations::transport::{AgentTransport, Request, Transport as _};
use corediscover_scheduler::{guard, installed_assignment};

use super::arguments::path_or_nothing;
use super::connection::{LocalConnectionArgs, explain};
use super::{Output, block_on, logging, settings_file, source};

/// Arguments of `scheduler`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install, start and stop this machine's units. Runs as corediscover-scheduler.service.
    Run {
        #[command(flatten)]
        connection: LocalConnectionArgs,
        /// Public SSH key for a new `/etc/corediscover/allowed_signers`; may be repeated. An existing file is kept.
        #[arg(long, value_name = "FILE|KEY", value_parser = parse_signer)]
        first_signer: Vec<Signer>,
        /// This machine's settings file, which provides the agent's address.
        #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
        settings: Option<PathBuf>,
    },
    /// Send the request on standard input to the agent, and print the response.
    #[command(hide = true)]
    Request(LocalConnectionArgs),
    /// Stop the exclusive units. systemd runs this when the executor exits.
    #[command(hide = true)]
    StopExclusive,
    /// Execute the step of `fleet move` that standard input requests.
    #[command(hide = true)]
    Data,
    /// Fail if a unit must not start on this machine's data. systemd runs this before the unit's main command.
    #[command(hide = true)]
    CheckData {
        /// The unit's name.
        unit: String,
    },
    /// Execute the request about recorded data that is on standard input.
    #[command(hide = true)]
    Guard,
    /// Do nothing until killed. This is the process of the container that protects volumes.
    #[command(hide = true)]
    HoldVolumes,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        Command::Run { mut connection, first_signer, settings } => {
            if sd_notify::watchdog_enabled().is_none_or(|timeout| timeout > WATCHDOG) {
                return Err(fault(
                    format!(
                        "the executor must run as a unit with WatchdogSec={}, or exclusive units could run twice",
                        WATCHDOG.as_secs()
                    ),
                    "install corediscover-scheduler.service with `corediscover fleet up --scheduler`",
                ));
            }
            connection.http_addr = settings_file::at_agent(connection.http_addr, settings.as_deref())?;
            let client = connection.local_client()?;
            let variable = format!("CONSUL_HTTP_ADDR={}\n", connection.http_addr);
            write_atomic(Path::new(AGENT_ADDRESS_FILE), variable.as_bytes(), MODE_PUBLIC)?;
            logging::start("info")?;
            match block_on(corediscover_scheduler::run(&client, &first_signer))? {}
        }
        Command::StopExclusive => {
            block_on(corediscover_scheduler::stop_exclusive_units()).map(|()| EXIT_SUCCESS)
        }
        Command::Data => corediscover_fleet::data::serve().map(|()| EXIT_SUCCESS),
        Command::CheckData { unit } => {
            let file = installed_assignment(&unit)?.unit;
            guard::require(&unit, &GuardedStores::of(&unit, &file.text)).map(|()| EXIT_SUCCESS)
        }
        Command::Guard => {
            let request = serde_json::from_slice(&source::standard_input().map_err(anyhow::Error::msg)?)?;
            output.data(&serde_json::to_string(&guard::serve(&request)?)?).map(|()| EXIT_SUCCESS)
        }
        // The first process of a container ignores a SIGTERM that it does not handle. With Docker's `live-restore`, systemd
        // sends that signal at shutdown, and would wait for 90 seconds.
        Command::HoldVolumes => block_on_this_thread(async {
            signals::stop_request(|| ())?.await;
            Ok(EXIT_SUCCESS)
        }),
        Command::Request(connection) => {
            let request: Request =
                serde_json::from_slice(&source::standard_input().map_err(anyhow::Error::msg)?)?;
            let agent = AgentTransport { client: connection.local_client()?, explain };
            output.data(&agent.send(&request)?)?;
            Ok(EXIT_SUCCESS)
        }
    }
}

/// Parses a public key, or reads it from a file.
pub(super) fn parse_signer(text: &str) -> Result<Signer, String> {
    let is_file = Path::new(text).exists() || !text.contains(' ');
    let line =
        if is_file { read_text(Path::new(text)).map_err(|error| causes(&error))? } else { text.to_owned() };
    line.parse().map_err(|error: SignerError| error.to_string())
}
