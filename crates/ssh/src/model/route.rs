//! Resolves how to connect and log in to a machine, from the user's machine list and OpenSSH's configuration.

use std::net::IpAddr;

use corediscover_base::address::networks::Network;

use super::machines::{SSH_PORT, Target};
use super::ssh_config::{Line, LocalCondition, MatchContext, Options, options_with, parse};

/// Settings that change how `ssh` connects to a machine, but that `fleet` does not support.
const UNREAD: [&str; 9] = [
    "AddressFamily",
    "BindAddress",
    "BindInterface",
    "CanonicalizeHostname",
    "HostbasedAuthentication",
    "KnownHostsCommand",
    "PKCS11Provider",
    "PreferredAuthentications",
    "SecurityKeyProvider",
];

/// The local user and machine.
pub struct LocalUser<'a> {
    /// The home directory.
    pub home: Option<&'a str>,
    /// The user's name.
    pub user: &'a str,
    /// The user's id.
    pub uid: u32,
    /// The local host name.
    pub hostname: &'a str,
    /// Looks up an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
}

/// The access to the local machine that `Match exec` and `Match localnetwork` need. An error describes the problem.
pub(crate) trait LocalMachine {
    /// Whether a shell command exits with status 0.
    fn succeeds(&self, command: &str) -> Result<bool, String>;

    /// The addresses of the network interfaces.
    fn addresses(&self) -> Result<Vec<IpAddr>, String>;
}

/// How the connection gets to the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Via {
    /// Directly over TCP.
    Direct,
    /// Through these jump hosts, in order.
    Jumps(Vec<Target>),
    /// Through the standard input and output of a command.
    Command(String),
}

/// The SSH agent to get keys from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentSocket {
    /// The agent named by `SSH_AUTH_SOCK`.
    Usual,
    /// No agent.
    Absent,
    /// The agent whose socket is at this path.
    Path(String),
}

/// The policy for unknown host keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostKeys {
    /// Reject the key.
    Known,
    /// Add the key to `known_hosts`.
    AcceptNew,
    /// Do not check host keys, because Vagrant machines get new ones each time.
    Unchecked,
}

/// How to reach a machine and log in to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Address or host name.
    pub host: String,
    /// The port of sshd.
    pub port: u16,
    /// The user to log in as.
    pub user: String,
    /// How the connection reaches the machine.
    pub via: Via,
    /// Key files to try, in this order; empty for the defaults.
    pub identities: Vec<String>,
    /// Certificates for these keys, besides those in `KEY-cert.pub`.
    pub certificates: Vec<String>,
    /// Whether the SSH agent may only use the keys of these files.
    pub only_identities: bool,
    pub agent: AgentSocket,
    /// Name and port under which the host's key is known.
    pub known_as: (String, u16),
    /// The user's `known_hosts` files; `None` for the defaults.
    pub known_hosts: Option<Vec<String>>,
    /// The system's `known_hosts` files; `None` for the defaults.
    pub system_known_hosts: Option<Vec<String>>,
    /// A file with keys that must not be accepted.
    pub revoked_keys: Option<String>,
    /// The policy for unknown host keys.
    pub host_keys: HostKeys,
    /// Configuration lines that `ssh` applies but this program ignores, each with its location.
    pub unread: Vec<String>,
}

/// A configuration line that cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct RouteError {
    place: String,
    problem: String,
}

/// The values of OpenSSH's tokens, such as `%h`.
struct Tokens<'a> {
    here: &'a LocalUser<'a>,
    named: &'a str,
    /// The name under which the host's key is known.
    alias: &'a str,
    host: &'a str,
    port: u16,
    user: &'a str,
}

impl Tokens<'_> {
    fn get(&self, token: char) -> Option<String> {
        Some(match token {
            '%' => "%".to_owned(),
            'h' => self.host.to_owned(),
            'n' => self.named.to_owned(),
            'k' => self.alias.to_owned(),
            'p' => self.port.to_string(),
            'r' => self.user.to_owned(),
            'u' => self.here.user.to_owned(),
            'i' => self.here.uid.to_string(),
            'd' => self.here.home?.to_owned(),
            'l' => self.here.hostname.to_owned(),
            'L' => self.here.hostname.split('.').next()?.to_owned(),
            _ => return None,
        })
    }

    /// Expands tokens such as `%h`.
    fn replace(&self, text: &str, line: &Line) -> Result<String, RouteError> {
        let mut replaced = String::new();
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            if letter != '%' {
                replaced.push(letter);
                continue;
            }
            let token = letters.next().unwrap_or(' ');
            let value = self.get(token);
            replaced += &value
                .ok_or_else(|| wrong(line, format!("`%{token}` is not supported in {}", line.keyword)))?;
        }
        Ok(replaced)
    }

    /// Expands `~`, `${VARIABLE}` and tokens such as `%h` in a path.
    fn path(&self, text: &str, line: &Line) -> Result<String, RouteError> {
        let mut path = String::new();
        let mut rest = text;
        if let Some(below) = rest.strip_prefix("~/") {
            path =
                self.here.home.ok_or_else(|| wrong(line, "HOME is not set".to_owned()))?.replace('%', "%%")
                    + "/";
            rest = below;
        }
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) =
                after.split_once('}').ok_or_else(|| wrong(line, "`${` has no closing `}`".to_owned()))?;
            let value =
                (self.here.variable)(name).ok_or_else(|| wrong(line, format!("{name} is not set")))?;
            path = path + before + &value.replace('%', "%%");
            rest = after;
        }
        self.replace(&(path + rest), line)
    }

    /// Returns the paths from all lines with this keyword, without duplicates.
    fn paths(&self, options: &Options<'_>, keyword: &str) -> Result<Vec<String>, RouteError> {
        let mut paths = Vec::new();
        for line in options.all(keyword) {
            let path = self.path(&line.words[0], line)?;
            if !paths.contains(&path) && line.words[0] != "none" {
                paths.push(path);
            }
        }
        Ok(paths)
    }

    /// The paths on the first line with this keyword.
    fn listed(&self, options: &Options<'_>, keyword: &str) -> Result<Option<Vec<String>>, RouteError> {
        let Some(line) = options.get(keyword) else { return Ok(None) };
        let paths = line.words.iter().filter(|word| *word != "none").map(|word| self.path(word, line));
        paths.collect::<Result<_, _>>().map(Some)
    }
}

fn wrong(line: &Line, problem: String) -> RouteError {
    RouteError { place: line.place.clone(), problem }
}

/// Whether a setting has one of these values, ignoring case.
fn is_set(options: &Options<'_>, keyword: &str, values: &[&str]) -> bool {
    options
        .get(keyword)
        .is_some_and(|line| values.iter().any(|value| line.words[0].eq_ignore_ascii_case(value)))
}

/// The port in the machine's entry, or else in the options.
fn port(target: &Target, options: &Options<'_>) -> Result<u16, RouteError> {
    match (target.port, options.get("Port")) {
        (Some(port), _) => Ok(port),
        (None, Some(line)) => {
            let port = line.words[0].parse().ok().filter(|port| *port > 0);
            port.ok_or_else(|| wrong(line, format!("`{}` is not a port", line.words[0])))
        }
        (None, None) => Ok(SSH_PORT),
    }
}

/// Evaluates the conditions that depend on the local machine, for one target.
struct LocalMatcher<'a> {
    target: &'a Target,
    user: Option<&'a str>,
    here: &'a LocalUser<'a>,
    machine: &'a dyn LocalMachine,
}

impl LocalMatcher<'_> {
    /// `options` are those before the line, which determine the values of its tokens.
    fn holds(
        &self,
        condition: LocalCondition<'_>,
        line: &Line,
        options: &Options<'_>,
    ) -> Result<bool, RouteError> {
        let result = match condition {
            LocalCondition::Exec(command) => {
                let (here, named) = (self.here, self.target.host.as_str());
                let host = &options.host_name(named);
                let alias = options.word("HostKeyAlias").unwrap_or(host);
                let user = self.user.or_else(|| options.word("User")).unwrap_or(here.user);
                let tokens = Tokens { here, named, alias, host, port: port(self.target, options)?, user };
                self.machine.succeeds(&tokens.replace(command, line)?)
            }
            LocalCondition::Network(list) => self.is_in_networks(list),
        };
        result.map_err(|problem| wrong(line, problem))
    }

    fn is_in_networks(&self, list: &str) -> Result<bool, String> {
        let addresses = self.machine.addresses()?;
        let mut found = false;
        for text in list.split(',') {
            let network = match text.parse() {
                Ok(address) => Network::of(address, u8::MAX),
                Err(_) => text.parse::<Network>().map_err(|error| error.to_string())?,
            };
            found |= addresses.iter().any(|address| network.contains(*address));
        }
        Ok(found)
    }
}

impl Route {
    /// Resolves the route to a machine. `files` is OpenSSH's configuration, the user's file first. `user` is
    /// the value of `--user`, which a user in the machine's entry overrides.
    ///
    /// # Errors
    /// If a configuration line cannot be applied.
    pub fn find(
        target: &Target,
        user: Option<&str>,
        files: &[Vec<Line>],
        here: &LocalUser<'_>,
    ) -> Result<Self, RouteError> {
        Self::find_on(None, target, user, files, here)
    }

    /// Like [`Self::find`]. With a `machine`, it also evaluates the conditions that depend on the local machine.
    pub(crate) fn find_on(
        machine: Option<&dyn LocalMachine>,
        target: &Target,
        user: Option<&str>,
        files: &[Vec<Line>],
        here: &LocalUser<'_>,
    ) -> Result<Self, RouteError> {
        let own = target.vagrant.as_ref().map(|text| [parse("vagrant ssh-config", text)]);
        let files = own.as_ref().map_or(files, |own| own.as_slice());
        let user = target.user.as_deref().or(user);
        let context = MatchContext { host: &target.host, user, local_user: here.user };
        let mut failure = None;
        let options = options_with(files, &context, &mut |condition, line, options| {
            let matcher =
                LocalMatcher { target, user, here, machine: machine.filter(|_| failure.is_none())? };
            matcher.holds(condition, line, options).map_err(|error| failure = Some(error)).ok()
        });
        if let Some(error) = failure {
            return Err(error);
        }
        let port = port(target, &options)?;
        let word = |keyword| options.word(keyword).map(str::to_owned);
        let user = user.map(str::to_owned).or_else(|| word("User")).unwrap_or_else(|| here.user.to_owned());
        let named = target.host.as_str();
        let alias = word("HostKeyAlias");
        let mut tokens =
            Tokens { here, named, alias: alias.as_deref().unwrap_or(named), host: named, port, user: &user };
        let host = match options.get("HostName") {
            Some(line) => tokens.replace(&line.words[0], line)?,
            None => named.to_owned(),
        };
        tokens.host = &host;
        let host_keys = if is_set(&options, "StrictHostKeyChecking", &["no", "off", "false"]) {
            if own.is_some() { HostKeys::Unchecked } else { HostKeys::AcceptNew }
        } else if is_set(&options, "StrictHostKeyChecking", &["accept-new"]) {
            HostKeys::AcceptNew
        } else {
            HostKeys::Known
        };
        let agent = match options.get("IdentityAgent") {
            None => AgentSocket::Usual,
            Some(line) => match line.words[0].as_str() {
                "SSH_AUTH_SOCK" => AgentSocket::Usual,
                "none" => AgentSocket::Absent,
                // `$NAME` names a variable that has the path.
                path => match path.strip_prefix('$').filter(|name| !name.starts_with('{')) {
                    Some(name) => (here.variable)(name).map_or(AgentSocket::Absent, AgentSocket::Path),
                    None => AgentSocket::Path(tokens.path(path, line)?),
                },
            },
        };
        Ok(Self {
            via: via(&options, &tokens)?,
            identities: tokens.paths(&options, "IdentityFile")?,
            certificates: tokens.paths(&options, "CertificateFile")?,
            only_identities: is_set(&options, "IdentitiesOnly", &["yes", "true"]),
            agent,
            known_as: alias.clone().map_or_else(|| (host.clone(), port), |alias| (alias, SSH_PORT)),
            known_hosts: tokens.listed(&options, "UserKnownHostsFile")?,
            system_known_hosts: tokens.listed(&options, "GlobalKnownHostsFile")?,
            revoked_keys: tokens.paths(&options, "RevokedHostKeys")?.into_iter().next(),
            host_keys,
            unread: unread(&options),
            host,
            port,
            user,
        })
    }
}

/// Whichever of `ProxyJump` and `ProxyCommand` comes first takes precedence.
fn via(options: &Options<'_>, tokens: &Tokens<'_>) -> Result<Via, RouteError> {
    let is_proxy = |line: &&Line| line.sets("ProxyJump") || line.sets("ProxyCommand");
    let Some(line) = options.lines().find(is_proxy).filter(|line| line.words[0] != "none") else {
        return Ok(Via::Direct);
    };
    if line.sets("ProxyCommand") {
        return Ok(Via::Command(tokens.replace(&line.rest, line)?));
    }
    let jump = |text: &str| {
        let text = text.trim().trim_start_matches("ssh://").trim_end_matches('/');
        Target::parse(&tokens.replace(text, line)?).map_err(|error| wrong(line, error.to_string()))
    };
    line.words[0].split(',').map(jump).collect::<Result<_, _>>().map(Via::Jumps)
}

/// The unsupported lines, such as "`BindAddress` in ~/.ssh/config line 3".
fn unread(options: &Options<'_>) -> Vec<String> {
    let is_enabled =
        |line: &&Line| !["no", "none", "any"].contains(&line.words[0].to_ascii_lowercase().as_str());
    let settings = UNREAD.iter().filter_map(|keyword| options.get(keyword).filter(is_enabled));
    let describe = |line: &Line| format!("`{}` in {}", line.keyword, line.place);
    let conditions = options.unread.iter().map(|line| format!("`Match {}` in {}", line.rest, line.place));
    settings.map(describe).chain(conditions).collect()
}

#[cfg(test)]
mod tests {
    use super::{AgentSocket, HostKeys, LocalUser, Route, Via};
    use crate::model::machines::Target;
    use crate::model::ssh_config::parse;

    fn variable(name: &str) -> Option<String> {
        (name == "KEYS").then(|| "/50%".to_owned())
    }

    fn here() -> LocalUser<'static> {
        LocalUser {
            home: Some("/home/me"),
            user: "me",
            uid: 7,
            hostname: "desk.example",
            variable: &variable,
        }
    }

    #[track_caller]
    fn find(spoken: &str, text: &str) -> Route {
        let files = [parse("~/.ssh/config", text)];
        Route::find(&Target::parse(spoken).unwrap(), None, &files, &here()).unwrap()
    }

    #[test]
    fn ssh_configuration_fills_in_what_the_target_omits() {
        let text = "Host web\nHostName %h.example.com\nUser core\nPort 2222\nIdentityFile ~/.ssh/%n-%r\n\
                    IdentityFile ${KEYS}/key\nIdentitiesOnly yes\nProxyJump a,you@b:23\nProxyCommand no\n\
                    Host *\nIdentityFile ~/.ssh/%n-%r\nIdentityAgent \"~/a gent\"\nStrictHostKeyChecking no\n";
        let route = find("web", text);
        assert_eq!((route.host.as_str(), route.port, route.user.as_str()), ("web.example.com", 2222, "core"));
        assert_eq!(route.known_as, ("web.example.com".to_owned(), 2222));
        assert_eq!(route.identities, ["/home/me/.ssh/web-core", "/50%/key"]);
        assert_eq!(route.agent, AgentSocket::Path("/home/me/a gent".to_owned()));
        assert!(route.only_identities && route.host_keys == HostKeys::AcceptNew);
        let jumps = ["a", "you@b:23"].map(|jump| Target::parse(jump).unwrap());
        assert_eq!(route.via, Via::Jumps(jumps.to_vec()));
        let route = find("root@web:24", text);
        assert_eq!((route.port, route.user.as_str()), (24, "root"));
        let route = find("db", text);
        assert_eq!((route.host.as_str(), route.port, route.user.as_str()), ("db", 22, "me"));
        assert_eq!((route.via, route.unread), (Via::Direct, Vec::<String>::new()));
    }

    #[test]
    fn supports_proxy_command_and_host_key_alias() {
        let text = "Host x\nProxyCommand ssh -W \"%h:%p\" gate\nProxyJump b\nHostKeyAlias farm\n";
        let route = find("x:24", text);
        assert_eq!(route.via, Via::Command("ssh -W \"x:24\" gate".to_owned()));
        assert_eq!(route.known_as, ("farm".to_owned(), 22));
        for (text, file) in [(text, "farm"), ("HostName 10.0.0.1\n", "x")] {
            let route = find("x", &format!("{text}UserKnownHostsFile ~/.ssh/known_hosts.d/%k\n"));
            assert_eq!(route.known_hosts, Some(vec![format!("/home/me/.ssh/known_hosts.d/{file}")]));
        }
        assert_eq!(find("x", "ProxyJump none\nProxyCommand y\n").via, Via::Direct);
    }

    #[test]
    fn reports_unsupported_and_invalid_lines() {
        let route = find("x", "BindAddress 10.0.0.1\nAddressFamily any\nMatch exec \"test x\"\nPort 1\n");
        let want =
            ["`BindAddress` in ~/.ssh/config line 1", "`Match exec \"test x\"` in ~/.ssh/config line 3"];
        assert_eq!((route.unread, route.port), (want.map(str::to_owned).to_vec(), 22));
        for (text, want) in [
            ("Port ssh", "~/.ssh/config line 1: `ssh` is not a port"),
            ("\nIdentityFile %C", "~/.ssh/config line 2: `%C` is not supported in IdentityFile"),
            ("IdentityFile ${NO}/x", "~/.ssh/config line 1: NO is not set"),
            ("ProxyJump a b,-x", ""),
            ("ProxyJump a,-x", "~/.ssh/config line 1: `-x` is not a valid machine"),
        ] {
            let files = [parse("~/.ssh/config", text)];
            let found = Route::find(&Target::parse("x").unwrap(), None, &files, &here());
            let error = found.map_or_else(|error| error.to_string(), |_| String::new());
            assert!(error.starts_with(want) && error.is_empty() == want.is_empty(), "{text}: {error}");
        }
    }

    #[test]
    fn vagrant_machine_uses_its_own_configuration() {
        let text = "Host host-1\n  HostName 127.0.0.1\n  User core\n  Port 2222\n  UserKnownHostsFile /dev/null\n  \
                    StrictHostKeyChecking no\n  PasswordAuthentication no\n  IdentityFile \"/a b/key\"\n";
        let files = [parse("~/.ssh/config", "User me\nHostName elsewhere\n")];
        let target = Target::of_vagrant("host-1", text.to_owned());
        let route = Route::find(&target, None, &files, &here()).unwrap();
        assert_eq!((route.host.as_str(), route.port, route.user.as_str()), ("127.0.0.1", 2222, "core"));
        assert_eq!((route.identities, route.host_keys), (vec!["/a b/key".to_owned()], HostKeys::Unchecked));
    }
}
