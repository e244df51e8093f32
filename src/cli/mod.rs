//! The command-line interface, with one module per command. All output goes through `output.rs`.
//!
//! Exit codes: 0 success, 1 failure, 2 usage error. `as_consul.rs` defines the codes used when the binary is
//! invoked as `consul`. Consul's flags work with one dash or two (`arguments.rs`).

mod acl;
mod acme;
mod acme_flags;
mod address;
mod agent;
mod alerts;
mod app;
mod arguments;
mod as_consul;
mod bootstrap;
mod butane;
mod catalog;
mod cloud_config;
mod cloud_init;
mod cluster;
mod cmd_run;
mod completions;
mod compose;
mod config;
mod connection;
mod consul_flags;
mod crash;
mod debug;
mod diff;
mod doctor;
mod entrypoint;
mod event;
mod exec;
mod explain;
mod fleet;
mod force_leave;
mod frequent;
mod help;
mod hints;
mod ignition;
mod info;
mod join;
mod keygen;
mod keyring;
mod kv;
mod leave;
mod lint;
mod local_agent;
mod lock;
mod logging;
mod login;
mod maint;
mod man;
mod members;
mod migrate;
mod missing;
mod monitor;
mod network;
mod operator;
mod output;
mod pass_tokens;
mod proxy;
mod reboot;
#[cfg(test)]
mod reference;
mod registrator;
mod reload;
mod remote;
mod resolved;
mod rtt;
mod scheduler;
mod serve_provision;
mod services;
mod settings_file;
mod snapshot;
mod source;
mod sourced;
mod spec_args;
mod spec_key;
mod spec_network;
mod status;
mod sysext;
mod template;
mod tls;
mod tls_options;
mod token;
mod ui;
mod ui_token;
mod uninstall;
mod units;
mod up;
mod vagrant;
mod validate;
mod version;
mod wan_args;
mod wan_flags;
mod watch;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use corediscover_base::table;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS, EXIT_USAGE, Usage};
use corediscover_host::runtime::block_on;
use corediscover_host::{own_user, signals};

pub(crate) use output::Output;

/// Name of the binary.
const NAME: &str = "corediscover";

/// Service discovery for machines with systemd and Docker, compatible with Consul.
#[derive(Parser)]
#[command(name = NAME, disable_version_flag = true, arg_required_else_help = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Print user-data for CoreOS Container Linux.
    ///
    /// Example: `corediscover cloud-config > user-data`.
    CloudConfig(cloud_config::Args),
    /// Print user-data for Debian or Ubuntu.
    CloudInit(cloud_init::Args),
    /// Print an Ignition config for Flatcar or Fedora CoreOS.
    Ignition(ignition::Args),
    /// Print a Butane config to merge with your own.
    Butane(butane::Args),
    /// Write unit files for systemd or fleet into a directory.
    Units(units::Args),
    /// Print a Compose file for the agent and the registrator.
    Compose(compose::Args),
    /// Write a system extension for Flatcar, including this binary.
    Sysext(sysext::Args),
    /// Write a Vagrantfile for a cluster of local virtual machines.
    Vagrant(vagrant::Args),
    /// Serve the binary and user-data to booting machines over HTTP.
    ServeProvision(serve_provision::Args),
    /// Check user-data and unit files for mistakes.
    Lint(lint::Args),
    /// Compare the settings of two spec files.
    Diff(diff::Args),
    /// Print the `docker run` command for an agent container.
    ///
    /// Example: `$(docker run --rm corediscover cmd:run 10.0.0.1 -d)`.
    #[command(name = "cmd:run")]
    CmdRun(cmd_run::Args),
    /// Show which address this machine advertises, and why.
    Address(address::Args),
    /// Set up machines and manage their units.
    Fleet(Box<fleet::Args>),
    /// List, add and forget the clusters that this computer knows.
    Cluster(cluster::Args),
    /// Deploy a Compose file as an application.
    ///
    /// Exits with status 0 only if all services are healthy.
    Deploy(Box<app::deploy::Args>),
    /// Inspect and change deployed applications.
    App(Box<app::Args>),
    /// Find the other machines through etcd, then run the agent.
    Bootstrap(bootstrap::Args),
    /// Run the agent.
    Agent(Box<agent::Args>),
    /// Register Docker containers and systemd units as services.
    Registrator(registrator::Args),
    /// Render files from templates, like consul-template.
    Template(template::Args),
    /// Run HAProxy as a reverse proxy for all services.
    ///
    /// `http://SERVICE.DOMAIN/` reaches all healthy instances of a service.
    Proxy(Box<proxy::Args>),
    /// Configure systemd-resolved and Docker to query the agent.
    Resolved(resolved::Args),
    /// Reboot machines one at a time after updates.
    Reboot(reboot::Args),
    /// Run the units that the cluster assigns to this machine.
    Scheduler(scheduler::Args),
    /// Connect containers across machines, in isolated networks.
    Network(Box<network::Args>),
    /// Manage the proxies' automatic HTTPS certificates.
    Acme(Box<acme::Args>),
    /// Send lasting problems to a webhook, Slack or ntfy.
    Alerts(Box<alerts::Args>),
    /// Run a local cluster on this machine, for trying things out.
    Up(up::Args),
    /// List the members of the cluster.
    ///
    /// Exits with status 2 if no member matches the filters.
    Members(members::Args),
    /// Make the agent join a cluster.
    Join(join::Args),
    /// Make the agent leave the cluster gracefully and stop.
    Leave(leave::Args),
    /// Reload the agent's configuration files.
    Reload(reload::Args),
    /// Mark a failed member as having left.
    ForceLeave(force_leave::Args),
    /// Turn maintenance mode on or off for a service or node.
    Maint(maint::Args),
    /// Print debugging information about the agent.
    Info(info::Args),
    /// Stream the agent's log.
    Monitor(monitor::Args),
    /// Save the agent's state to an archive for a bug report.
    Debug(debug::Args),
    /// Estimate the round-trip time between two nodes.
    Rtt(rtt::Args),
    /// Read and write the KV store.
    Kv(kv::Args),
    /// Send a user event to all agents.
    Event(event::Args),
    /// Run a command on all machines that allow it.
    ///
    /// Exits with status 2 if the command fails on any machine.
    Exec(exec::Args),
    /// Run a command while holding a cluster-wide lock.
    ///
    /// Exits with status 1 if it does not get the lock.
    Lock(lock::Args),
    /// Exchange a JWT for an ACL token.
    Login(login::Args),
    /// Delete a token that `login` created.
    Logout(login::LogoutArgs),
    /// Run a command whenever a key, service or node changes.
    ///
    /// Exits with status 1 if the command fails.
    Watch(watch::Args),
    /// List datacenters, nodes and services.
    Catalog(catalog::Args),
    /// Manage ACL tokens, policies and roles.
    Acl(Box<acl::Args>),
    /// Open the web interface of a cluster, through SSH.
    Ui(ui::Args),
    /// Print a short-lived ACL token for the web UI.
    UiToken(ui_token::Args),
    /// Pass ACL tokens from the agent to the other units.
    PassTokens(pass_tokens::Args),
    /// Register and deregister services with the agent.
    Services(services::Args),
    /// Read and write Consul's configuration entries.
    Config(config::Args),
    /// Check the agent's configuration files.
    #[command(alias = "configtest")]
    Validate(validate::Args),
    /// Save and restore snapshots of the cluster state.
    Snapshot(snapshot::Args),
    /// Copy a running Consul cluster into this one.
    ///
    /// Example: `corediscover migrate --from http://10.0.0.1:8500 --dry-run`.
    ///
    /// Exits with status 1 if items differ and are not copied.
    Migrate(migrate::Args),
    /// Manage servers, Raft and autopilot, and recover a cluster.
    Operator(operator::Args),
    /// Check this machine for common problems and suggest fixes.
    ///
    /// Exits with status 1 if it finds an error.
    Doctor(Box<doctor::Args>),
    /// Show the state of the cluster.
    ///
    /// Exits with status 1 if there is no leader, or while a unit or its machine has an alarm.
    Status(status::Args),
    /// Explain why a DNS name does or does not resolve.
    ///
    /// Exits with status 1 if something is missing from DNS.
    Explain(explain::Args),
    /// Leave the cluster and remove corediscover from this machine.
    Uninstall(uninstall::Args),
    /// Print a shell completion script.
    Completions(completions::Args),
    /// Print the man page, or write all man pages into a directory.
    Man(man::Args),
    /// Generate a gossip encryption key.
    Keygen,
    /// Create a CA and certificates for agents and clients.
    Tls(tls::Args),
    /// List and rotate the cluster's encryption keys.
    Keyring(keyring::Args),
    /// Print the version.
    Version(version::Args),
}

/// Runs the command line `args`, whose first element is the binary's name.
pub(crate) fn main(args: Vec<OsString>) -> ExitCode {
    std::panic::set_hook(Box::new(crash::report));
    let args = entrypoint::in_image(args);
    let is_consul = arguments::is_consul(&args);
    let mut output = if is_consul { Output::of_consul() } else { Output::standard() };
    // Switch user first, while the process has only one thread.
    if let Err(error) = own_user::become_it() {
        return output.failure(&error, EXIT_FAILED);
    }
    let args = match arguments::normalise(args) {
        Ok(args) => args,
        Err(error) => {
            let code = output.usage_code();
            return output.failure(&error, code);
        }
    };
    if args.get(1).is_some_and(|command| command == "template") {
        output = Output::of_template();
    }
    let done = match parse(&args) {
        Ok(line) => run(line.command, &mut output),
        Err(error) => match missing::reason(&error, &args).or_else(|| remote::refusal(&error, &args)) {
            Some(reason) => Err(reason),
            None if is_consul => as_consul::report_usage(&error, &args, &mut output),
            None => return output.usage(&error),
        },
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let code = error.downcast_ref::<Usage>().map_or(EXIT_FAILED, |_| output.usage_code());
            output.failure(&error, code)
        }
    }
}

fn parse(args: &[String]) -> Result<CommandLine, clap::Error> {
    if let Some(command) = frequent::parse(args) {
        return Ok(CommandLine { command });
    }
    let mut root = help::grouped(CommandLine::command());
    let mut matches = root.try_get_matches_from_mut(args)?;
    hints::record(&matches);
    CommandLine::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut root))
}

fn run(command: Command, output: &mut Output) -> anyhow::Result<u8> {
    match command {
        Command::CloudConfig(args) => cloud_config::run(args, output),
        Command::CloudInit(args) => cloud_init::run(args, output),
        Command::Ignition(args) => ignition::run(args, output),
        Command::Butane(args) => butane::run(args, output),
        Command::Units(args) => units::run(args, output),
        Command::Compose(args) => compose::run(args, output),
        Command::Sysext(args) => sysext::run(args, output),
        Command::Vagrant(args) => vagrant::run(args, output),
        Command::ServeProvision(args) => serve_provision::run(args, output),
        Command::Lint(args) => lint::run(args, output),
        Command::Diff(args) => diff::run(args, output),
        Command::CmdRun(args) => cmd_run::run(args, output),
        Command::Address(args) => address::run(args, output),
        Command::Fleet(args) => fleet::run(*args, output),
        Command::Cluster(args) => cluster::run(args, output),
        Command::Deploy(args) => app::deploy::run(*args, output),
        Command::App(args) => app::run(*args, output),
        Command::Bootstrap(args) => bootstrap::run(args, output),
        Command::Agent(args) => agent::run(*args, output),
        Command::Registrator(args) => registrator::run(&args, output),
        Command::Template(args) => template::run(args, output),
        Command::Proxy(args) => proxy::run(*args),
        Command::Resolved(args) => resolved::run(args, output),
        Command::Reboot(args) => reboot::run(args, output),
        Command::Scheduler(args) => scheduler::run(args, output),
        Command::Acme(args) => acme::run(*args, output),
        Command::Alerts(args) => alerts::run(&args, output),
        Command::Network(args) => network::run(*args, output),
        Command::Up(args) => up::run(args, output),
        Command::Members(args) => members::run(args, output),
        Command::Join(args) => join::run(args, output),
        Command::Leave(args) => leave::run(args, output),
        Command::Reload(args) => reload::run(args, output),
        Command::ForceLeave(args) => force_leave::run(args, output),
        Command::Maint(args) => maint::run(args, output),
        Command::Info(args) => info::run(args, output),
        Command::Monitor(args) => monitor::run(args, output),
        Command::Debug(args) => debug::run(args, output),
        Command::Rtt(args) => rtt::run(args, output),
        Command::Kv(args) => kv::run(args, output),
        Command::Event(args) => event::run(args, output),
        Command::Exec(args) => exec::run(args, output),
        Command::Lock(args) => lock::run(args, output),
        Command::Login(args) => login::run(args, output),
        Command::Logout(args) => login::logout(&args),
        Command::Watch(args) => watch::run(args, output),
        Command::Catalog(args) => catalog::run(args, output),
        Command::Acl(args) => acl::run(*args, output),
        Command::Ui(args) => ui::run(&args, output),
        Command::UiToken(args) => ui_token::run(&args, output),
        Command::PassTokens(args) => pass_tokens::run(&args),
        Command::Services(args) => services::run(args, output),
        Command::Config(args) => config::run(args, output),
        Command::Validate(args) => validate::run(args, output),
        Command::Snapshot(args) => snapshot::run(args, output),
        Command::Migrate(args) => migrate::run(args, output),
        Command::Operator(args) => operator::run(args, output),
        Command::Doctor(args) => doctor::run(*args, output),
        Command::Status(args) => status::run(args, output),
        Command::Explain(args) => explain::run(&args, output),
        Command::Uninstall(args) => uninstall::run(args, output),
        Command::Completions(args) => completions::run(args, output),
        Command::Man(args) => man::run(args, output),
        Command::Keygen => keygen::run(output),
        Command::Tls(args) => tls::run(args, output),
        Command::Keyring(args) => keyring::run(args, output),
        Command::Version(args) => version::run(args, output),
    }
}

/// Returns a command's help, which Consul prints when required arguments are missing.
fn usage_of(name: &str) -> String {
    let mut program = CommandLine::command();
    program.build();
    let command = program.find_subcommand_mut(name);
    command.map_or_default(|command| command.render_help().to_string())
}

/// Formats an OS error as Go does: in lower case and without the error number.
fn as_in_go(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map_or_default(|first| first.to_lowercase().chain(letters).collect())
}
