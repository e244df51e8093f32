//! Reads resolv.conf(5) with glibc's defaults and limits. hickory's reader fails on a file without name servers, drops
//! IPv6 zones, and logs a warning for every option that it does not know.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::local::{address, read};

const RESOLV_CONF: &str = "/etc/resolv.conf";
const NSSWITCH: &str = "/etc/nsswitch.conf";
/// systemd-resolved keeps the address of its stub resolver and its search domains in this file.
const RESOLVED_STUB: &str = "/run/systemd/resolve/stub-resolv.conf";
const PORT: u16 = 53;
const SERVERS_MAX: usize = 3;

/// The settings of a stub resolver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ResolvConf {
    /// Never empty.
    pub(super) servers: Vec<SocketAddr>,
    search: Vec<String>,
    ndots: usize,
    /// The timeout of one query to one server.
    pub(super) timeout: Duration,
    pub(super) attempts: u8,
    pub(super) tcp_only: bool,
    pub(super) ipv4_only: bool,
}

impl ResolvConf {
    /// Returns the configurations to try in turn. With `nss-resolve`, other programs use systemd-resolved even if
    /// `/etc/resolv.conf` points elsewhere, and only systemd-resolved forwards the cluster's domain to the agent.
    pub(super) fn of_machine() -> Vec<Self> {
        let host_name = crate::name().unwrap_or_default();
        let overrides: String = [("search", "LOCALDOMAIN"), ("options", "RES_OPTIONS")]
            .iter()
            .filter_map(|(keyword, variable)| Some(format!("\n{keyword} {}", std::env::var(variable).ok()?)))
            .collect();
        let parse = |content: String| Self::parse(&(content + &overrides), &host_name);
        let own = parse(read(RESOLV_CONF));
        let stub = prefers_resolved(&read(NSSWITCH)).then(|| read(RESOLVED_STUB));
        let stub = stub.filter(|content| !content.is_empty()).map(parse);
        stub.filter(|stub| stub.servers != own.servers).into_iter().chain([own]).collect()
    }

    fn parse(content: &str, host_name: &str) -> Self {
        let mut parsed = Self {
            servers: Vec::new(),
            search: host_name.split_once('.').map(|(_, domain)| domain.to_owned()).into_iter().collect(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            tcp_only: false,
            ipv4_only: false,
        };
        for line in content.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_ascii_whitespace();
            match words.next() {
                Some("nameserver") => parsed.servers.extend(words.next().and_then(address)),
                Some("search" | "domain") => parsed.search = words.map(str::to_owned).collect(),
                Some("options") => words.for_each(|option| parsed.set(option)),
                _ => {}
            }
        }
        parsed.servers.truncate(SERVERS_MAX);
        if parsed.servers.is_empty() {
            parsed.servers.push((Ipv4Addr::LOCALHOST, PORT).into());
        }
        for server in &mut parsed.servers {
            server.set_port(PORT);
            // Linux sends to loopback in this case, and the response has to come from the address that was queried.
            if server.ip() == Ipv4Addr::UNSPECIFIED {
                server.set_ip(Ipv4Addr::LOCALHOST.into());
            }
        }
        parsed
    }

    fn set(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        match (name, value.parse::<u8>()) {
            ("ndots", Ok(dots)) => self.ndots = dots.min(15).into(),
            ("timeout", Ok(seconds)) => self.timeout = Duration::from_secs(seconds.clamp(1, 30).into()),
            ("attempts", Ok(attempts)) => self.attempts = attempts.clamp(1, 5),
            ("use-vc", _) => self.tcp_only = true,
            ("no-aaaa", _) => self.ipv4_only = true,
            _ => {}
        }
    }

    /// Returns the fully qualified names to query for `host`, in order and without the final dot.
    pub(super) fn candidates(&self, host: &str) -> Vec<String> {
        if let Some(absolute) = host.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let domains = self.search.iter().map(|domain| domain.trim_matches('.'));
        let mut names: Vec<String> =
            domains.filter(|domain| !domain.is_empty()).map(|domain| format!("{host}.{domain}")).collect();
        let position = if host.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, host.to_owned());
        names
    }
}

/// Whether the `hosts` line of nsswitch.conf has `resolve` before `dns`.
fn prefers_resolved(nsswitch: &str) -> bool {
    let hosts = nsswitch.lines().find_map(|line| line.split('#').next()?.trim_start().strip_prefix("hosts:"));
    let mut sources = hosts.unwrap_or_default().split_ascii_whitespace();
    sources.find(|source| ["resolve", "dns"].contains(source)) == Some("resolve")
}

#[cfg(test)]
mod tests {
    use super::{ResolvConf, prefers_resolved};

    #[test]
    fn empty_file_defaults_to_localhost_and_the_host_domain() {
        let parsed = ResolvConf::parse("", "one.example.org");
        assert_eq!(parsed.servers, ["127.0.0.1:53".parse().unwrap()]);
        assert_eq!(parsed.candidates("db"), ["db.example.org", "db"]);
    }

    #[test]
    fn bad_lines_are_skipped_and_the_last_search_list_applies() {
        let content = "; comment\nnameserver\nnameserver nonsense\nnameserver 10.0.0.1 # first\r\nlookup file bind\n\
                       nameserver fe80::1%lo\ndomain old\nsearch a. . b\noptions trust-ad ndots:2 timeout:0 attempts:x";
        let parsed = ResolvConf::parse(content, "one.example.org");
        assert_eq!(parsed.servers, ["10.0.0.1:53", "[fe80::1%1]:53"].map(|text| text.parse().unwrap()));
        assert_eq!((parsed.timeout.as_secs(), parsed.attempts), (1, 2));
        assert_eq!(parsed.candidates("x.y"), ["x.y.a", "x.y.b", "x.y"]);
        assert_eq!(parsed.candidates("x.y.z"), ["x.y.z", "x.y.z.a", "x.y.z.b"]);
        assert_eq!(parsed.candidates("x."), ["x"]);
    }

    #[test]
    fn systemd_resolved_is_preferred_only_before_dns() {
        assert!(prefers_resolved("passwd: files\nhosts: files resolve [!UNAVAIL=return] dns\n"));
        assert!(!prefers_resolved("# hosts: resolve\nhosts: files dns resolve\n"));
        assert!(!prefers_resolved(""));
    }
}
