//! The flags that all `fleet` commands share: which machines to use, and how to log in.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::fleetctl::{FleetctlArgs, TUNNEL_VARIABLE};
use crate::cli::arguments::path_or_nothing;
use crate::cli::connection::{ConnectionArgs, USUAL_ADDRESS};
use crate::cli::{Usage, token, uninstall};
use crate::client::Client;
use crate::fleet::{Config, Keys, Settings};
use crate::hint::{WithHint as _, advise, fault};
use crate::host::files::read_text;
use crate::model::duration;
use crate::model::fleet::machines::{Target, parse_file, parse_list, vagrant_names};
use crate::model::fleet::shell::command_line;
use crate::model::scheduler::STATE_DIRECTORY;

/// OpenSSH's default private keys, tried in this order when no key is named.
const USUAL_KEYS: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

/// The local user database. A static binary cannot use other NSS sources.
const USERS: &str = "/etc/passwd";

/// Environment variable that provides the default for `--machines`.
const MACHINES_VARIABLE: &str = "COREDISCOVER_MACHINES";

/// Environment variable that provides the default for `--token-file`.
const TOKEN_VARIABLE: &str = "CONSUL_HTTP_TOKEN_FILE";

const ENDPOINT_VARIABLE: &str = "FLEETCTL_ENDPOINT";

const DEFAULT_TIMEOUT: &str = "10s";

/// Which machines to use, and how to log in.
#[derive(Clone, clap::Args)]
pub(super) struct MachineArgs {
    /// Comma-separated machines as [user@]host[:port], where a host may be an alias from your SSH
    /// configuration. Alternatively, a file with one machine per line, optionally followed by metadata for
    /// `MachineMetadata=`, such as `role=web,disk=ssd`.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(long, value_name = "HOSTS|FILE", global = true, env = MACHINES_VARIABLE)]
    machines: Option<String>,
    /// Use the machines of the Vagrantfile in the current directory.
    #[arg(long, global = true)]
    vagrant: bool,
    /// User to log in as, unless the machine's entry names one [default: from your SSH configuration, or your
    /// local user name].
    #[arg(long, value_name = "USER", global = true)]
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
    pub(super) signing_key: Option<PathBuf>,
    /// Use the scheduler through the HTTP API of this agent instead of SSH [default without machines: the local
    /// agent].
    #[arg(long, value_name = "URL", global = true, env = ENDPOINT_VARIABLE)]
    endpoint: Option<String>,
    /// Work on the units that were started over SSH, even if the cluster has the scheduler.
    #[arg(long, global = true)]
    pub(super) no_scheduler: bool,
    /// Also report routine steps, such as each connection.
    #[arg(long, global = true)]
    pub(super) verbose: bool,
    #[command(flatten)]
    pub(super) fleetctl: FleetctlArgs,
}

/// The machines that the flags select.
pub(super) struct SelectedMachines {
    /// Machines to connect to.
    pub(super) targets: Vec<Target>,
    /// Machines whose SSH address could not be determined, with the reasons.
    pub(super) failed: Vec<(String, anyhow::Error)>,
}

impl MachineArgs {
    /// Translates fleetctl's flags. A list of machines takes precedence over an endpoint or a tunnel in the
    /// environment, which may be meant for the original fleetctl.
    pub(super) fn with_fleetctl_flags(mut self) -> anyhow::Result<Self> {
        let is_given = |value: &String| !value.is_empty();
        let is_overridden = self.has_list() && self.endpoint == std::env::var(ENDPOINT_VARIABLE).ok();
        self.endpoint = self.endpoint.filter(|endpoint| is_given(endpoint) && !is_overridden);
        let is_overridden = self.has_list() && self.fleetctl.tunnel == std::env::var(TUNNEL_VARIABLE).ok();
        self.fleetctl.tunnel =
            self.fleetctl.tunnel.take().filter(|tunnel| is_given(tunnel) && !is_overridden);
        self.user = self.user.or(self.fleetctl.ssh_username.take().filter(is_given));
        if !self.has_list() && self.fleetctl.tunnel.is_some() {
            self.machines.clone_from(&self.fleetctl.tunnel);
            self.user.get_or_insert_with(|| "core".to_owned());
        }
        let known_hosts = self.fleetctl.known_hosts_file.take().filter(|path| !path.as_os_str().is_empty());
        self.known_hosts = self.known_hosts.or(known_hosts);
        if let Some(seconds) = self.fleetctl.ssh_timeout.take().filter(is_given)
            && self.timeout == DEFAULT_TIMEOUT
        {
            self.timeout = if seconds.parse::<f64>().is_ok() { format!("{seconds}s") } else { seconds };
            time("--ssh-timeout", &self.timeout, "invalid value of --ssh-timeout")?;
        }
        self.accept_new |= !self.fleetctl.is_strict()?;
        self.verbose |= self.fleetctl.debug;
        Ok(self)
    }

    /// The jump host. A value with several machines is only a list, as in release 0.3.
    fn tunnel(&self) -> anyhow::Result<Option<Target>> {
        let mut targets = self.fleetctl.tunnel.as_deref().map(Self::read).transpose()?.unwrap_or_default();
        Ok(targets.pop().filter(|_| targets.is_empty()))
    }

    pub(super) fn has_list(&self) -> bool {
        self.vagrant || self.list().is_some()
    }

    /// Whether the scheduler is reached without SSH.
    pub(super) fn uses_agent(&self) -> bool {
        let is_default = !self.has_list() && Path::new(STATE_DIRECTORY).exists();
        let is_given = self.endpoint.is_some() && !self.are_named();
        (is_given || is_default) && !self.no_scheduler
    }

    /// A client for the agent at `--endpoint`, or for the local one if it has the scheduler and no machines are given.
    pub(super) fn agent(&self) -> anyhow::Result<Option<Client>> {
        if !self.uses_agent() {
            return Ok(None);
        }
        let mut connection =
            ConnectionArgs::of_environment(self.endpoint.as_deref(), self.token_file.clone())?;
        if connection.http_addr == USUAL_ADDRESS {
            connection.http_addr = uninstall::agent_address().unwrap_or(connection.http_addr);
        }
        connection.tls = self.fleetctl.tls(connection.tls);
        connection.client().map(Some)
    }

    /// Selects `hosts` if there is no other way to reach the cluster.
    pub(super) fn or_listed(&self, hosts: &[String]) -> Self {
        let machines =
            if self.has_list() || self.uses_agent() { self.machines.clone() } else { Some(hosts.join(",")) };
        Self { machines, ..self.clone() }
    }

    /// The existing files of the operator's SSH keys, the given ones first.
    pub(super) fn key_files(&self) -> Vec<PathBuf> {
        self.identity.iter().cloned().chain(usual_keys()).filter(|path| path.is_file()).collect()
    }

    /// Returns the machines that the flags select.
    pub(super) fn targets(&self) -> anyhow::Result<SelectedMachines> {
        if self.vagrant && self.listed() {
            let error = fault("--machines and --vagrant cannot be combined", "use only one of them");
            return Err(error.context(Usage("conflicting lists of machines")));
        }
        if self.vagrant {
            return vagrant();
        }
        let Some(text) = self.list() else {
            let advice =
                "use --machines with host-1,host-2 or a file with one machine per line, or use --vagrant";
            return Err(
                fault("no machines were given", advice).context(Usage("fleet needs a list of machines"))
            );
        };
        Ok(SelectedMachines { targets: Self::read(text)?, failed: Vec::new() })
    }

    /// Builds a shell command line that runs another `fleet` command with the same flags.
    pub(super) fn command(&self, words: &[&str]) -> String {
        let mut line = vec!["corediscover".to_owned(), "fleet".to_owned()];
        let mut add = |flag: &str, value: &str| line.extend([flag.to_owned(), value.to_owned()]);
        if let Some(machines) = self.list().filter(|_| self.listed()) {
            add("--machines", machines);
        }
        if let Some(tunnel) = self.fleetctl.tunnel.as_ref().filter(|_| self.has_list()) {
            add("--tunnel", tunnel);
        }
        if let Some(user) = &self.user {
            add("--user", user);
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
        let machines = if hosts.is_empty() { self.machines.clone() } else { Some(hosts.join(",")) };
        Self { machines, ..self.clone() }.command(words)
    }

    /// Builds the command line that runs `fleet up` on this machine alone, with the same login flags. Returns
    /// `None` for Vagrant machines.
    pub(super) fn up_alone(&self, target: &Target) -> Option<String> {
        let login = Self { machines: None, ..self.clone() };
        (!self.vagrant).then(|| login.command(&["up", &target.spoken()]))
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
    pub(super) fn named(&self, hosts: &[String]) -> anyhow::Result<SelectedMachines> {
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
            let found = listed.targets.iter().find(is_meant).cloned();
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
        self.list().is_some() && self.machines != std::env::var(MACHINES_VARIABLE).ok()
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
            timeout: time("--timeout", &self.timeout, "invalid value of --timeout")?,
            config: Config::read(home.as_deref(), &local_user(user.as_deref()))?.with_tunnel(self.tunnel()?),
            user,
            token: token::of_file(self.token_file.as_deref())?,
        })
    }
}

fn usual_keys() -> Vec<PathBuf> {
    let in_home = |home| USUAL_KEYS.map(|name| Path::new(&home).join(".ssh").join(name)).to_vec();
    std::env::var_os("HOME").map(in_home).unwrap_or_default()
}

/// Returns the local user name, which is the default login. Returns an empty string if neither the
/// environment, the user database nor `--user` provides one; each machine must then specify its own user.
fn local_user(said: Option<&str>) -> String {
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
    named.or_else(is_root).or_else(listed).or_else(|| said.map(str::to_owned)).unwrap_or_default()
}

/// Parses the duration that was given with `flag`.
pub(super) fn time(flag: &str, text: &str, usage: &'static str) -> anyhow::Result<Duration> {
    let why = match duration::parse_positive(text) {
        Ok(time) if time.is_zero() => "it must be longer than zero".to_owned(),
        Ok(time) => return Ok(time),
        Err(error) => error.to_string(),
    };
    Err(fault(format!("{flag}: {why}"), "use a duration such as 10s or 1m30s").context(Usage(usage)))
}

/// Reads the SSH settings of Vagrant's machines. Each is queried by name, because `vagrant ssh-config` stops
/// at the first machine that is powered off.
fn vagrant() -> anyhow::Result<SelectedMachines> {
    const ADVICE: &str = "run this in the directory of the Vagrantfile, after `vagrant up`";
    let status = ask_vagrant(&["status", "--machine-readable"]).hint(ADVICE)?;
    let mut chosen = SelectedMachines { targets: Vec::new(), failed: Vec::new() };
    for name in vagrant_names(&status) {
        match ask_vagrant(&["ssh-config", &name]) {
            Ok(config) => chosen.targets.push(Target::of_vagrant(&name, config)),
            Err(error) => {
                chosen.failed.push((name, advise(error, "if the machine is off, `vagrant up` starts it")));
            }
        }
    }
    if chosen.targets.is_empty() && chosen.failed.is_empty() {
        return Err(fault("`vagrant status` lists no machine", ADVICE));
    }
    Ok(chosen)
}

/// Runs vagrant and returns its standard output.
fn ask_vagrant(words: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("vagrant")
        .args(words)
        .output()
        .context("cannot run vagrant")
        .hint("install it, or name the machines with --machines")?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        anyhow::bail!("`vagrant {}` failed: {}", words.join(" "), errors.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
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
        let machines = Line::try_parse_from(["fleet", "--machines="]).unwrap().machines;
        assert_eq!(machines.named(&["db".to_owned()]).unwrap().targets[0].host, "db");
        let error = format!("{:#}", machines.targets().err().unwrap());
        assert!(error.contains("no machines were given"), "{error}");
    }
}
