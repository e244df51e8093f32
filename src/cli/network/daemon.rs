//! `corediscover network run`: the command of corediscover-network.service.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use corediscover_catalog::network::RequestedSettings;
use corediscover_client::Client;
use corediscover_host::hint::{causes, fault};
use corediscover_network::Options;
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_provision::model::network::{MTU_MAX, MTU_MIN};

use super::local::MachineArgs;
use crate::cli::arguments::path_or_nothing;
use crate::cli::connection::LocalConnectionArgs;
use crate::cli::{block_on, logging, settings_file};

const VARIABLE_PREFIX: &str = "COREDISCOVER_NETWORK_";
const SETTINGS: [&str; 5] = ["RANGE", "BLOCK_PREFIX", "MAX_MACHINES", "PORT", "MTU"];

// The settings are strings, because clap would exit on an invalid one before the stored network is restored.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Addresses of all networks. The default is the cluster's range, or else 10.188.0.0/14.
    #[arg(long, value_name = "CIDR", env = "COREDISCOVER_NETWORK_RANGE")]
    range: Option<String>,
    /// Prefix length of a machine's block in each network. The default is the cluster's, or else 26.
    #[arg(long, value_name = "LENGTH", env = "COREDISCOVER_NETWORK_BLOCK_PREFIX")]
    block_prefix: Option<String>,
    /// Number of machines that each network has room for. The default is the cluster's, or else 128.
    #[arg(long, value_name = "COUNT", env = "COREDISCOVER_NETWORK_MAX_MACHINES")]
    max_machines: Option<String>,
    /// WireGuard's UDP port. The default is the cluster's, or else 8303.
    #[arg(long, env = "COREDISCOVER_NETWORK_PORT")]
    port: Option<String>,
    /// MTU of the WireGuard device. The default is 80 bytes less than that of the underlying interface.
    #[arg(long, value_name = "BYTES", env = "COREDISCOVER_NETWORK_MTU")]
    mtu: Option<String>,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    connection: LocalConnectionArgs,
    /// This machine's settings file, which provides the agent's address.
    #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    logging::start("info")?;
    warn_of_unknown_variables();
    let machine = args.machine.clone().into();
    match prepare(args) {
        Ok((client, options)) => block_on(corediscover_network::run(&client, &machine, options)),
        // A mistake in the settings often shows only at the next boot, and must not cut off the containers then.
        Err(error) => {
            if let Err(error) = block_on(corediscover_network::restore(&machine)) {
                tracing::warn!("cannot restore the stored network: {}", causes(&error));
            }
            Err(error)
        }
    }
}

fn prepare(args: Args) -> anyhow::Result<(Client, Options)> {
    let settings = RequestedSettings {
        range: parse("RANGE", args.range)?,
        block_prefix: parse("BLOCK_PREFIX", args.block_prefix)?,
        max_machines: parse("MAX_MACHINES", args.max_machines)?,
        port: parse("PORT", args.port)?,
    };
    let mtu = parse("MTU", args.mtu)?;
    if let Some(mtu) = mtu.filter(|mtu| !(MTU_MIN..=MTU_MAX).contains(mtu)) {
        return Err(invalid("MTU", mtu, format!("it must be from {MTU_MIN} to {MTU_MAX}")));
    }
    let mut connection = args.connection;
    connection.http_addr = settings_file::at_agent(connection.http_addr, args.settings.as_deref())?;
    Ok((connection.local_client()?, Options { settings, mtu }))
}

/// An empty value selects the default, so that the environment file can clear a setting of the unit.
fn parse<T: FromStr<Err: Display>>(setting: &str, value: Option<String>) -> anyhow::Result<Option<T>> {
    let value = value.filter(|value| !value.is_empty());
    value.map(|value| value.parse().map_err(|error| invalid(setting, &value, error))).transpose()
}

fn invalid(setting: &str, value: impl Display, reason: impl Display) -> anyhow::Error {
    let flag = setting.to_lowercase().replace('_', "-");
    fault(
        format!("invalid value `{value}` for {VARIABLE_PREFIX}{setting} or --{flag}: {reason}"),
        "the unit reads its variables from /etc/corediscover/network.env, where a comment needs a line of its own",
    )
}

fn warn_of_unknown_variables() {
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.strip_prefix(VARIABLE_PREFIX).is_some_and(|setting| !SETTINGS.contains(&setting)) {
            tracing::warn!(
                "ignoring the unknown variable {name}; the known ones end with {}",
                SETTINGS.join(", ")
            );
        }
    }
}
