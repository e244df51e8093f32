//! The flags with which a command reaches an agent of a cluster over SSH, instead of this machine's agent.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::OnceLock;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use corediscover_base::secret::Secret;
use corediscover_client::HTTP_PORT_DEFAULT;
use corediscover_fleet::commands::candidates::Candidates;
use corediscover_fleet::commands::expected::ExpectedCluster;
use corediscover_fleet::commands::machines::{
    Credentials, ListSource, MACHINES_VARIABLE, MachineOptions, parse_duration,
};
use corediscover_fleet::commands::remembered::{self, CLUSTER_VARIABLE};
use corediscover_fleet::commands::selection::{Purpose, Remembered};
use corediscover_host::hint::{self, fault};
use corediscover_host::unit_files;
use corediscover_provision::model::units::AGENT;
use corediscover_scheduler::operations::transport::AgentTransport;
use corediscover_tunnel::agent::{AgentTunnel, Destination};

use super::{Output, Usage, hints};

const HEADING: &str = "Cluster";
const DEFAULT_TIMEOUT: &str = "10s";
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The commands that work on the files and processes of the machine that runs them.
const LOCAL_COMMANDS: &[&str] = &[
    "acl local-token",
    "address",
    "agent",
    "bootstrap",
    "doctor",
    "network leave",
    "network run",
    "operator recover",
    "operator reset",
    "proxy",
    "reboot watch",
    "registrator",
    "resolved",
    "scheduler",
    "template",
    "uninstall",
];

/// A command may create several clients, which must all reach the same agent.
static TUNNEL: OnceLock<AgentTunnel> = OnceLock::new();

/// These flags have no variables, so that a script for the local agent never reaches a cluster by accident. The flags
/// for the login are hidden, because they would double the help of many commands.
#[derive(clap::Args, Default, PartialEq, Eq)]
pub(crate) struct RemoteArgs {
    /// Reach this remembered cluster over SSH, with root's permissions.
    #[arg(long, value_name = "NAME", help_heading = HEADING, value_parser = NonEmptyStringValueParser::new())]
    cluster: Option<String>,
    /// Reach the first of these machines that works, instead. The login takes --ssh-user, --identity, --known-hosts,
    /// --accept-new and --tunnel as in `app`, and --ssh-timeout.
    #[arg(long, value_name = "HOSTS|FILE", help_heading = HEADING, value_parser = NonEmptyStringValueParser::new())]
    machines: Option<String>,
    /// User to log in as, unless the machine's entry names one.
    #[arg(long, value_name = "USER", hide = true)]
    ssh_user: Option<String>,
    /// Private SSH key file; may be repeated.
    #[arg(long, value_name = "FILE", hide = true)]
    identity: Vec<PathBuf>,
    /// Known hosts file to use in addition to the system-wide one.
    #[arg(long, value_name = "FILE", hide = true)]
    known_hosts: Option<PathBuf>,
    /// Add the keys of unknown hosts to the `known_hosts` file.
    #[arg(long, hide = true)]
    accept_new: bool,
    /// Jump host through which to connect.
    #[arg(long, value_name = "HOST", hide = true)]
    tunnel: Option<String>,
    /// Timeout of each step of the SSH login [default: 10s].
    #[arg(long, value_name = "DURATION", hide = true)]
    ssh_timeout: Option<String>,
}

/// The operator's token goes through the tunnel, and not to the commands on the machine.
struct NoToken;

impl Credentials for NoToken {
    fn token(&self) -> anyhow::Result<Secret> {
        Ok(Secret::default())
    }

    fn agent(&self) -> anyhow::Result<AgentTransport> {
        anyhow::bail!("the cluster is reached over SSH, and no machines were given")
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl RemoteArgs {
    /// Whether a flag selects a cluster. Fails if there are only flags for the login, which would have no effect.
    pub(super) fn is_selected(&self) -> anyhow::Result<bool> {
        if self.has_selection() || *self == Self::default() {
            return Ok(self.has_selection());
        }
        let error =
            fault("the flags for SSH have no effect on the local agent", "add --cluster or --machines");
        Err(error.context(Usage("no cluster is selected")))
    }

    pub(super) fn has_selection(&self) -> bool {
        self.cluster.is_some() || self.machines.is_some()
    }

    /// Selects the cluster as `app` does: by a flag, by a variable, or as the only remembered one.
    pub(super) fn destination(&self, token: Secret) -> anyhow::Result<Destination> {
        let timeout = self.ssh_timeout.as_deref().unwrap_or(DEFAULT_TIMEOUT);
        parse_duration("--ssh-timeout", timeout, "invalid value of --ssh-timeout")?;
        let options = MachineOptions {
            machines: self.machines.clone().or_else(|| variable(MACHINES_VARIABLE)),
            source: if self.machines.is_some() { ListSource::Flag } else { ListSource::Environment },
            cluster: self.cluster.clone(),
            remembered: None,
            vagrant: false,
            user: self.ssh_user.clone(),
            identity: self.identity.clone(),
            known_hosts: self.known_hosts.clone(),
            accept_new: self.accept_new,
            timeout: timeout.to_owned(),
            token_file: None,
            has_endpoint: false,
            signing_key: None,
            no_scheduler: false,
            verbose: false,
            tunnel: self.tunnel.clone(),
            ssh_port: None,
            expected_cluster: ExpectedCluster::from_environment(false).filter(|_| !self.has_selection()),
            credentials: Rc::new(NoToken),
        };
        let options = hints::select(options, Purpose::Machines, &[])?;
        let cluster_id = options.remembered.as_ref().and_then(Remembered::agent_id).map(str::to_owned);
        if !options.has_list() {
            let advice = "run `corediscover fleet up HOST...` on this computer, or `corediscover cluster add HOST` for an existing cluster";
            return Err(fault("no cluster is known", advice).context(Usage("the command needs machines")));
        }
        Ok(Destination { machines: Candidates::new(&options)?, cluster_id, token })
    }
}

/// The tunnel that this command has opened.
pub(super) fn tunnel() -> Option<&'static AgentTunnel> {
    TUNNEL.get()
}

/// Opens the command's tunnel.
pub(super) fn open(destination: Destination) -> anyhow::Result<&'static AgentTunnel> {
    let tunnel = destination.open().map_err(rename_timeout)?;
    for warning in &tunnel.warnings {
        Output::standard().note(&format!("warning: {warning}"));
    }
    Ok(TUNNEL.get_or_init(|| tunnel))
}

/// The hints of SSH name the flag `--timeout`, which Consul's `lock` uses for something else.
pub(super) fn rename_timeout(error: anyhow::Error) -> anyhow::Error {
    let answer = hint::answer(&error);
    match hint::split_answer(&answer) {
        (message, Some(advice)) if advice.contains("--timeout") => {
            fault(message, advice.replace("--timeout", "--ssh-timeout"))
        }
        _ => error,
    }
}

/// Whether `status` and `explain` use a cluster although no flag selects one.
pub(super) fn is_implied() -> bool {
    let is_known = || variable(MACHINES_VARIABLE).is_some() || !remembered::names().is_empty();
    variable(CLUSTER_VARIABLE).is_some() || (is_known() && !has_local_agent())
}

/// An installed agent counts even while it is down, because its outage must not go unnoticed.
fn has_local_agent() -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, HTTP_PORT_DEFAULT));
    variable("CONSUL_HTTP_ADDR").is_some()
        || unit_files::find(AGENT).is_some()
        || TcpStream::connect_timeout(&address, LOCAL_CONNECT_TIMEOUT).is_ok()
}

/// The hint for a computer without an agent.
pub(super) fn advice() -> String {
    let flags: Vec<String> = remembered::names().iter().map(|name| format!("--cluster {name}")).collect();
    let flags =
        if flags.is_empty() { "--cluster NAME or --machines HOST".to_owned() } else { flags.join(" or ") };
    let advice = format!("to reach a cluster over SSH, add {flags}");
    match [CLUSTER_VARIABLE, MACHINES_VARIABLE].into_iter().find(|name| variable(name).is_some()) {
        Some(name) => format!("{advice}, because this command ignores {name}"),
        None => advice,
    }
}

/// Explains why a command that works on its own machine has no flags for a cluster.
pub(super) fn refusal(error: &clap::Error, args: &[String]) -> Option<anyhow::Error> {
    let ContextValue::String(argument) = error.get(ContextKind::InvalidArg)? else { return None };
    let flag = argument.split('=').next()?;
    if error.kind() != ErrorKind::UnknownArgument || !matches!(flag, "--cluster" | "--machines") {
        return None;
    }
    let is_given = |command: &&&str| {
        args.iter().skip(1).take(command.split(' ').count()).map(String::as_str).eq(command.split(' '))
    };
    let command = *LOCAL_COMMANDS.iter().find(is_given)?;
    let advice = match command {
        "doctor" => "`corediscover fleet doctor` checks all machines of a cluster".to_owned(),
        "uninstall" => "`corediscover fleet down HOST` removes a machine over SSH".to_owned(),
        _ => run_there(command),
    };
    let error =
        fault(format!("`{command}` works only on the machine that runs it, so it has no {flag}"), advice);
    Some(error.context(Usage("the command line is not valid")))
}

pub(super) fn run_there(command: &str) -> String {
    format!("run it on one machine with `corediscover fleet ssh HOST sudo corediscover {command}`")
}
