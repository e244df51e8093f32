//! Finds and reads OpenSSH's client configuration: the user's `~/.ssh/config`, then the system's.
//!
//! `ssh -G` is not used, because OpenSSH's client need not be installed, and because its output has neither line numbers
//! nor quotes around paths. A test compares the results with those of `ssh -G` instead.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use corediscover_base::text::decode;
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_host::{bounded, interfaces};
use glob::MatchOptions;

use crate::model::machines::Target;
use crate::model::route::{LocalMachine, LocalUser, Route};
use crate::model::ssh_config::{Line, parse};

/// Directory of the system-wide configuration.
pub(super) const SYSTEM_DIRECTORY: &str = "/etc/ssh";
/// Maximum nesting depth of `Include`, as in OpenSSH.
const DEPTH_MAX: usize = 16;
/// Mode bit of a world-writable file.
const OTHERS_MAY_WRITE: u32 = 0o002;

/// OpenSSH's client configuration.
pub struct Config {
    files: Vec<Vec<Line>>,
    home: Option<PathBuf>,
    user: String,
    /// A jump host for all other machines, which takes precedence over the files.
    pub(super) tunnel: Option<Target>,
    /// Names that take the place of `HostKeyAlias`, by host.
    key_aliases: BTreeMap<String, String>,
}

impl Config {
    /// Reads the configuration files that exist. `user` is the local user name, or empty if it is unknown.
    ///
    /// # Errors
    /// If a file cannot be read or is world-writable.
    pub fn read(home: Option<&Path>, user: &str) -> anyhow::Result<Self> {
        let mut files = Vec::new();
        if let Some(home) = home {
            let dir = home.join(".ssh");
            files.push(load(&dir.join("config"), &dir, Some(home), 0)?);
        }
        let dir = Path::new(SYSTEM_DIRECTORY);
        files.push(load(&dir.join("ssh_config"), dir, home, 0)?);
        Ok(Self {
            files,
            home: home.map(Path::to_owned),
            user: user.to_owned(),
            tunnel: None,
            key_aliases: BTreeMap::new(),
        })
    }

    /// Reaches all other machines through `tunnel`.
    #[must_use]
    pub fn with_tunnel(self, tunnel: Option<Target>) -> Self {
        Self { tunnel, ..self }
    }

    /// Looks up and stores the keys of these hosts under other names.
    #[must_use]
    pub fn with_key_aliases(self, key_aliases: BTreeMap<String, String>) -> Self {
        Self { key_aliases, ..self }
    }

    pub(super) fn is_tunnel(&self, name: &str) -> bool {
        self.tunnel.as_ref().is_some_and(|tunnel| tunnel.name == name)
    }

    /// The user's `~/.ssh` directory.
    pub(super) fn dir(&self) -> Option<PathBuf> {
        self.home.as_ref().map(|home| home.join(".ssh"))
    }

    /// Resolves how to connect to a machine. `user` is the value of `--ssh-user`.
    pub(super) fn route(&self, target: &Target, user: Option<&str>) -> anyhow::Result<Route> {
        let system = rustix::system::uname();
        let here = LocalUser {
            home: self.home.as_deref().and_then(Path::to_str),
            user: &self.user,
            uid: rustix::process::getuid().as_raw(),
            hostname: &system.nodename().to_string_lossy(),
            variable: &|name| std::env::var(name).ok(),
        };
        let mut route = Route::find_on(Some(&Workstation), target, user, &self.files, &here)
            .with_context(|| format!("cannot apply the SSH configuration for {}", target.host))
            .hint("change that line; `ssh -G HOST` shows how ssh interprets it")?;
        if let Some(alias) = self.key_aliases.get(&target.host) {
            route.known_as = (alias.clone(), crate::model::machines::SSH_PORT);
        }
        if route.user.is_empty() {
            return Err(fault(
                "USER is not set, so the user to log in as is unknown",
                format!("specify a user with --ssh-user, or as in `core@{}`", target.host),
            ));
        }
        Ok(route)
    }
}

/// The machine on which this process runs.
struct Workstation;

impl LocalMachine for Workstation {
    /// As in `ssh`, the command has no timeout, because it may wait for the user to log in somewhere.
    fn succeeds(&self, command: &str) -> Result<bool, String> {
        let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
        let shell = PathBuf::from(shell.unwrap_or_else(|| "/bin/sh".into()));
        let status =
            Command::new(&shell).args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::null()).status();
        let status = status.map_err(|error| format!("cannot run the shell {}: {error}", shell.display()))?;
        status.code().map(|code| code == 0).ok_or_else(|| format!("`{command}` was ended by a {status}"))
    }

    fn addresses(&self) -> Result<Vec<IpAddr>, String> {
        let addresses = interfaces::addresses().map_err(|error| causes(&error))?;
        Ok(addresses.into_iter().map(|(_, address)| address).collect())
    }
}

/// Reads a file and the files that it includes. A missing file counts as empty.
fn load(path: &Path, dir: &Path, home: Option<&Path>, depth: usize) -> anyhow::Result<Vec<Line>> {
    let name = path.display().to_string();
    if depth > DEPTH_MAX {
        return Err(fault(
            format!("{name} is included by itself"),
            "remove the `Include` that leads back to it",
        ));
    }
    // Like `ssh`, skip files that cannot be read.
    let Ok(found) = std::fs::metadata(path) else { return Ok(Vec::new()) };
    if found.mode() & OTHERS_MAY_WRITE != 0 && found.is_file() {
        return Err(fault(
            format!(
                "{name} is world-writable, which is a security risk because it can specify commands to run"
            ),
            format!("`chmod go-w {name}`"),
        ));
    }
    let Ok(bytes) = bounded::read(path) else { return Ok(Vec::new()) };
    // An old comment may be in Latin-1.
    let text = decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    let mut lines = parse(&name, &text);
    for line in lines.iter_mut().filter(|line| line.sets("Include")) {
        for pattern in &line.words {
            let below =
                |dir: &Path, rest: &str| format!("{}/{rest}", glob::Pattern::escape(&dir.to_string_lossy()));
            let pattern = match (pattern.strip_prefix("~/"), home) {
                (Some(rest), Some(home)) => below(home, rest),
                _ if pattern.starts_with('/') => pattern.clone(),
                _ => below(dir, pattern),
            };
            // As in the shell, `*` matches neither hidden files nor path separators.
            let options = MatchOptions {
                case_sensitive: true,
                require_literal_separator: true,
                require_literal_leading_dot: true,
            };
            let found = glob::glob_with(&pattern, options)
                .with_context(|| format!("{}: invalid pattern", line.place))
                .hint("correct that line")?;
            for path in found.flatten() {
                line.included.push(load(&path, dir, home, depth + 1)?);
            }
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use corediscover_host::files::write_atomic;

    use super::Config;
    use crate::model::machines::Target;
    use crate::model::ssh_config::parse;

    fn put(path: &Path, text: &str, mode: u32) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(path, text.as_bytes(), mode).unwrap();
    }

    /// A configuration that consists of `text` alone.
    fn config(text: &str) -> Config {
        Config {
            files: vec![parse("config", text)],
            home: None,
            user: "me".to_owned(),
            tunnel: None,
            key_aliases: [].into(),
        }
    }

    #[test]
    fn match_blocks_select_the_same_host_and_port_as_in_openssh() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in [
            "Host a\nHostName b\nMatch host b\nPort 7",
            "Host a\nHostName %h.example.com\nMatch host *.example.com\nPort 7",
            "Host a\nHostName %h.example.com\nMatch host a\nPort 7",
            "Host a\nHostName %h.example.com\nMatch originalhost a\nPort 7",
            "Match host b\nPort 7\nHost a\nHostName b",
            "Match final host b\nPort 7\nHost a\nHostName b",
            "Host a\nHostName b\nHost b\nPort 7",
            "Host a\nHostName b\nHost b\nPort 7\nMatch final",
            "Match canonical\nPort 7",
            "Match canonical\nPort 7\nMatch final all",
            "Match final\nHostName b\nPort 7",
            "Match exec true\nPort 7",
            "Match exec false\nPort 7",
            "Match !exec \"exit 3\"\nHostName b",
            "Match exec \"echo noise; cat\" host a\nPort 7",
            "Match host b exec \"kill $$\"\nPort 7",
            "Host a\nHostName %h.b\nUser u\nMatch exec \"test %h,%n,%p,%r,%k,%% = a.b,a,22,u,a.b,%%\"\nPort 7",
        ] {
            put(file.path(), text, 0o600);
            let mut ssh = std::process::Command::new("ssh");
            let output = ssh.args(["-G", "-F"]).arg(file.path()).arg("a").output().expect("ssh is installed");
            let theirs = String::from_utf8(output.stdout).unwrap();
            let ours = config(text).route(&Target::parse("a").unwrap(), None).unwrap();
            for line in [format!("hostname {}", ours.host), format!("port {}", ours.port)] {
                assert!(
                    theirs.lines().any(|other| other == line),
                    "{text}\nwe have `{line}`, but ssh has:\n{theirs}"
                );
            }
            assert!(ours.unread.is_empty(), "{text}");
        }
    }

    #[test]
    fn local_conditions_apply_or_fail_with_their_line() {
        for (condition, expected) in [
            ("localnetwork 192.0.2.0/24,127.0.0.0/8", Ok(7)),
            ("localnetwork 127.0.0.1", Ok(7)),
            ("localnetwork 0.0.0.0/32", Ok(22)),
            ("localnetwork home", Err("config line 1: `home` is not a network")),
            ("exec \"kill $$\"", Err("config line 1: `kill $$` was ended by a signal")),
            ("exec \"echo %z\"", Err("config line 1: `%z` is not supported")),
        ] {
            let found =
                config(&format!("Match {condition}\nPort 7")).route(&Target::parse("a").unwrap(), None);
            match expected {
                Ok(port) => assert_eq!(found.unwrap().port, port, "{condition}"),
                Err(problem) => assert!(format!("{:#}", found.unwrap_err()).contains(problem), "{condition}"),
            }
        }
    }

    #[test]
    fn resolves_includes_relative_to_the_ssh_directory() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join(".ssh");
        // PowerShell saves files with a BOM.
        put(&dir.join("config"), "\u{feff}Include config.d/* ~/more\nHost web\nUser core\n", 0o600);
        put(&dir.join("config.d/20"), "Host web\nPort 20\n", 0o600);
        put(&dir.join("config.d/10"), "Host web\nPort 10\n", 0o600);
        put(&dir.join("config.d/.hidden"), "Port 1\n", 0o600);
        put(&home.path().join("more"), "Host web\nHostName web.example.com\n", 0o600);
        let route = |name: &str| {
            let config = Config::read(Some(home.path()), "me")?;
            config.route(&Target::parse(name)?, None)
        };
        let found = route("web").unwrap();
        assert_eq!((found.host.as_str(), found.port, found.user.as_str()), ("web.example.com", 10, "core"));
        // If the local user is unknown, only hosts without a configured user are rejected.
        let unknown = Config::read(Some(home.path()), "").unwrap();
        let found =
            |spoken: &str| unknown.route(&Target::parse(spoken).unwrap(), None).map(|route| route.user);
        assert_eq!((found("web").unwrap(), found("me@db").unwrap()), ("core".to_owned(), "me".to_owned()));
        assert!(format!("{:#}", found("db").unwrap_err()).contains("USER is not set"));
        put(&dir.join("config.d/20"), "Include config.d/20\n", 0o600);
        assert!(format!("{:#}", route("web").unwrap_err()).contains("config.d/20 is included by itself"));
        put(&dir.join("config.d/20"), "", 0o666);
        let path = dir.join("config.d/20");
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
        assert!(format!("{:#}", route("web").unwrap_err()).contains("is world-writable"));
    }
}
