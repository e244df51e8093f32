//! The flags that all `fleet` commands share: which machines to use, and how to log in.

use std::path::PathBuf;
use std::rc::Rc;

use corediscover_base::secret::Secret;
use corediscover_fleet::commands::expected::ExpectedCluster;
use corediscover_fleet::commands::machines::{
    Credentials, MACHINES_VARIABLE, MachineOptions, TOKEN_VARIABLE, parse_duration,
};
use corediscover_fleet::commands::remembered::CLUSTER_VARIABLE;
use corediscover_scheduler::operations::transport::AgentTransport;

use super::fleetctl::{FleetctlArgs, TUNNEL_VARIABLE};
use crate::cli::arguments::path_or_nothing;
use crate::cli::connection::{ConnectionArgs, USUAL_ADDRESS, explain};
use crate::cli::sourced::Sourced;
use crate::cli::{token, uninstall};

const ENDPOINT_VARIABLE: &str = "FLEETCTL_ENDPOINT";

const DEFAULT_TIMEOUT: &str = "10s";

/// Which machines to use, and how to log in.
#[derive(Clone, clap::Args)]
pub(super) struct MachineArgs {
    /// Name of a remembered cluster; required if there are several. `up` remembers a new cluster under this name.
    #[arg(long, value_name = "NAME", global = true, env = CLUSTER_VARIABLE)]
    cluster: Option<Sourced>,
    /// Comma-separated machines as [user@]host[:port], where a host may be an alias from your SSH
    /// configuration. Alternatively, a file with one machine per line, optionally followed by metadata for
    /// `MachineMetadata=`, such as `role=web,disk=ssd`.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(long, value_name = "HOSTS|FILE", global = true, env = MACHINES_VARIABLE)]
    machines: Option<Sourced>,
    /// Use the machines of the Vagrantfile in the current directory.
    #[arg(long, global = true)]
    vagrant: bool,
    /// User to log in as, unless the machine's entry names one [default: from your SSH configuration, or your
    /// local user name].
    #[arg(long, value_name = "USER", global = true)]
    ssh_user: Option<String>,
    /// The same as --ssh-user. In `exec`, it could be mistaken for the user in the container.
    #[arg(long, value_name = "USER", global = true, hide = true, conflicts_with = "ssh_user")]
    user: Option<String>,
    /// Private key file; may be repeated [default: the SSH agent's keys, then those from your SSH
    /// configuration or ~/.ssh].
    #[arg(long, short, value_name = "FILE", global = true)]
    identity: Vec<PathBuf>,
    /// Known hosts file to use in addition to the system-wide one [default: `~/.ssh/known_hosts`].
    #[arg(long, value_name = "FILE", global = true)]
    known_hosts: Option<PathBuf>,
    /// Add the keys of unknown hosts to the `known_hosts` file; a changed key is still rejected.
    #[arg(long, global = true)]
    accept_new: bool,
    /// Timeout that applies separately to connecting, the handshake and the login.
    #[arg(long, value_name = "DURATION", global = true, default_value = DEFAULT_TIMEOUT)]
    timeout: String,
    /// File that contains the ACL token for the machines' agents; alternatively, set `CONSUL_HTTP_TOKEN`.
    #[arg(long, value_name = "FILE", global = true, env = TOKEN_VARIABLE, value_parser = path_or_nothing())]
    token_file: Option<PathBuf>,
    /// SSH key that signs the scheduler's units [default: the first allowed one of --identity, ~/.ssh/id_* and
    /// the SSH agent's keys].
    #[arg(long, value_name = "FILE", global = true, env = "COREDISCOVER_SIGNING_KEY", value_parser = path_or_nothing())]
    signing_key: Option<PathBuf>,
    /// Use the scheduler through the HTTP API of this agent instead of SSH [default without machines: the local
    /// agent].
    #[arg(long, value_name = "URL", global = true, env = ENDPOINT_VARIABLE)]
    endpoint: Option<Sourced>,
    /// Work on the units that were started over SSH, even if the cluster has the scheduler.
    #[arg(long, global = true)]
    no_scheduler: bool,
    /// Also report routine steps, such as each connection.
    #[arg(long, global = true)]
    verbose: bool,
    #[command(flatten)]
    pub(super) fleetctl: FleetctlArgs,
}

impl MachineArgs {
    /// Translates fleetctl's flags. A list of machines takes precedence over an endpoint or a tunnel in the
    /// environment, which may be meant for the original fleetctl.
    pub(super) fn with_fleetctl_flags(mut self) -> anyhow::Result<Self> {
        let is_given = |value: &String| !value.is_empty();
        let has_list = self.has_list() || self.cluster_flag().is_some();
        let applies = |value: &Sourced, variable: &str| {
            value
                .text()
                .is_some_and(|text| !has_list || std::env::var(variable).ok().as_deref() != Some(text))
        };
        self.endpoint = self.endpoint.filter(|endpoint| applies(endpoint, ENDPOINT_VARIABLE));
        self.fleetctl.tunnel = self.fleetctl.tunnel.take().filter(|tunnel| applies(tunnel, TUNNEL_VARIABLE));
        self.user = self.ssh_user.take().or(self.user).or(self.fleetctl.ssh_username.take().filter(is_given));
        if !has_list && self.fleetctl.tunnel.is_some() {
            self.machines.clone_from(&self.fleetctl.tunnel);
            self.user.get_or_insert_with(|| "core".to_owned());
        }
        let known_hosts = self.fleetctl.known_hosts_file.take().filter(|path| !path.as_os_str().is_empty());
        self.known_hosts = self.known_hosts.or(known_hosts);
        if let Some(seconds) = self.fleetctl.ssh_timeout.take().filter(is_given)
            && self.timeout == DEFAULT_TIMEOUT
        {
            self.timeout = if seconds.parse::<f64>().is_ok() { format!("{seconds}s") } else { seconds };
            parse_duration("--ssh-timeout", &self.timeout, "invalid value of --ssh-timeout")?;
        }
        self.accept_new |= !self.fleetctl.is_strict()?;
        self.verbose |= self.fleetctl.debug;
        Ok(self)
    }

    fn cluster_flag(&self) -> Option<&str> {
        self.cluster.as_ref().filter(|name| name.is_explicit())?.text()
    }

    fn has_list(&self) -> bool {
        self.vagrant || self.machines.as_ref().and_then(Sourced::text).is_some()
    }

    /// The cluster in the environment, unless a flag overrides it. `--endpoint` does not override it for a list in the
    /// environment, because some commands use that list instead of the agent.
    fn expected_cluster(&self) -> Option<ExpectedCluster> {
        let has_explicit_agent = self.endpoint.as_ref().is_some_and(Sourced::is_explicit);
        let is_overridden = self.vagrant
            || self.machines.as_ref().is_some_and(Sourced::is_explicit)
            || (has_explicit_agent && !self.has_list());
        ExpectedCluster::from_environment(has_explicit_agent).filter(|_| !is_overridden)
    }

    pub(super) fn into_options(self) -> MachineOptions {
        MachineOptions {
            credentials: Rc::new(self.clone()),
            expected_cluster: self.expected_cluster(),
            cluster: self.cluster_flag().map(str::to_owned),
            source: Sourced::list_source(self.machines.as_ref()),
            remembered: None,
            machines: self.machines.map(Sourced::into_text),
            vagrant: self.vagrant,
            user: self.user,
            identity: self.identity,
            known_hosts: self.known_hosts,
            accept_new: self.accept_new,
            timeout: self.timeout,
            token_file: self.token_file,
            has_endpoint: self.endpoint.is_some(),
            signing_key: self.signing_key,
            no_scheduler: self.no_scheduler,
            verbose: self.verbose,
            tunnel: self.fleetctl.tunnel.map(Sourced::into_text),
            ssh_port: self.fleetctl.ssh_port,
        }
    }
}

impl Credentials for MachineArgs {
    fn token(&self) -> anyhow::Result<Secret> {
        token::of_file(self.token_file.as_deref())
    }

    fn agent(&self) -> anyhow::Result<AgentTransport> {
        let mut connection = ConnectionArgs::of_environment(
            self.endpoint.as_ref().and_then(Sourced::text),
            self.token_file.clone(),
        )?;
        if connection.http_addr == USUAL_ADDRESS {
            connection.http_addr = uninstall::agent_address().unwrap_or(connection.http_addr);
        }
        connection.tls = self.fleetctl.tls(connection.tls);
        Ok(AgentTransport { client: connection.client()?, explain })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::MachineArgs;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        machines: MachineArgs,
    }

    #[test]
    fn empty_machines_flag_counts_as_unset() {
        let machines = Line::try_parse_from(["fleet", "--machines="]).unwrap().machines.into_options();
        assert_eq!(machines.named(&["db".to_owned()]).unwrap().targets[0].host, "db");
        let error = format!("{:#}", machines.targets().err().unwrap());
        assert!(error.contains("no machines were given"), "{error}");
    }
}
