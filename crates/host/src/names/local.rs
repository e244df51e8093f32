//! Resolves names that need no DNS query: literals, `/etc/hosts`, `localhost` and the machine's host name.
//! The results have port 0; `SocketAddr` is used because it can hold an IPv6 zone.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use corediscover_base::address::is_container_interface;

use crate::interfaces;

const HOSTS: &str = "/etc/hosts";

/// Parses an address literal, with or without brackets. IPv4 may have the short forms of `inet_aton`, such as `127.1`.
pub(super) fn literal(host: &str) -> Option<SocketAddr> {
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    address(host).or_else(|| {
        let is_numeric = host.starts_with(|first: char| first.is_ascii_digit())
            && host.bytes().all(|byte| byte.is_ascii_hexdigit() || b".xX".contains(&byte));
        let url = is_numeric.then(|| reqwest::Url::parse(&format!("http://{host}")).ok())??;
        address(url.host_str()?)
    })
}

/// Parses an IP address. An IPv6 address may have a zone, which is an interface's name or index: `fe80::1%eth0`.
pub(super) fn address(text: &str) -> Option<SocketAddr> {
    let Some((ip, zone)) = text.split_once('%') else { return Some(SocketAddr::new(text.parse().ok()?, 0)) };
    let ip = ip.parse().ok()?;
    let index = nix::net::if_::if_nametoindex(zone).ok().or_else(|| zone.parse().ok())?;
    Some(SocketAddrV6::new(ip, 0, 0, index).into())
}

/// Looks up a name in `/etc/hosts`. `localhost` and the names below it need no entry (RFC 6761).
pub(super) fn find(host: &str) -> Option<Vec<SocketAddr>> {
    let name = canonical(host);
    let found = in_hosts(&read(HOSTS), &name);
    if !found.is_empty() {
        return Some(found);
    }
    let last_label = name.strip_suffix(".localdomain").unwrap_or(&name).rsplit('.').next();
    (last_label == Some("localhost")).then(loopback)
}

/// Returns this machine's addresses if `host` is its host name, as `nss-myhostname` does.
pub(super) fn own_addresses(host: &str) -> Option<Vec<SocketAddr>> {
    if canonical(host) != canonical(&crate::name().ok()?) {
        return None;
    }
    let mut own = interfaces::addresses().unwrap_or_default();
    own.retain(|(_, ip)| match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    });
    if let Ok(facts) = crate::address::facts() {
        let is_default = |interface: &String| facts.default_interface.as_ref() == Some(interface);
        own.sort_by_key(|(interface, _)| (!is_default(interface), is_container_interface(interface, &facts)));
    }
    let own: Vec<SocketAddr> = own.into_iter().map(|(_, ip)| SocketAddr::new(ip, 0)).collect();
    Some(if own.is_empty() { loopback() } else { own })
}

/// Reads a configuration file. As in glibc, a file that cannot be read counts as empty.
pub(super) fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn canonical(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

fn loopback() -> Vec<SocketAddr> {
    vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()]
}

fn in_hosts(hosts: &str, name: &str) -> Vec<SocketAddr> {
    let entry = |line: &str| {
        let mut fields = line.split('#').next()?.split_ascii_whitespace();
        let ip = fields.next()?;
        let matches = |alias: &str| alias.strip_suffix('.').unwrap_or(alias).eq_ignore_ascii_case(name);
        fields.any(matches).then(|| address(ip))?
    };
    hosts.lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::{in_hosts, literal};

    #[test]
    fn literals_may_have_brackets_zones_and_short_forms() {
        for (text, expected) in [
            ("10.0.0.1", Some("10.0.0.1:0")),
            ("127.1", Some("127.0.0.1:0")),
            ("0", Some("0.0.0.0:0")),
            ("[::1]", Some("[::1]:0")),
            ("fe80::1%lo", Some("[fe80::1%1]:0")),
            ("[fe80::1%7]", Some("[fe80::1%7]:0")),
            ("fe80::1%no-such-link", None),
            ("3f2a9c1b7d4e", None),
            ("1.example", None),
            ("", None),
        ] {
            assert_eq!(literal(text).map(|address| address.to_string()).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn uses_all_matching_hosts_lines_and_skips_malformed_lines() {
        let hosts =
            "# 10.0.0.9 db_1\nnonsense db_1\n10.0.0.1\tdb.example DB_1 # web\r\n\nfd00::1 db_1.\n10.0.0.2\n";
        let found: Vec<String> = in_hosts(hosts, "db_1").iter().map(|found| found.ip().to_string()).collect();
        assert_eq!(found, ["10.0.0.1", "fd00::1"]);
        assert_eq!(in_hosts(hosts, "web"), []);
    }
}
