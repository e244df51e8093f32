//! The options that all `fleet` commands share: which machines to use, and how to log in.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::duration;
use corediscover_base::secret::Secret;
use corediscover_base::shell::command_line;
use corediscover_catalog::schedule::STATE_DIRECTORY;
use corediscover_host::console::Usage;
use corediscover_host::files::read_text;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::operations::signers::KeyFiles;
use corediscover_scheduler::operations::transport::AgentTransport;
use corediscover_ssh::model::machines::{Target, parse_file, parse_list};
use corediscover_ssh::{Config, Keys, Settings};

use super::expected::ExpectedCluster;
use super::selection::Remembered;
use super::vagrant::vagrant;

/// OpenSSH's default private keys, tried in this order when no key is named.
const USUAL_KEYS: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

/// The local user database. A static binary cannot use other NSS sources.
const USERS: &str = "/etc/passwd";

/// Environment variable that provides the default for `--machines`.
pub const MACHINES_VARIABLE: &str = "COREDISCOVER_MACHINES";

/// Environment variable that provides the default for `--token-file`.
pub const TOKEN_VARIABLE: &str = "CONSUL_HTTP_TOKEN_FILE";

/// Options of all `fleet` commands. The command's help describes the flags with the same names.
#[derive(Clone)]
pub struct MachineOptions {
    pub machines: Option<String>,
    pub source: ListSource,
    /// The value of `--cluster`, if it is on the command line.
    pub cluster: Option<String>,
    /// The cluster that [`select`](super::selection::select) has chosen.
    pub remembered: Option<Remembered>,
    pub vagrant: bool,
    pub user: Option<String>,
    pub identity: Vec<PathBuf>,
    pub known_hosts: Option<PathBuf>,
    pub accept_new: bool,
    /// The timeout is parsed only when a command uses SSH.
    pub timeout: String,
    pub token_file: Option<PathBuf>,
    /// Whether `--endpoint` names an agent.
    pub has_endpoint: bool,
    pub signing_key: Option<PathBuf>,
    pub no_scheduler: bool,
    pub verbose: bool,
    /// A jump host.
    pub tunnel: Option<String>,
    /// The SSH port of the machines whose addresses come from the scheduler.
    pub ssh_port: Option<u16>,
    /// The only cluster that the command may reach. Before the selection, it is the one in the environment, unless a flag
    /// overrides that.
    pub expected_cluster: Option<ExpectedCluster>,
    pub credentials: Rc<dyn Credentials>,
}

/// The origin of [`MachineOptions::machines`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListSource {
    Flag,
    Environment,
    Remembered,
}

/// Provides access to agents on demand, so that a command reads only the token and certificate files that it needs.
pub trait Credentials {
    /// The ACL token for the agents of the machines that are reached over SSH.
    fn token(&self) -> anyhow::Result<Secret>;

    /// A client for the agent at `--endpoint`, or else for the local agent.
    fn agent(&self) -> anyhow::Result<AgentTransport>;
}

/// The machines that the flags select.
pub struct SelectedMachines {
    /// Machines to connect to.
    pub targets: Vec<Target>,
    /// Machines whose SSH address could not be determined, with the reasons.
    pub failed: Vec<(String, anyhow::Error)>,
}

impl MachineOptions {
    /// The jump host. A value with several machines is only a list.
    fn tunnel(&self) -> anyhow::Result<Option<Target>> {
        let mut targets = self.tunnel.as_deref().map(Self::read).transpose()?.unwrap_or_default();
        Ok(targets.pop().filter(|_| targets.is_empty()))
    }

    pub fn has_list(&self) -> bool {
        self.vagrant || self.list().is_some()
    }

    /// Whether the scheduler is reached without SSH.
    pub(super) fn uses_agent(&self) -> bool {
        let is_default = !self.has_list() && Path::new(STATE_DIRECTORY).exists();
        let is_given = self.has_endpoint && !self.are_named();
        (is_given || is_default) && !self.no_scheduler
    }

    /// A client for the agent at `--endpoint`, or for the local one if it has the scheduler and no machines are given.
    pub(super) fn agent(&self) -> anyhow::Result<Option<AgentTransport>> {
        if !self.uses_agent() {
            return Ok(None);
        }
        let agent = self.credentials.agent()?;
        self.expected_cluster.iter().try_for_each(|expected| expected.check_agent(&agent))?;
        Ok(Some(agent))
    }

    /// Lets positional hosts override `COREDISCOVER_CLUSTER`, for a command that leaves the cluster as it is.
    pub(super) fn overridden_by(&self, hosts: &[String]) -> Self {
        let expected_cluster =
            self.expected_cluster.clone().filter(|_| hosts.is_empty() || self.cluster.is_some());
        Self { expected_cluster, ..self.clone() }
    }

    /// The name of the remembered cluster, if a flag or the environment has selected it by that name.
    pub(super) fn named_cluster(&self) -> Option<&str> {
        self.remembered
            .as_ref()
            .filter(|remembered| remembered.is_named)
            .map(|remembered| remembered.name.as_str())
    }

    /// The machines of the remembered cluster, whichever machines the flags select.
    pub(super) fn remembered_targets(&self) -> anyhow::Result<SelectedMachines> {
        let list = self.remembered.as_ref().map(|remembered| parse_list(&remembered.entry.list()));
        Ok(SelectedMachines { targets: list.transpose()?.unwrap_or_default(), failed: Vec::new() })
    }

    /// Selects `hosts` if there is no other way to reach the cluster.
    pub(super) fn or_listed(&self, hosts: &[String]) -> Self {
        if self.has_list() || self.uses_agent() { self.clone() } else { self.with_hosts(hosts) }
    }

    fn with_hosts(&self, hosts: &[String]) -> Self {
        Self { machines: Some(hosts.join(",")), source: ListSource::Flag, ..self.clone() }
    }

    /// The existing files of the operator's SSH keys, the given ones first.
    pub(super) fn key_files(&self) -> KeyFiles {
        let candidates =
            self.identity.iter().cloned().chain(usual_keys()).filter(|path| path.is_file()).collect();
        KeyFiles { given: self.signing_key.clone(), candidates, ..KeyFiles::default() }
    }

    /// Returns the machines that the flags select.
    pub fn targets(&self) -> anyhow::Result<SelectedMachines> {
        if self.vagrant && self.listed() {
            let error = fault("--machines and --vagrant cannot be combined", "use only one of them");
            return Err(error.context(Usage("conflicting lists of machines")));
        }
        if self.vagrant {
            return vagrant();
        }
        let Some(text) = self.list() else {
            let advice = "use --machines with host-1,host-2 or a file with one machine per line, or use --vagrant. \
                 `corediscover cluster add HOST` remembers an existing cluster for all commands";
            return Err(
                fault("no machines were given", advice).context(Usage("fleet needs a list of machines"))
            );
        };
        let targets = Self::read(text)?;
        self.expected_cluster.iter().try_for_each(|expected| expected.check_targets(&targets))?;
        Ok(SelectedMachines { targets, failed: Vec::new() })
    }

    /// Builds a shell command line that runs another `fleet` command with the same flags.
    pub(super) fn command(&self, words: &[&str]) -> String {
        let mut line = vec!["corediscover".to_owned(), "fleet".to_owned()];
        let mut add = |flag: &str, value: &str| line.extend([flag.to_owned(), value.to_owned()]);
        if let Some(name) = &self.cluster {
            add("--cluster", name);
        }
        if let Some(machines) = self.list().filter(|_| self.listed()) {
            add("--machines", machines);
        }
        if let Some(tunnel) = self.tunnel.as_ref().filter(|_| self.has_list()) {
            add("--tunnel", tunnel);
        }
        if let Some(user) = &self.user {
            add("--ssh-user", user);
        }
        for path in &self.identity {
            add("--identity", &path.display().to_string());
        }
        if let Some(path) = &self.known_hosts {
            add("--known-hosts", &path.display().to_string());
        }
        let known = std::env::var_os(TOKEN_VARIABLE);
        if let Some(path) = self.token_file.as_ref().filter(|path| known.as_deref() != Some(path.as_os_str()))
        {
            add("--token-file", &path.display().to_string());
        }
        line.extend(self.vagrant.then(|| "--vagrant".to_owned()));
        line.extend(self.accept_new.then(|| "--accept-new".to_owned()));
        line.extend(words.iter().map(|word| (*word).to_owned()));
        command_line(&line)
    }

    /// Like [`Self::command`], but selects `hosts` if the machines were given as positional arguments.
    pub(super) fn command_for(&self, hosts: &[String], words: &[&str]) -> String {
        if hosts.is_empty() { self.command(words) } else { self.with_hosts(hosts).command(words) }
    }

    /// Returns the machines given as positional arguments, or else those that the flags select.
    pub(super) fn or_hosts(&self, command: &str, hosts: &[String]) -> anyhow::Result<SelectedMachines> {
        if hosts.is_empty() {
            return self.targets();
        }
        if self.are_named() {
            let advice = format!("list them either after `{command}` or with --machines or --vagrant");
            let error = fault("two lists of machines were given", advice);
            return Err(error.context(Usage("conflicting lists of machines")));
        }
        let parsed = parse_list(&hosts.join(",")).map_err(anyhow::Error::from);
        let targets = parsed.map_err(|error| error.context(Usage("invalid list of machines")))?;
        Ok(SelectedMachines { targets, failed: Vec::new() })
    }

    /// Looks up each name among the machines that the flags select. A name that is not found is parsed as a
    /// host.
    pub fn named(&self, hosts: &[String]) -> anyhow::Result<SelectedMachines> {
        let parsed = parse_list(&hosts.join(",")).map_err(anyhow::Error::from);
        let written = parsed.map_err(|error| error.context(Usage("invalid list of machines")))?;
        if !self.vagrant && self.list().is_none() {
            return Ok(SelectedMachines { targets: written, failed: Vec::new() });
        }
        let listed = self.targets()?;
        let mut chosen = SelectedMachines { targets: Vec::new(), failed: Vec::new() };
        for (name, error) in listed.failed {
            if hosts.contains(&name) {
                chosen.failed.push((name, error));
            }
        }
        for target in written {
            if chosen.failed.iter().any(|(name, _)| *name == target.name) {
                continue;
            }
            let is_meant = |other: &&Target| other.name == target.name || other.host == target.name;
            let by_node = || self.remembered.as_ref()?.entry.target_of_node(&target.name);
            let found = listed.targets.iter().find(is_meant).cloned().or_else(by_node);
            chosen.targets.push(found.unwrap_or(target));
        }
        Ok(chosen)
    }

    /// Whether `--machines` or `--vagrant` was given on the command line.
    pub(super) fn are_named(&self) -> bool {
        self.vagrant || self.listed()
    }

    /// Returns the value of `--machines`, treating an empty value as unset.
    fn list(&self) -> Option<&str> {
        self.machines.as_deref().filter(|text| !text.is_empty())
    }

    /// Whether `--machines` was given on the command line rather than by the environment variable.
    fn listed(&self) -> bool {
        self.list().is_some() && self.source == ListSource::Flag
    }

    /// Reads the value of `--machines`: the file of that name if it exists, else a list of hosts.
    pub(super) fn read(text: &str) -> anyhow::Result<Vec<Target>> {
        let path = Path::new(text);
        let looks_like_a_path = text.contains('/');
        if path.is_file() || looks_like_a_path {
            let content = read_text(path)
                .with_context(|| format!("cannot read the machines in {text}"))
                .hint("--machines takes a file, or hosts separated by commas")?;
            return parse_file(&content).with_context(|| format!("{text} is not a list of machines")).hint(
                "each line must be [user@]host[:port], optionally followed by metadata; `#` starts a comment",
            );
        }
        let parsed = parse_list(text).map_err(anyhow::Error::from);
        parsed.map_err(|error| error.context(Usage("invalid value of --machines")))
    }

    /// Builds the SSH login settings.
    pub(super) fn settings(&self) -> anyhow::Result<Settings> {
        let home = std::env::var_os("HOME").map(PathBuf::from);
        let has_agent = std::env::var_os("SSH_AUTH_SOCK").is_some_and(|path| !path.is_empty());
        let user = self.user.clone().filter(|user| !user.is_empty());
        Ok(Settings {
            keys: Keys::new(self.identity.clone(), usual_keys(), has_agent),
            known_hosts: self.known_hosts.clone(),
            accept_new: self.accept_new,
            timeout: parse_duration("--timeout", &self.timeout, "invalid value of --timeout")?,
            config: Config::read(home.as_deref(), &local_user(user.as_deref()))?.with_tunnel(self.tunnel()?),
            user,
            token: self.credentials.token()?,
        })
    }
}

fn usual_keys() -> Vec<PathBuf> {
    let in_home = |home| USUAL_KEYS.map(|name| Path::new(&home).join(".ssh").join(name)).to_vec();
    std::env::var_os("HOME").map_or_default(in_home)
}

/// Returns the local user name, which is the default login. Returns an empty string if neither the
/// environment, the user database nor `--ssh-user` provides one; each machine must then specify its own user.
fn local_user(given: Option<&str>) -> String {
    let id = rustix::process::getuid();
    let listed = || {
        let users = read_text(Path::new(USERS)).ok()?;
        let of_id = |line: &str| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            (fields.nth(1)?.parse() == Ok(id.as_raw())).then(|| name.to_owned())
        };
        users.lines().find_map(of_id)
    };
    let named = std::env::var("USER").ok().filter(|user| !user.is_empty());
    let is_root = || id.is_root().then(|| "root".to_owned());
    named.or_else(is_root).or_else(listed).or_else(|| given.map(str::to_owned)).unwrap_or_default()
}

/// Parses the duration that was given with `flag`.
pub fn parse_duration(flag: &str, text: &str, usage: &'static str) -> anyhow::Result<Duration> {
    let why = match duration::parse_typed(text) {
        Ok(value) if value.is_zero() => "it must be longer than zero".to_owned(),
        Ok(value) => return Ok(value),
        Err(error) => error.to_string(),
    };
    Err(fault(format!("{flag}: {why}"), "use a duration such as 10s or 1m30s").context(Usage(usage)))
}
