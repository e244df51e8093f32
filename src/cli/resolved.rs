//! `corediscover resolved`: configures systemd-resolved to forward the cluster's domain to the agent, undoes
//! that, or shows the current state.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Subcommand, ValueEnum};
use corediscover_host::hint::fault;
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_provision::model::spec::{DnsPort, Domain};
use corediscover_resolver::model::{LINK_ADDRESS, Mode, Target};
use corediscover_resolver::{
    Containers, DesiredSetup, Lookup, Restart, Status, apply, blocked_container_queries, check_bridge,
    container_problem, remove, restore, status,
};
use serde_json::{Value, json};

use super::arguments::path_or_nothing;
use super::table::lay_out;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, Usage, settings_file};

/// Arguments of `resolved`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: ResolvedCommand,
}

#[derive(Subcommand)]
enum ResolvedCommand {
    /// Forward queries for the cluster's domain to the agent. Safe to run repeatedly.
    Apply(ApplyArgs),
    /// Restore the resolver's address for containers; run at boot, before dockerd starts.
    Restore,
    /// Undo `apply`.
    Remove(RemoveArgs),
    /// Show the settings and resolve a test name; exits with status 1 if that fails.
    Status(StatusArgs),
}

/// How the resolver is configured to forward to the agent.
#[derive(Clone, Copy, ValueEnum)]
enum ModeArg {
    /// The best mode that this version of systemd supports.
    Auto,
    /// A dns-delegate file; needs systemd 258.
    Delegate,
    /// DNS settings on a dedicated network interface; needs systemd 246.
    Link,
    /// A drop-in for resolved.conf, which also sends all other names to the agent; needs systemd 246.
    DropIn,
    /// A drop-in without a port, for older systemd: the agent must listen on port 53.
    Plain,
}

impl From<ModeArg> for Option<Mode> {
    fn from(mode: ModeArg) -> Self {
        match mode {
            ModeArg::Auto => None,
            ModeArg::Delegate => Some(Mode::Delegate),
            ModeArg::Link => Some(Mode::Link),
            ModeArg::DropIn => Some(Mode::DropIn),
            ModeArg::Plain => Some(Mode::Plain),
        }
    }
}

/// When `apply` may restart dockerd.
#[derive(Clone, Copy, ValueEnum)]
enum RestartArg {
    /// Never: its new settings take effect the next time it starts.
    Never,
    /// If its settings changed since it started and no container is running.
    Idle,
    /// If its settings changed since it started, even if containers are running.
    Always,
}

/// Flags that locate the agent's DNS server and name its domain.
#[derive(clap::Args)]
struct TargetArgs {
    /// The agent's domain.
    #[arg(long, default_value = "consul")]
    domain: Domain,
    /// Address of the agent's DNS server.
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    address: IpAddr,
    /// Port of the agent's DNS server.
    #[arg(long, value_name = "PORT", default_value = "8600")]
    dns_port: DnsPort,
    /// This machine's settings file, which overrides these flags. `corediscover fleet apply` writes it.
    #[arg(long, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
}

impl TargetArgs {
    fn target(mut self) -> anyhow::Result<Target> {
        if let Some(path) = &self.settings {
            let file = settings_file::read(path)?;
            self.address = settings_file::agent_address(&file).unwrap_or(self.address);
            self.domain = file.domain.unwrap_or(self.domain);
            self.dns_port = file.dns_port.unwrap_or(self.dns_port);
        }
        if self.address.is_unspecified() {
            let error = fault(
                format!("{} is not an address to send queries to", self.address),
                "give one address, such as 127.0.0.1",
            );
            return Err(error.context(Usage("invalid value of --address")));
        }
        let agent = SocketAddr::new(self.address, self.dns_port.number());
        Ok(Target { agent, domain: self.domain.as_str().to_owned() })
    }
}

#[derive(clap::Args)]
struct ApplyArgs {
    /// How to configure the resolver; an explicit mode fails if this machine does not support it.
    #[arg(long, value_enum, default_value = "auto")]
    mode: ModeArg,
    #[command(flatten)]
    target: TargetArgs,
    /// Also serve containers: the resolver listens on Docker's bridge, and Docker is configured to use it.
    #[arg(long)]
    docker: bool,
    /// Address of Docker's bridge, on which the resolver also listens [default: the address that Docker uses
    /// or will use].
    #[arg(long, value_name = "IP", requires = "docker")]
    bridge: Option<IpAddr>,
    /// When dockerd may be restarted.
    #[arg(long, value_enum, value_name = "WHEN", default_value = "never", requires = "docker")]
    restart_docker: RestartArg,
}

#[derive(clap::Args)]
struct RemoveArgs {
    /// Also undo `apply --docker`.
    #[arg(long)]
    docker: bool,
    /// Do not wait for the resolver to restart. Use this inside systemd units, where waiting would deadlock.
    #[arg(long)]
    no_block: bool,
}

#[derive(clap::Args)]
struct StatusArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        ResolvedCommand::Apply(args) => {
            if let Some(bridge) = args.bridge {
                check_bridge(bridge).context(Usage("invalid value of --bridge"))?;
            }
            let containers = args.docker.then_some(Containers {
                bridge: args.bridge,
                restart: match args.restart_docker {
                    RestartArg::Never => Restart::Never,
                    RestartArg::Idle => Restart::WhenIdle,
                    RestartArg::Always => Restart::Always,
                },
            });
            let wanted = DesiredSetup { mode: args.mode.into(), target: args.target.target()?, containers };
            let done = apply(&wanted)?;
            print_changes(&done.changes, &done.notes, output)?;
            let Target { agent, domain } = &wanted.target;
            output
                .note(&format!("the resolver forwards queries for {domain} to {agent} (mode {})", done.mode));
        }
        ResolvedCommand::Restore => {
            let (changes, notes) = restore()?;
            print_changes(&changes, &notes, output)?;
        }
        ResolvedCommand::Remove(args) => {
            let (changes, notes) = remove(args.docker, !args.no_block)?;
            print_changes(&changes, &notes, output)?;
        }
        ResolvedCommand::Status(args) => return print_status(args, output),
    }
    Ok(EXIT_SUCCESS)
}

fn print_status(args: StatusArgs, output: &mut Output) -> anyhow::Result<u8> {
    let target = args.target.target()?;
    let mut found = status(&target)?;
    let (mut fix, mut is_blocked) = (None, false);
    // The test lookup only shows whether the resolver would answer containers, not whether they query it.
    if found.container.is_some() {
        let (domain, address, port) = (&target.domain, target.agent.ip(), target.agent.port());
        let mode = found.mode.map_or_default(|mode| format!(" --mode {mode}"));
        let bridge = found.containers.get(1).map_or_default(|bridge| format!(" --bridge {bridge}"));
        let apply = format!(
            "corediscover resolved apply --domain {domain} --address {address} --dns-port {port}{mode}{bridge}"
        );
        // Only root can test the firewall, and the test proves nothing while the resolver is silent.
        let blocked = (found.container == Some(Lookup::Found))
            .then(blocked_container_queries)
            .and_then(Result::ok)
            .flatten();
        is_blocked = blocked.is_some();
        if let Some(problem) =
            blocked.map_or_else(|| container_problem(&apply), |problem| Ok(Some(problem)))?
        {
            found.container = Some(Lookup::Failed(problem.cause));
            fix = Some(problem.fix);
        }
    }
    if args.json {
        let mut document = as_json(&found, fix.as_deref());
        document["ContainerBlocked"] = is_blocked.into();
        output.data(&format!("{document:#}\n"))?;
    } else {
        output.data(&as_text(&found))?;
        if let Some(fix) = fix.filter(|_| found.machine == Lookup::Found) {
            output.note(&format!("hint: run as root: {fix}"));
        } else if let Some(advice) = advice(&found) {
            output.note(&format!("hint: {advice}"));
        }
    }
    Ok(if found.works() { EXIT_SUCCESS } else { EXIT_FAILED })
}

fn print_changes(changes: &[String], notes: &[String], output: &mut Output) -> anyhow::Result<()> {
    for change in changes {
        output.data(&format!("{change}\n"))?;
    }
    if changes.is_empty() {
        output.note("nothing to change");
    }
    for note in notes {
        output.note(&format!("note: {note}"));
    }
    Ok(())
}

/// Returns a hint if names do not resolve.
fn advice(found: &Status) -> Option<&'static str> {
    match (&found.agent, found.mode) {
        _ if found.works() => None,
        (Lookup::Failed(_) | Lookup::Silent(_), _) => Some(
            "the agent does not respond: check `systemctl status corediscover-agent`, or set --address and --dns-port",
        ),
        (_, None) => Some("run `corediscover resolved apply` to forward queries to the agent"),
        (Lookup::Unknown, _) => Some(
            "either the agent has not found a server yet (see `corediscover status`), or ACLs hide the servers from \
             DNS (see `corediscover explain consul`)",
        ),
        (Lookup::Found, _) => Some(
            "run `corediscover resolved remove`, then `apply`; `resolvectl status` shows the DNS servers in use",
        ),
    }
}

fn lookup(found: &Lookup) -> String {
    match found {
        Lookup::Found => "found".to_owned(),
        Lookup::Unknown => "no such name".to_owned(),
        Lookup::Failed(reason) | Lookup::Silent(reason) => reason.clone(),
    }
}

fn as_text(found: &Status) -> String {
    let resolver = if found.resolves { "running" } else { "not running" };
    let mode = found.mode.map_or("not applied", Mode::word);
    let mut rows = vec![
        ["systemd-resolved".to_owned(), format!("{} {resolver}", found.systemd)],
        ["mode".to_owned(), mode.to_owned()],
    ];
    rows.extend(found.settings.iter().map(|(place, value)| [place.clone(), value.clone()]));
    if !found.containers.is_empty() {
        let addresses: Vec<String> = found.containers.iter().map(ToString::to_string).collect();
        let docker = if found.docker { "Docker's settings list" } else { "Docker's settings do not list" };
        let text = format!("{} ({docker} {LINK_ADDRESS})", addresses.join(", "));
        rows.push(["for containers".to_owned(), text]);
    }
    rows.push(["test lookup".to_owned(), found.name.clone()]);
    rows.push(["  via the agent".to_owned(), lookup(&found.agent)]);
    rows.push(["  from this host".to_owned(), lookup(&found.machine)]);
    rows.extend(
        found.container.as_ref().map(|container| ["  from containers".to_owned(), lookup(container)]),
    );
    lay_out(&rows)
}

fn as_json(found: &Status, container_fix: Option<&str>) -> Value {
    let settings: serde_json::Map<String, Value> =
        found.settings.iter().map(|(place, value)| (place.clone(), json!(value))).collect();
    json!({
        "Systemd": found.systemd,
        "Running": found.resolves,
        "Mode": found.mode.map(Mode::word),
        "Settings": settings,
        "Containers": found.containers,
        "DockerTold": found.docker,
        "Name": found.name,
        "Agent": lookup(&found.agent),
        "Machine": lookup(&found.machine),
        "Container": found.container.as_ref().map(lookup),
        "ContainerFix": container_fix,
        "Works": found.works(),
    })
}
