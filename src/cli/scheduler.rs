//! `corediscover scheduler`: the executor, and the requests that `fleet` sends through SSH.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde::{Deserialize, Serialize};

use super::arguments::path_or_nothing;
use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on, logging, settings_file, source};
use crate::client::{Client, Reply};
use crate::hint::{causes, fault};
use crate::host::files::read_text;
use crate::model::provision::in_force::VARIABLE;
use crate::model::scheduler::change::Change;
use crate::model::scheduler::signer::{Signer, SignerError};
use crate::model::scheduler::{CHANGES_PATH, STATE_PATH, UNITS_PATH, WATCHDOG};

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
        connection: ConnectionArgs,
        /// Public SSH key for a new `/etc/corediscover/allowed_signers`; may be repeated. An existing file is kept.
        #[arg(long, value_name = "FILE|KEY", value_parser = parse_signer)]
        first_signer: Vec<Signer>,
        /// This machine's settings file, which provides the agent's address.
        #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
        settings: Option<PathBuf>,
    },
    /// Send the request on standard input to the agent, and print the response.
    #[command(hide = true)]
    Request(ConnectionArgs),
    /// Stop the exclusive units. systemd runs this when the executor exits.
    #[command(hide = true)]
    StopExclusive,
}

/// A request to the scheduler's API. Its JSON form is exchanged with the binaries of other releases.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    State,
    Units(Vec<String>),
    Changes(Vec<Change>),
}

impl Request {
    /// Returns the body of the response.
    pub(super) fn send(&self, client: &Client) -> anyhow::Result<String> {
        let response = block_on(async {
            Ok(match self {
                Self::State => client.get(STATE_PATH, &[]).await,
                Self::Units(names) => {
                    client
                        .get(
                            UNITS_PATH,
                            &names.iter().map(|name| ("name", name.as_str())).collect::<Vec<_>>(),
                        )
                        .await
                }
                Self::Changes(changes) => client.put(CHANGES_PATH, &[], serde_json::to_vec(changes)?).await,
            })
        })?;
        Ok(explain(response.and_then(Reply::accepted), "the request to the scheduler failed")?.text())
    }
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
            logging::start("info")?;
            match block_on(crate::scheduler::run(&client, &first_signer))? {}
        }
        Command::StopExclusive => block_on(crate::scheduler::stop_exclusive_units()).map(|()| EXIT_SUCCESS),
        Command::Request(connection) => {
            let request: Request =
                serde_json::from_slice(&source::standard_input().map_err(anyhow::Error::msg)?)?;
            output.data(&request.send(&connection.local_client()?)?)?;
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
