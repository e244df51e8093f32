//! `corediscover app`: inspects and changes the applications that `deploy` has started.

mod backups;
mod containers;
pub(super) mod deploy;
mod forward;
mod hints;
mod machine;
pub(super) mod options;

use std::io::IsTerminal as _;

use corediscover_apps::model::container::OneOff;
use corediscover_apps::model::translate::check_application;
use corediscover_apps::operations::control::Control;
use corediscover_apps::operations::{Access, Reporter, enter, inspect, removal};
use corediscover_apps::workstation::{Compose, ProjectOptions};
use corediscover_base::unit_file::words;
use corediscover_fleet::commands::journal;
use corediscover_fleet::commands::scheduled::MoveRequest;
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, fault};
use corediscover_scheduler::model::relocation::NamedData;

use self::containers::{CopyArgs, StatsArgs};
use self::options::{ClusterArgs, ProjectArgs, WaitArgs};
use super::Output;

/// Arguments of `app`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the cluster's applications.
    #[command(alias = "ls")]
    List(JsonArgs),
    #[command(flatten)]
    Application(ApplicationCommand),
    #[command(flatten)]
    Machine(machine::Command),
}

#[derive(clap::Subcommand)]
enum ApplicationCommand {
    /// List the replicas, with their machines and health.
    Ps {
        /// Services to show [default: all].
        services: Vec<String>,
        #[command(flatten)]
        format: JsonArgs,
    },
    /// Print the logs of all replicas, merged by time.
    Logs {
        /// Services to show [default: all].
        services: Vec<String>,
        /// Keep printing new lines.
        #[arg(long, short)]
        follow: bool,
        /// Number of lines to print for all replicas together, or `all`.
        #[arg(long, short = 'n', value_name = "LINES", default_value = "all", value_parser = parse_tail)]
        tail: u32,
        /// Begin at this time, such as `10m` or `2026-03-05 14:30`.
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
        /// Compose's flag. The lines always have timestamps.
        #[arg(long, short, hide = true)]
        timestamps: bool,
    },
    /// Run a command in a replica's container.
    #[command(mut_arg("command", |command| command.num_args(2..)))]
    Exec {
        /// Number of the replica [default: a healthy one].
        #[arg(long, value_name = "NUMBER")]
        index: Option<u32>,
        #[command(flatten)]
        process: ProcessArgs,
    },
    /// Run a command in a new container of a service, and remove it afterwards.
    Run {
        /// Program to use instead of the image's entrypoint.
        #[arg(long, value_name = "COMMAND")]
        entrypoint: Option<String>,
        /// Compose's flags, which describe what always happens.
        #[arg(long, alias = "no-deps", hide = true, overrides_with = "rm")]
        rm: bool,
        #[command(flatten)]
        process: ProcessArgs,
    },
    /// Make a port of a service available on this computer, through SSH.
    ///
    /// Example: `corediscover app forward db 5432`.
    Forward(forward::Args),
    /// Copy files between a service's containers and this computer.
    Cp(CopyArgs),
    /// Show the CPU, memory, network and disk usage of each replica.
    Stats(StatsArgs),
    /// Stop services until `app start` or the next deployment. Their containers and data stay.
    Stop {
        /// Services to stop [default: all].
        services: Vec<String>,
        /// Kill a container after this many seconds, which must not exceed its `stop_grace_period`.
        #[arg(long, short = 't', value_name = "SECONDS")]
        time: Option<u32>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Start stopped services and their dependencies, and wait until they are healthy. No job runs.
    Start {
        /// Services to start [default: all].
        services: Vec<String>,
        /// Compose's flag, which describes what always happens.
        #[arg(long = "wait", hide = true)]
        waits: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the number of replicas, until the next deployment.
    Scale {
        /// A service and its number of replicas, such as `web=3`.
        #[arg(required = true, value_name = "SERVICE=REPLICAS", value_parser = parse_count)]
        counts: Vec<(String, u32)>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Restart the replicas of each service, one at a time.
    Restart {
        /// Services to restart [default: all].
        services: Vec<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Move a pinned service and its data to another machine.
    Move {
        /// The service. Those that share its data or stay together with it move with it.
        service: String,
        /// The new machine.
        #[arg(required_unless_present = "cancel")]
        host: Option<String>,
        /// Number of the replica.
        #[arg(long, value_name = "NUMBER", default_value_t = 1)]
        index: u32,
        /// Only change the pin. The service starts with whatever data the new machine has.
        #[arg(long)]
        without_data: bool,
        /// End an unfinished move, so that the service runs on its old machine again.
        #[arg(long, conflicts_with_all = ["host", "without_data"])]
        cancel: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Back up the data of services now, and wait until all copies are stored.
    Backup(backups::TakeArgs),
    /// List the backups of the services' data.
    Backups(backups::ListArgs),
    /// Replace a service's data with a backup, also after the loss of its machine.
    ///
    /// The service keeps running until the backup has been fetched and verified. Its present data is set aside.
    Restore(backups::RestoreArgs),
    /// List the recent revisions.
    History(JsonArgs),
    /// Return to an earlier revision. Data stays as it is, and no job runs.
    Rollback {
        /// Number of the revision [default: the last successful one before the latest].
        revision: Option<u64>,
        /// Do not ask before a service with data changes, or before variables or files return to their old values.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop and remove an application. Its data stays.
    #[command(alias = "down")]
    Rm {
        /// Name of the application [default: the current project].
        #[arg(conflicts_with = "project_name")]
        application: Option<String>,
        /// Also delete its volumes, and the data of its relative bind mounts.
        #[arg(long, short)]
        volumes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(clap::Args)]
struct JsonArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
struct ProcessArgs {
    /// Set a variable, as `NAME=VALUE`, or as `NAME` for its value here; may be repeated.
    #[arg(long, short, value_name = "VARIABLE")]
    env: Vec<String>,
    /// User in the container.
    #[arg(long, short, value_name = "USER")]
    user: Option<String>,
    /// Working directory in the container.
    #[arg(long, short, value_name = "DIR")]
    workdir: Option<String>,
    /// Do not allocate a terminal, even if standard input and output are terminals.
    #[arg(long, short = 'T', alias = "no-TTY")]
    no_tty: bool,
    /// Docker's flags, which describe what always happens.
    #[arg(long, short, short_alias = 't', alias = "tty", hide = true, overrides_with = "interactive")]
    interactive: bool,
    /// The service, followed by the program and its arguments, which are passed without a shell.
    #[arg(required = true, trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"], num_args = 1..)]
    command: Vec<String>,
}

impl ProcessArgs {
    /// Returns the service and the settings.
    fn split(mut self) -> (String, OneOff) {
        let service = self.command.remove(0);
        self.command.drain(..usize::from(self.command.first().is_some_and(|word| word == "--")));
        let with_value = |variable: String| {
            if variable.contains('=') {
                Some(variable)
            } else {
                Some(format!("{variable}={}", std::env::var(&variable).ok()?))
            }
        };
        let one_off = OneOff {
            command: self.command,
            entrypoint: None,
            environment: self.env.into_iter().filter_map(with_value).collect(),
            user: self.user,
            workdir: self.workdir,
            has_terminal: !self.no_tty && std::io::stdin().is_terminal() && std::io::stdout().is_terminal(),
        };
        (service, one_off)
    }
}

fn parse_tail(text: &str) -> Result<u32, std::num::ParseIntError> {
    if text == "all" { Ok(u32::MAX) } else { text.parse() }
}

fn parse_count(text: &str) -> Result<(String, u32), &'static str> {
    let parsed =
        text.split_once('=').and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)));
    parsed.ok_or("write SERVICE=REPLICAS, as in web=3")
}

fn application_name(project: &ProjectOptions) -> anyhow::Result<String> {
    let given = project
        .name
        .clone()
        .or_else(|| std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty()));
    let name = given.map_or_else(|| Compose::find(project)?.project_name(), Ok).map_err(|error| {
        fault(
            format!("no application is selected: {}", causes(&error)),
            "name it with -p; `corediscover app list` shows the names",
        )
    })?;
    check_application(&name)
        .map_err(|problem| fault(problem.reason, "`corediscover app list` shows the names"))?;
    Ok(name)
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let command = match args.command {
        Command::Machine(command) => return machine::run(command, output),
        Command::List(JsonArgs { json }) => {
            return inspect::list(&args.cluster.into_access()?, &mut Reporter { console: output, json });
        }
        Command::Application(command) => command,
    };
    let mut project = args.project.into_options();
    if let ApplicationCommand::Rm { application: Some(name), .. } = &command {
        project.name = Some(name.clone());
    }
    let (access, application) = (&args.cluster.into_access()?, &application_name(&project)?);
    hints::for_project(&project, output, |console| run_on(access, application, command, console))
}

fn run_on(
    access: &Access,
    application: &str,
    command: ApplicationCommand,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let control = |wait: &WaitArgs| wait.duration().map(|timeout| Control { access, application, timeout });
    let reporter = &mut Reporter { console, json: false };
    match command {
        ApplicationCommand::Ps { services, format } => {
            reporter.json = format.json;
            inspect::ps(access, application, &services, reporter)
        }
        ApplicationCommand::History(format) => {
            reporter.json = format.json;
            inspect::history(access, application, reporter)
        }
        ApplicationCommand::Logs { services, follow, tail, since, .. } => {
            let lines = (tail != u32::MAX).then_some(tail);
            let since = since.or_else(|| lines.is_none().then(|| "@0".to_owned()));
            inspect::logs(
                access,
                application,
                journal::Options { units: services, follow, lines, since, output: None, sudo: true },
                reporter,
            )
        }
        ApplicationCommand::Exec { index, process } => {
            let (service, command) = process.split();
            enter::exec(access, application, &service, index, &command, reporter.console)
        }
        ApplicationCommand::Run { entrypoint, process, .. } => {
            let (service, command) = process.split();
            let command = OneOff { entrypoint: entrypoint.as_deref().map(words), ..command };
            enter::run(access, application, &service, &command, reporter.console)
        }
        ApplicationCommand::Forward(args) => forward::run(&args, access, application, reporter.console),
        ApplicationCommand::Backup(args) => args.run(access, application, reporter),
        ApplicationCommand::Backups(args) => args.run(access, application, reporter),
        ApplicationCommand::Restore(args) => args.run(access, application, reporter),
        ApplicationCommand::Cp(args) => args.run(access, application, reporter.console),
        ApplicationCommand::Stats(args) => args.run(access, application, reporter.console),
        ApplicationCommand::Stop { services, time, wait } => control(&wait)?.stop(&services, time, reporter),
        ApplicationCommand::Start { services, wait, .. } => control(&wait)?.start(&services, reporter),
        ApplicationCommand::Scale { counts, wait } => control(&wait)?.scale(&counts, reporter),
        ApplicationCommand::Restart { services, wait } => control(&wait)?.restart(&services, reporter),
        ApplicationCommand::Rollback { revision, yes, wait } => {
            control(&wait)?.rollback(revision, yes, reporter)
        }
        ApplicationCommand::Move { service, host, index, without_data, wait, .. } => {
            let request = match host {
                Some(host) if without_data => MoveRequest::WithoutData { host },
                Some(host) => MoveRequest::WithData { host, named: NamedData::default() },
                None => MoveRequest::Cancel,
            };
            control(&wait)?.move_service(&service, index, &request, reporter)
        }
        ApplicationCommand::Rm { volumes, wait, .. } => {
            removal::run(access, application, volumes, wait.duration()?, reporter)
        }
    }
}
