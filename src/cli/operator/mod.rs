//! `corediscover operator`: manages the servers, with Consul's `raft` and `autopilot` commands and some of
//! our own.

mod auth_methods;
mod autopilot;
mod export;
mod federation;
mod import;
mod raft;
mod recover;
mod relay;
mod reset;
mod security;
mod servers;

use super::Output;

/// Arguments of `operator`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: OperatorCommand,
}

#[derive(clap::Subcommand)]
enum OperatorCommand {
    /// Show and change the servers in the Raft configuration.
    Raft(raft::Args),
    /// Show and change the autopilot settings, and show server health.
    Autopilot(autopilot::Args),
    /// Show and set the number of servers, and replace a server.
    Servers(servers::Args),
    /// Show or set the cluster's security mode.
    Security(security::Args),
    /// Show the other datacenters, or open or close the port for them.
    ///
    /// Exits with status 1 if a problem makes requests fail.
    Federation(federation::Args),
    /// Form a new cluster from one server after permanently losing quorum.
    Recover(recover::Args),
    /// Export all KV entries and services to a file.
    Export(export::Args),
    /// Import a file from `operator export`; existing keys are kept.
    Import(import::Args),
    /// Make a stopped agent start as a new machine; its old data is moved aside.
    Reset(reset::Args),
    #[command(flatten)]
    Relay(relay::Command),
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        OperatorCommand::Raft(args) => raft::run(args, output),
        OperatorCommand::Autopilot(args) => autopilot::run(args, output),
        OperatorCommand::Servers(args) => servers::run(args, output),
        OperatorCommand::Security(args) => security::run(args, output),
        OperatorCommand::Federation(args) => federation::run(&args, output),
        OperatorCommand::Recover(args) => recover::run(args, output),
        OperatorCommand::Export(args) => export::run(args, output),
        OperatorCommand::Import(args) => import::run(args, output),
        OperatorCommand::Reset(args) => reset::run(args, output),
        OperatorCommand::Relay(command) => relay::run(command),
    }
}
