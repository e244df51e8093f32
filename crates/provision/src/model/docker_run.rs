//! `cmd:run`: prints the docker command that starts an agent container, as the image progrium/consul did.
//!
//! The output matches that image's byte for byte, including tabs, because scripts run it as
//! `$(docker run --rm IMAGE cmd:run 10.0.0.1 -d)`. The container publishes DNS on port 53 of the bridge. The
//! agent inside must listen on 0.0.0.0, with DNS on port 53.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use corediscover_base::installation::DATA_DIR_VARIABLE;

use super::shell::{WordError, eval_word};
use super::spec::KEY_FILE;

/// The default image.
pub const IMAGE_DEFAULT: &str = "corediscover";
/// The default name of the container. It can be overridden by a `--name` among the arguments for docker.
pub const NAME_DEFAULT: &str = "consul";
/// The container's host name, to be replaced by the shell that runs the command.
const HOSTNAME_VARIABLE: &str = "$HOSTNAME";
/// The ports published on the machine's address: server RPC, gossip, WAN gossip, Consul's old RPC, HTTP.
const PORTS: [&str; 7] =
    ["8300:8300", "8301:8301", "8301:8301/udp", "8302:8302", "8302:8302/udp", "8400:8400", "8500:8500"];

/// An error that prevents the docker command from being generated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DockerRunError {
    /// The separator is a colon, which IPv6 addresses contain too.
    #[error(
        "`{0}` could be an IPv6 address or several addresses: write IPv6 in brackets, as in [fd00::1]::[fd00::2]"
    )]
    AmbiguousColons(String),
    /// Neither an address nor a host name.
    #[error(
        "`{0}` is not an address: the form is ADVERTISE[::JOIN[::client]], for example 10.0.0.2::10.0.0.1"
    )]
    Address(String),
    /// There is nothing before the first separator.
    #[error("the address to advertise is missing: the form is ADVERTISE[::JOIN[::client]]")]
    NoAddress,
    /// A bracket is followed by something other than a separator.
    #[error("`{0}` cannot follow a bracket: the form is [ADVERTISE][::[JOIN][::client]]")]
    AfterBracket(String),
    /// Not a valid number of servers.
    #[error("`{0}` is not a number of servers: EXPECT and --expect take 1, 3, 5 …")]
    Expect(String),
    /// The argument cannot be quoted safely for the shell.
    #[error("the argument {argument:?} cannot be printed: {reason}")]
    Word {
        argument: String,
        /// Why the shell would change it.
        reason: WordError,
    },
}

/// An address or host name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    /// An IPv6 address, which needs brackets before a port.
    V6(Ipv6Addr),
    /// An IPv4 address or a host name.
    Plain(String),
}

impl Host {
    fn parse_plain(text: &str) -> Result<Self, DockerRunError> {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let numeric = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if text.is_empty()
            || text.starts_with('-')
            || !text.bytes().all(plain)
            || (numeric && text.parse::<Ipv4Addr>().is_err())
        {
            return Err(DockerRunError::Address(text.to_owned()));
        }
        Ok(Self::Plain(text.to_owned()))
    }

    /// The value of `-p` that publishes these ports.
    fn published(&self, ports: &str) -> String {
        match self {
            Self::V6(address) => format!("[{address}]:{ports}"),
            Self::Plain(text) => format!("{text}:{ports}"),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::V6(address) => address.fmt(f),
            Self::Plain(text) => f.write_str(text),
        }
    }
}

impl From<IpAddr> for Host {
    fn from(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self::Plain(address.to_string()),
            IpAddr::V6(address) => Self::V6(address),
        }
    }
}

/// The first argument: `ADVERTISE[SEP JOIN[SEP CLIENT]]`, where SEP is `:` or `::`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunSpec {
    /// The address that the agent advertises.
    pub advertise: Host,
    /// An agent to join. Without it, the agent waits for the other servers.
    pub join: Option<Host>,
    /// Whether the agent is a client and not a server.
    pub client: bool,
}

impl FromStr for RunSpec {
    type Err = DockerRunError;

    fn from_str(text: &str) -> Result<Self, DockerRunError> {
        let (advertise, rest) = take_host(text)?;
        let advertise = advertise.ok_or(DockerRunError::NoAddress)?;
        let (join, rest) = match rest {
            None => (None, None),
            Some(rest) => take_host(rest)?,
        };
        Ok(Self { advertise, join, client: rest.is_some_and(|rest| !rest.trim_matches(':').is_empty()) })
    }
}

/// Splits `text` into the leading host (`None` if `text` starts with a separator) and the rest after the
/// separator.
fn take_host(text: &str) -> Result<(Option<Host>, Option<&str>), DockerRunError> {
    if let Some(inner) = text.strip_prefix('[') {
        let fault = || DockerRunError::Address(text.to_owned());
        let (address, rest) = inner.split_once(']').ok_or_else(fault)?;
        let address = address.parse().map_err(|_| fault())?;
        let rest = match rest.strip_prefix(':') {
            Some(rest) => Some(rest.strip_prefix(':').unwrap_or(rest)),
            None if rest.is_empty() => None,
            None => return Err(DockerRunError::AfterBracket(rest.to_owned())),
        };
        return Ok((Some(Host::V6(address)), rest));
    }
    if looks_like_ipv6(text) {
        return Err(DockerRunError::AmbiguousColons(text.to_owned()));
    }
    let (host, rest) = match text.split_once(':') {
        None => (text, None),
        Some((host, rest)) => (host, Some(rest.strip_prefix(':').unwrap_or(rest))),
    };
    let host = if host.is_empty() { None } else { Some(Host::parse_plain(host)?) };
    Ok((host, rest))
}

/// Whether `text` starts with two groups of hex digits or is a valid IPv6 address.
fn looks_like_ipv6(text: &str) -> bool {
    let is_group = |field: &str| field.len() <= 4 && field.bytes().all(|byte| byte.is_ascii_hexdigit());
    let groups =
        text.split(':').take_while(|field| is_group(field)).filter(|field| !field.is_empty()).count();
    groups >= 2 || text.parse::<Ipv6Addr>().is_ok()
}

/// Parses the number of servers to wait for, from `EXPECT` or `--expect`.
///
/// # Errors
/// When it is not a positive number.
pub fn parse_expect(text: &str) -> Result<u32, DockerRunError> {
    match text.parse() {
        Ok(count) if count > 0 => Ok(count),
        _ => Err(DockerRunError::Expect(text.to_owned())),
    }
}

/// The parameters of the generated `docker run` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DockerRun {
    /// The first argument: addresses and mode.
    pub spec: RunSpec,
    /// The address of Docker's bridge, where DNS is published for other containers.
    pub bridge: IpAddr,
    /// Number of servers to wait for.
    pub expect: u32,
    pub image: String,
    pub name: String,
    /// The container's host name; `None` for `$HOSTNAME`, which the shell replaces.
    pub hostname: Option<String>,
    /// Extra arguments for `docker run`.
    pub arguments: Vec<String>,
    /// Whether the agent runs with `-secure`, and takes its key from the machine's [`KEY_FILE`].
    pub secure: bool,
}

impl DockerRun {
    /// Formats the command, including a trailing newline.
    ///
    /// # Errors
    /// When the shell would change an argument in `$(…)`.
    pub fn line(&self) -> Result<String, DockerRunError> {
        let bridge = Host::from(self.bridge);
        let ports = PORTS.iter().map(|ports| self.spec.advertise.published(ports));
        let dns_ports = ["53:53", "53:53/udp"].iter().map(|ports| bridge.published(ports));
        let hostname = match &self.hostname {
            None => HOSTNAME_VARIABLE.to_owned(),
            Some(name) => word(name)?,
        };
        let mut line = format!("eval docker run --name {} -h {hostname}", word(&self.name)?);
        for published in ports.chain(dns_ports) {
            line.push_str(" \t-p ");
            line.push_str(&word(&published)?);
        }
        let (mut arguments, mut secure_flags) = (Vec::new(), String::new());
        if self.secure {
            // Unlike `--volume`, `--mount` fails if the file is missing.
            arguments.push(format!("--mount=type=bind,source={KEY_FILE},target={KEY_FILE},readonly"));
            arguments.push(format!("--env={DATA_DIR_VARIABLE}=/data"));
            secure_flags = format!(" -secure -encrypt-file {KEY_FILE}");
        }
        let arguments = arguments.iter().chain(&self.arguments).map(|argument| word(argument));
        let arguments = arguments.collect::<Result<Vec<_>, _>>()?.join(" ");
        // For a client, the empty mode leaves two spaces, as in the output of progrium/consul.
        let mode = if self.spec.client { "" } else { "-server" };
        let meeting = match &self.spec.join {
            Some(join) => format!("-join {join}"),
            None => format!("-bootstrap-expect {}", self.expect),
        };
        let advertise = &self.spec.advertise;
        Ok(format!(
            "{line} \t{arguments} \t{} {mode} -advertise {advertise} {meeting}{secure_flags}\n",
            word(&self.image)?
        ))
    }
}

fn word(text: &str) -> Result<String, DockerRunError> {
    eval_word(text).map_err(|reason| DockerRunError::Word { argument: text.to_owned(), reason })
}

#[cfg(test)]
mod tests {
    use super::{DockerRun, DockerRunError, RunSpec, parse_expect};

    fn flags(spec: &str) -> String {
        let run = DockerRun {
            spec: spec.parse().unwrap(),
            bridge: "172.17.0.1".parse().unwrap(),
            expect: 3,
            image: "IMAGE".to_owned(),
            name: "consul".to_owned(),
            hostname: None,
            arguments: Vec::new(),
            secure: false,
        };
        let line = run.line().unwrap();
        line.split_once("\tIMAGE ").unwrap().1.trim_end().to_owned()
    }

    #[test]
    fn first_argument_determines_the_agent_flags() {
        assert_eq!(flags("10.0.0.2"), "-server -advertise 10.0.0.2 -bootstrap-expect 3");
        for spec in ["10.0.0.2:10.0.0.1", "10.0.0.2::10.0.0.1"] {
            assert_eq!(flags(spec), "-server -advertise 10.0.0.2 -join 10.0.0.1");
        }
        for spec in ["10.0.0.2:10.0.0.1:client", "10.0.0.2::10.0.0.1::client", "10.0.0.2:10.0.0.1:x:y"] {
            assert_eq!(flags(spec), " -advertise 10.0.0.2 -join 10.0.0.1");
        }
        for spec in ["10.0.0.2:::client", "10.0.0.2::::client"] {
            assert_eq!(flags(spec), " -advertise 10.0.0.2 -bootstrap-expect 3");
        }
        assert_eq!(flags("10.0.0.2:"), "-server -advertise 10.0.0.2 -bootstrap-expect 3");
        assert_eq!(flags("A:J:x:y"), " -advertise A -join J");
    }

    #[test]
    fn ipv6_addresses_are_accepted_in_brackets() {
        assert_eq!(flags("[fd00::1]"), "-server -advertise fd00::1 -bootstrap-expect 3");
        assert_eq!(flags("[fd00::1]::[fd00::2]"), "-server -advertise fd00::1 -join fd00::2");
        assert_eq!(flags("[fd00::1]:[fd00::2]:client"), " -advertise fd00::1 -join fd00::2");
        assert_eq!(flags("[fd00::1]:::client"), " -advertise fd00::1 -bootstrap-expect 3");
    }

    #[test]
    fn rejects_unbracketed_ipv6_and_shows_the_correct_form() {
        for spec in [
            "fd00::1",
            "fd00::",
            "::1",
            "fd00:1:2:3:4:5:6:7",
            "fd00::1::fd00::2",
            "10.0.0.1::fd00::2",
            "fd00::1::client",
        ] {
            let error = spec.parse::<RunSpec>().unwrap_err();
            assert!(matches!(error, DockerRunError::AmbiguousColons(_)), "{spec}: {error}");
            assert!(error.to_string().contains("[fd00::1]::[fd00::2]"), "{error}");
        }
    }

    #[test]
    fn rejects_invalid_addresses() {
        for spec in
            ["", ":10.0.0.1", "10.0.0", "10.0.0.1 ", "-d", "10.0.0.1::a;b", "[fd00::1", "[x]", "[fd00::1]x"]
        {
            assert!(spec.parse::<RunSpec>().is_err(), "{spec}");
        }
        assert_eq!(parse_expect("5"), Ok(5));
        for wrong in ["0", "-1", "three", ""] {
            assert!(parse_expect(wrong).is_err(), "{wrong}");
        }
    }
}
