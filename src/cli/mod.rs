//! The command line: one file per command. Only `output.rs` prints.
//!
//! Exit codes: 0 success, 1 failure, 2 usage error; [`as_consul`] has those of the program `consul`. Consul's flags work with one
//! dash or two ([`arguments`]).

mod acl;
mod address;
mod agent;
mod arguments;
mod as_consul;
mod bootstrap;
mod butane;
mod catalog;
mod cloud_config;
mod cloud_init;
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
mod event;
mod exec;
mod explain;
mod fleet;
mod force_leave;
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
mod maint;
mod man;
mod members;
mod missing;
mod monitor;
mod operator;
mod output;
mod proxy;
mod reboot;
mod registrator;
mod reload;
mod resolved;
mod rtt;
mod serve_provision;
mod services;
mod settings_file;
mod signals;
mod snapshot;
mod source;
mod spec_args;
mod status;
mod sysext;
mod table;
mod template;
mod tls;
mod tls_options;
mod token;
mod uninstall;
mod units;
mod up;
mod vagrant;
mod validate;
mod version;
mod watch;

use std::ffi::OsString;
use std::future::Future;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser, Subcommand};

use crate::host::own_user;
pub(crate) use output::Output;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) use template::fuzz_template_config;

/// The program's name.
const NAME: &str = "corediscover";
/// The command succeeded.
pub(crate) const EXIT_FINE: u8 = 0;
/// The command failed.
pub(crate) const EXIT_FAILED: u8 = 1;
/// The command line was invalid.
pub(crate) const EXIT_USAGE: u8 = 2;

/// One static binary that turns blank machines into one self-healing discovery cluster.
#[derive(Parser)]
#[command(name = NAME, disable_version_flag = true, arg_required_else_help = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Print user-data for blank machines with `CoreOS`: `corediscover cloud-config > user-data`.
    CloudConfig(cloud_config::Args),
    /// Print user-data for blank machines with Debian or Ubuntu.
    CloudInit(cloud_init::Args),
    /// Print user-data for blank machines with Flatcar or Fedora `CoreOS`.
    Ignition(ignition::Args),
    /// Print the same as a Butane file, to merge with your own.
    Butane(butane::Args),
    /// Write unit files for systemd, or global units for fleet, into a folder.
    Units(units::Args),
    /// Print a compose file that runs agent and registrator as containers.
    Compose(compose::Args),
    /// Write the folder tree of a system extension for Flatcar, with this binary in it.
    Sysext(sysext::Args),
    /// Write a Vagrantfile for a cluster of local virtual machines.
    Vagrant(vagrant::Args),
    /// Serve the binary and user-data to booting machines, over HTTP.
    ServeProvision(serve_provision::Args),
    /// Find lines in user-data and units that machines would read differently than intended.
    Lint(lint::Args),
    /// Show how the settings of two spec files differ.
    Diff(diff::Args),
    /// Print the docker command that starts an agent container: `$(… cmd:run 10.0.0.1 -d)`.
    #[command(name = "cmd:run")]
    CmdRun(cmd_run::Args),
    /// Show which address this machine advertises to the others, and why.
    Address(address::Args),
    /// Install the binary and units on machines over SSH, and show what runs there.
    Fleet(Box<fleet::Args>),
    /// Find the other machines through etcd, determine this machine's role, and run the agent in it.
    Bootstrap(bootstrap::Args),
    /// Run the discovery agent.
    Agent(Box<agent::Args>),
    /// Register Docker's containers as services, without any change to the containers.
    Registrator(registrator::Args),
    /// Write configuration files from templates, and keep them up to date with services and keys, as consul-template does.
    Template(template::Args),
    /// Run HAProxy so that `http://SERVICE.DOMAIN/` reaches all healthy instances of a service.
    Proxy(Box<proxy::Args>),
    /// Make this machine's resolver, and Docker's containers, resolve names of the domain through the agent.
    Resolved(resolved::Args),
    /// After updates, reboot one machine after the other, each when the cluster can spare it.
    Reboot(reboot::Args),
    /// Run a whole cluster on this machine, to try it out or for tests.
    Up(up::Args),
    /// List the members of the cluster.
    Members(members::Args),
    /// Make the agent join a cluster.
    Join(join::Args),
    /// Make the agent leave the cluster gracefully and stop.
    Leave(leave::Args),
    /// Make the agent read its configuration files again.
    Reload(reload::Args),
    /// Mark a failed member as having left.
    ForceLeave(force_leave::Args),
    /// Hide a service or the whole machine from others for a while.
    Maint(maint::Args),
    /// Print what the agent knows about itself.
    Info(info::Args),
    /// Print the agent's log as it is written.
    Monitor(monitor::Args),
    /// Collect what the agent tells about itself in an archive, for somebody who is to help.
    Debug(debug::Args),
    /// Estimate the round trip between two nodes.
    Rtt(rtt::Args),
    /// Read and write keys.
    Kv(kv::Args),
    /// Send a user event to all agents.
    Event(event::Args),
    /// Run a command on all machines that allow it.
    Exec(exec::Args),
    /// Run a command while holding a lock, so that it runs on one machine only.
    Lock(lock::Args),
    /// Run a command whenever a key, a service or something else changes.
    Watch(watch::Args),
    /// List datacenters, nodes and services.
    Catalog(catalog::Args),
    /// Manage ACLs: who may do what.
    Acl(Box<acl::Args>),
    /// Register and deregister services at the agent.
    Services(services::Args),
    /// Read and write Consul's central configuration entries.
    Config(config::Args),
    /// Check the agent's configuration files.
    #[command(alias = "configtest")]
    Validate(validate::Args),
    /// Save everything in the cluster to a file, and restore it.
    Snapshot(snapshot::Args),
    /// Show and change the servers: raft, autopilot, their number.
    Operator(operator::Args),
    /// Look for common problems on this machine and say how to fix them; exit code 1 if there is an error.
    Doctor(Box<doctor::Args>),
    /// Show the state of the cluster.
    Status(status::Args),
    /// Say why a name resolves, or does not: from the container to DNS, with the remedy for what is missing.
    Explain(explain::Args),
    /// Take this machine out of its cluster, and everything away that was installed on it.
    Uninstall(uninstall::Args),
    /// Print the script by which a shell completes commands and flags.
    Completions(completions::Args),
    /// Print the manual page, or write the pages of all commands into a folder.
    Man(man::Args),
    /// Print a new key in the form of Consul's `encrypt`.
    Keygen,
    /// Make certificates for agents and their clients.
    Tls(tls::Args),
    /// List and change the keys with which the members of the cluster encrypt.
    Keyring(keyring::Args),
    /// Print the version.
    Version(version::Args),
}

/// Runs the command line `args` (the program's name first).
pub fn main(args: Vec<OsString>) -> ExitCode {
    std::panic::set_hook(Box::new(crash::report));
    let is_consul = arguments::is_consul(&args);
    let mut output = if is_consul { Output::of_consul() } else { Output::standard() };
    // First of all, while there is only one thread.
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
    let done = match CommandLine::try_parse_from(&args) {
        Ok(line) => run(line.command, &mut output),
        Err(error) => match missing::reason(&error, &args) {
            Some(reason) => Err(reason),
            None if is_consul => as_consul::answer(&error, &args, &mut output),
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
        Command::Bootstrap(args) => bootstrap::run(args, output),
        Command::Agent(args) => agent::run(*args, output),
        Command::Registrator(args) => registrator::run(&args, output),
        Command::Template(args) => template::run(args, output),
        Command::Proxy(args) => proxy::run(*args),
        Command::Resolved(args) => resolved::run(args, output),
        Command::Reboot(args) => reboot::run(args, output),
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
        Command::Watch(args) => watch::run(args, output),
        Command::Catalog(args) => catalog::run(args, output),
        Command::Acl(args) => acl::run(*args, output),
        Command::Services(args) => services::run(args, output),
        Command::Config(args) => config::run(args, output),
        Command::Validate(args) => validate::run(args, output),
        Command::Snapshot(args) => snapshot::run(args, output),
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

/// The help of a command, with which Consul's commands answer incomplete ones.
fn usage_of(name: &str) -> String {
    let mut program = CommandLine::command();
    program.build();
    let command = program.find_subcommand_mut(name);
    command.map(|command| command.render_help().to_string()).unwrap_or_default()
}

/// The text of an error of the operating system as Go writes it: without its number and its capital letter.
fn as_in_go(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}

/// An error context that makes the command exit with code 2, for usage errors.
#[derive(Debug)]
pub(crate) struct Usage(pub(crate) &'static str);

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

/// Runs an async command to its end.
pub(crate) fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut result = None;
    run_to_its_end(Box::pin(async { result = Some(future.await) }))?;
    result.context("the command did not run")?
}

/// Has no type parameter, so that the runtime's code is compiled once and not for each command.
fn run_to_its_end(future: std::pin::Pin<Box<dyn Future<Output = ()> + '_>>) -> anyhow::Result<()> {
    let runtime = crate::host::runtime::build();
    runtime.context("cannot start the runtime's threads")?.block_on(future);
    Ok(())
}
