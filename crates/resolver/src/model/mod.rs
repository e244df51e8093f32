//! The systemd-resolved configuration that forwards queries to the agent: the modes for different versions,
//! and the content of the files.
//!
//! All files except Docker's and Podman's are under `/run`, so that after a reboot the machine first uses its own
//! DNS servers again.

pub mod bridge;
pub mod docker;
pub mod firewall;
pub mod podman;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// File of [`Mode::DropIn`] and [`Mode::Plain`]. The name sorts first so that the agent is the first server
/// to be queried. consul-coreos uses the same name.
pub const DROP_IN: &str = "/run/systemd/resolved.conf.d/00-consul-dns.conf";
/// File of [`Mode::Delegate`].
pub const DELEGATE: &str = "/run/systemd/dns-delegate.d/00-consul.dns-delegate";
/// File that makes the resolver answer containers.
pub const CONTAINERS: &str = "/run/systemd/resolved.conf.d/01-consul-containers.conf";
/// Marker file that exists until the resolver has loaded its changed files, and records whether that needs a
/// reload or a restart. It is in the resolver's directory because the unit may write there; the resolver only
/// reads `*.conf`.
pub const UNSETTLED: &str = "/run/systemd/resolved.conf.d/02-consul.unsettled";
/// File that makes systemd-networkd ignore [`LINK`]. The resolver accepts no settings for links that networkd
/// manages.
pub const UNMANAGED: &str = "/run/systemd/network/00-consul-dns.network";
/// The resolver's unit.
pub const RESOLVER: &str = "systemd-resolved.service";
/// The network link that this program creates for the resolver.
pub const LINK: &str = "cdns0";
/// The link's address. It is link-local (RFC 3927), so it does not collide with the machine's networks. Containers on every
/// bridge can reach it.
pub const LINK_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 1);
/// The default port of DNS.
pub const STANDARD_PORT: u16 = 53;

/// The Debian packages for systemd-resolved and its NSS module. Ubuntu installs both by default.
pub const PACKAGES: &str = "systemd-resolved libnss-resolve";
/// Shell command that copies the DNS servers from /etc/resolv.conf to the resolver's configuration, so that
/// they stay in use after that file is replaced. If the file lists only loopback addresses, an earlier copy
/// is kept. The command contains no `$`, `%`, `\`, `!` or `'`, because it is also embedded in units, scripts
/// and hints. The umask makes the copy readable by the resolver, which does not run as root.
pub const KEEP_SERVERS: &str = "( umask 022; if grep -s \"^nameserver\" /etc/resolv.conf | grep -q -v \"[[:space:]]127[.]\"; then \
     mkdir -p /etc/systemd/resolved.conf.d && { echo \"[Resolve]\"; \
     sed -n -e \"/^nameserver[[:space:]]*127[.]/d\" -e \"s/^nameserver[[:space:]]*/DNS=/p\" \
     -e \"s/^search[[:space:]]*/Domains=/p\" /etc/resolv.conf; } >/etc/systemd/resolved.conf.d/50-kept.conf; fi )";

/// First version with `dns-delegate` files (systemd.dns-delegate(5)).
const DELEGATE_SINCE: u32 = 258;
/// First version that can answer on addresses other than 127.0.0.53 (resolved.conf(5)).
pub const CONTAINERS_SINCE: u32 = 247;
/// First version that accepts a port after a server's address (systemd's NEWS).
pub const PORTS_SINCE: u32 = 246;
/// First version with a stub resolver at 127.0.0.53 (systemd's NEWS). With older versions, programs query the
/// configured servers directly and would send every query to the agent.
const STUB_SINCE: u32 = 231;
/// First version with drop-in files (systemd's NEWS).
const DROP_INS_SINCE: u32 = 218;

/// How the resolver is configured to forward queries to the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A `dns-delegate` file: only names in the domain go to the agent. Needs a reload, but no restart.
    Delegate,
    /// Settings of our own network link: only names in the domain go to the agent. Needs neither files nor a restart.
    Link,
    /// A drop-in for resolved.conf: the agent is added to the machine's DNS servers, and may get other queries too.
    DropIn,
    /// Like [`Mode::DropIn`], for a resolver that accepts no port in server addresses: the agent must use
    /// port 53.
    Plain,
}

impl Mode {
    /// The value of `--mode`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Delegate => "delegate",
            Self::Link => "link",
            Self::DropIn => "drop-in",
            Self::Plain => "plain",
        }
    }

    fn since(self) -> u32 {
        match self {
            Self::Delegate => DELEGATE_SINCE,
            Self::Link | Self::DropIn => PORTS_SINCE,
            Self::Plain => DROP_INS_SINCE,
        }
    }

    /// Returns the requested mode, or else the best one for this version of systemd.
    ///
    /// # Errors
    /// If this version does not support the mode or the agent's port.
    pub fn choose(requested: Option<Self>, version: u32, port: u16) -> Result<Self, ModeError> {
        let mode = match requested {
            Some(mode) if version < mode.since() => return Err(ModeError::Version { mode, version }),
            Some(mode) => mode,
            None if version >= DELEGATE_SINCE => Self::Delegate,
            None if version >= PORTS_SINCE => Self::Link,
            None if version >= STUB_SINCE => Self::Plain,
            None => return Err(ModeError::NoStub(version)),
        };
        if mode == Self::Plain && port != STANDARD_PORT {
            return Err(ModeError::Port { version, port });
        }
        Ok(mode)
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// Why this version of systemd cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModeError {
    /// The mode needs a newer version.
    #[error("mode {mode} needs systemd {}, this machine has {version}", mode.since())]
    Version {
        /// The requested mode.
        mode: Mode,
        /// The installed version.
        version: u32,
    },
    /// The resolver can only use port 53.
    #[error(
        "the resolver of this machine (systemd {version}) can only query the agent on port 53, not {port}"
    )]
    Port {
        /// The installed version.
        version: u32,
        /// The agent's port.
        port: u16,
    },
    /// There is no stub resolver, so programs query the DNS servers directly.
    #[error("systemd {0} cannot send queries for a single domain to the agent")]
    NoStub(u32),
}

impl ModeError {
    /// The hint for this error.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Version { .. } => "omit --mode: then the best mode for this version is used",
            Self::Port { .. } => {
                "start the agent with `--dns-port 53` and add --dns-port 53 here; for units, use `corediscover units \
                 --dns-port 53`"
            }
            Self::NoStub(_) => {
                "upgrade to systemd 231, or use `--mode plain --dns-port 53`. In that mode the agent receives all \
                 DNS queries, so start it with `--dns-port 53` and a `--recursor`"
            }
        }
    }
}

/// The machine-wide value in the output of `resolvectl dnssec` or `resolvectl dnsovertls`, whose first line is `Global: no`.
pub fn machine_wide(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.trim_start().strip_prefix("Global:")).map(str::trim)
}

/// Parses the first line of `systemctl --version`: `systemd 252 (252.38-1~deb12u1)`.
pub fn version(text: &str) -> Option<u32> {
    let word = text.split_whitespace().nth(1)?;
    let digits = word.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// The agent's DNS server and its domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Address of the agent's DNS.
    pub agent: SocketAddr,
    /// The domain, without a dot at its start or end.
    pub domain: String,
}

impl Target {
    /// The address for resolved.conf and resolvectl. Port 53 is omitted, because old versions accept no port.
    pub fn server(&self) -> String {
        if self.agent.port() == STANDARD_PORT { self.agent.ip().to_string() } else { self.agent.to_string() }
    }

    /// The domain as a routing-only domain, which is not used as a search domain.
    pub fn route(&self) -> String {
        format!("~{}", self.domain)
    }

    /// The text of [`DROP_IN`].
    pub fn drop_in(&self) -> String {
        format!("[Resolve]\nDNS={}\nDomains={}\n", self.server(), self.route())
    }

    /// The text of [`DELEGATE`].
    pub fn delegate(&self) -> String {
        format!("[Delegate]\nDNS={}\nDomains={}\n", self.server(), self.route())
    }
}

/// The text of [`CONTAINERS`]. The resolver can listen on addresses that do not exist yet (`IP_FREEBIND`).
pub fn containers(addresses: &[IpAddr]) -> String {
    let lines = addresses.iter().map(|address| format!("DNSStubListenerExtra={address}\n"));
    format!("[Resolve]\n{}", lines.collect::<String>())
}

/// Reads the addresses back from the text of [`CONTAINERS`].
pub fn container_addresses(text: &str) -> Vec<IpAddr> {
    let values = text.lines().filter_map(|line| line.strip_prefix("DNSStubListenerExtra="));
    values.filter_map(|value| value.parse().ok()).collect()
}

/// The text of [`UNMANAGED`].
pub fn unmanaged() -> String {
    format!("[Match]\nName={LINK}\n\n[Link]\nUnmanaged=yes\n")
}

#[cfg(test)]
mod tests {
    use super::{Mode, ModeError, Target, container_addresses, containers, machine_wide, version};

    fn target(agent: &str) -> Target {
        Target { agent: agent.parse().unwrap(), domain: "consul".to_owned() }
    }

    #[test]
    fn each_version_gets_its_best_mode() {
        for (number, port, mode) in [
            (260, 8600, Mode::Delegate),
            (258, 53, Mode::Delegate),
            (257, 8600, Mode::Link),
            (246, 8600, Mode::Link),
            (245, 53, Mode::Plain),
            (231, 53, Mode::Plain),
        ] {
            assert_eq!(Mode::choose(None, number, port), Ok(mode), "{number}");
        }
        assert_eq!(Mode::choose(None, 245, 8600), Err(ModeError::Port { version: 245, port: 8600 }));
        assert_eq!(Mode::choose(None, 225, 53), Err(ModeError::NoStub(225)));
    }

    #[test]
    fn a_requested_mode_is_used_if_the_version_supports_it() {
        assert_eq!(Mode::choose(Some(Mode::DropIn), 258, 8600), Ok(Mode::DropIn));
        assert_eq!(Mode::choose(Some(Mode::Plain), 225, 53), Ok(Mode::Plain));
        let refused = Mode::choose(Some(Mode::Delegate), 252, 8600).unwrap_err();
        assert_eq!(refused.to_string(), "mode delegate needs systemd 258, this machine has 252");
        assert!(Mode::choose(Some(Mode::Plain), 252, 8600).is_err());
    }

    #[test]
    fn the_files_name_the_agent_and_route_only_its_domain() {
        assert_eq!(target("127.0.0.1:8600").drop_in(), "[Resolve]\nDNS=127.0.0.1:8600\nDomains=~consul\n");
        assert_eq!(target("[fd00::7]:8600").delegate(), "[Delegate]\nDNS=[fd00::7]:8600\nDomains=~consul\n");
        assert_eq!(target("[fd00::7]:53").server(), "fd00::7", "old resolvers accept no port");
    }

    #[test]
    fn machine_wide_ignores_per_link_settings() {
        let text = "Global: allow-downgrade\nLink 2 (eth0): no\nLink 3 (cdns0): no\n";
        assert_eq!(machine_wide(text), Some("allow-downgrade"));
        assert_eq!(machine_wide("Link 2 (eth0): no\n"), None);
    }

    #[test]
    fn the_version_is_read_from_systemctls_output() {
        assert_eq!(version("systemd 252 (252.38-1~deb12u1)\n+PAM +AUDIT\n"), Some(252));
        assert_eq!(version("systemd 258~rc2 (258~rc2)"), Some(258));
        assert_eq!(version("systemd"), None);
    }

    #[test]
    fn the_addresses_for_containers_are_read_back() {
        let addresses = ["169.254.53.1".parse().unwrap(), "172.17.0.1".parse().unwrap()];
        assert_eq!(container_addresses(&containers(&addresses)), addresses);
    }
}
