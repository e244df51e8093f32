//! The flags that `deploy` and `app` share: the Compose project, and the cluster.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use corediscover_apps::operations::Access;
use corediscover_apps::workstation::ProjectOptions;
use corediscover_base::secret::Secret;
use corediscover_fleet::commands::expected::ExpectedCluster;
use corediscover_fleet::commands::machines::{
    Credentials, MACHINES_VARIABLE, MachineOptions, TOKEN_VARIABLE, parse_duration,
};
use corediscover_fleet::commands::remembered::CLUSTER_VARIABLE;
use corediscover_fleet::commands::selection::{Purpose, Remembered};
use corediscover_scheduler::operations::transport::AgentTransport;

use crate::cli::arguments::path_or_nothing;
use crate::cli::sourced::Sourced;
use crate::cli::{hints, token};

#[derive(clap::Args)]
pub(super) struct ProjectArgs {
    /// Compose file; may be repeated [default: compose.yaml, as in Compose].
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Name of the application [default: the project's name in Compose].
    #[arg(long, short, value_name = "NAME", global = true)]
    pub(super) project_name: Option<String>,
    /// File with the variables for the Compose file; may be repeated [default: .env].
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Also include the services of this profile; may be repeated.
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Directory against which relative paths are resolved [default: that of the first file].
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
}

impl ProjectArgs {
    pub(super) fn into_options(self) -> ProjectOptions {
        let Self { file, project_name, env_file, profile, project_directory } = self;
        ProjectOptions {
            files: file,
            name: project_name,
            env_files: env_file,
            profiles: profile,
            directory: project_directory,
        }
    }
}

#[derive(clap::Args)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct ClusterArgs {
    /// Name of a remembered cluster; required if there are several.
    #[arg(long, value_name = "NAME", global = true, env = CLUSTER_VARIABLE)]
    cluster: Option<Sourced>,
    /// Machines to use instead of a remembered cluster, as for `fleet`. One is enough.
    #[arg(long, value_name = "HOSTS|FILE", global = true, env = MACHINES_VARIABLE)]
    machines: Option<Sourced>,
    /// User to log in as, unless the machine's entry names one.
    #[arg(long, value_name = "USER", global = true)]
    ssh_user: Option<String>,
    /// Private SSH key file; may be repeated.
    #[arg(long, value_name = "FILE", global = true)]
    identity: Vec<PathBuf>,
    /// Known hosts file to use in addition to the system-wide one.
    #[arg(long, value_name = "FILE", global = true)]
    known_hosts: Option<PathBuf>,
    /// Add the keys of unknown hosts to the `known_hosts` file; a changed key is still rejected.
    #[arg(long, global = true)]
    accept_new: bool,
    /// Jump host through which to connect.
    #[arg(long, value_name = "HOST", global = true)]
    tunnel: Option<String>,
    /// Timeout that applies separately to connecting, the handshake and the login.
    #[arg(long, value_name = "DURATION", global = true, default_value = "10s")]
    timeout: String,
    /// File that contains an ACL token. A cluster in secure mode needs none.
    #[arg(long, value_name = "FILE", global = true, env = TOKEN_VARIABLE, value_parser = path_or_nothing())]
    token_file: Option<PathBuf>,
    /// SSH key that signs the units [default: the first allowed one of your keys].
    #[arg(long, value_name = "FILE", global = true, env = "COREDISCOVER_SIGNING_KEY", value_parser = path_or_nothing())]
    signing_key: Option<PathBuf>,
}

struct TokenFile(Option<PathBuf>);

impl Credentials for TokenFile {
    fn token(&self) -> anyhow::Result<Secret> {
        token::of_file(self.0.as_deref())
    }

    fn agent(&self) -> anyhow::Result<AgentTransport> {
        anyhow::bail!("applications are managed over SSH, and no machines were given")
    }
}

impl ClusterArgs {
    pub(super) fn into_access(self) -> anyhow::Result<Access> {
        let machines = hints::select(self.into_options(), Purpose::Applications, &[])?;
        let cluster_id = machines.remembered.as_ref().and_then(Remembered::id).map(str::to_owned);
        Ok(Access { machines, cluster_id })
    }

    /// The options before [`hints::select`] has completed them.
    pub(crate) fn into_options(self) -> MachineOptions {
        let has_machines_flag = self.machines.as_ref().is_some_and(Sourced::is_explicit);
        MachineOptions {
            expected_cluster: ExpectedCluster::from_environment(false).filter(|_| !has_machines_flag),
            cluster: self.cluster.filter(Sourced::is_explicit).map(Sourced::into_text),
            source: Sourced::list_source(self.machines.as_ref()),
            remembered: None,
            credentials: Rc::new(TokenFile(self.token_file.clone())),
            machines: self.machines.map(Sourced::into_text),
            vagrant: false,
            user: self.ssh_user,
            identity: self.identity,
            known_hosts: self.known_hosts,
            accept_new: self.accept_new,
            timeout: self.timeout,
            token_file: self.token_file,
            has_endpoint: false,
            signing_key: self.signing_key.filter(|path| !path.as_os_str().is_empty()),
            no_scheduler: false,
            verbose: false,
            tunnel: self.tunnel,
            ssh_port: None,
        }
    }
}

#[derive(clap::Args)]
pub(super) struct WaitArgs {
    /// How long one step may take, such as the start of a replica or a job.
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    wait_timeout: String,
}

impl WaitArgs {
    /// As in Compose, a plain number means seconds.
    pub(super) fn duration(&self) -> anyhow::Result<Duration> {
        let unit = if self.wait_timeout.parse::<u32>().is_ok() { "s" } else { "" };
        parse_duration(
            "--wait-timeout",
            &format!("{}{unit}", self.wait_timeout),
            "invalid value of --wait-timeout",
        )
    }
}
