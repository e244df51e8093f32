//! Parses and resolves the agent addresses that users specify.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_host::hint::{causes, fault};
use corediscover_host::names;

/// Timeout of a DNS lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses joined per name. One is enough; the others help when some machines are down.
const ADDRESSES_PER_NAME_MAX: usize = 64;
const ADVICE: &str = "list each machine as HOST or HOST:PORT, or use a DNS name that resolves to all of them";

/// A parsed host and port.
#[derive(Debug, PartialEq, Eq)]
struct HostPort<'a> {
    host: &'a str,
    port: u16,
}

/// Resolves `text` (a host with an optional port) to all its socket addresses.
pub async fn resolve(text: &str, default_port: u16) -> anyhow::Result<Vec<SocketAddr>> {
    let HostPort { host, port } = parse(text, default_port)?;
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, names::resolve(host, port));
    let found = lookup
        .await
        .map_err(|_| anyhow::anyhow!("no answer from the name server within {LOOKUP_TIMEOUT:?}"))
        .and_then(|found| found.map_err(anyhow::Error::from))
        .with_context(|| format!("cannot look up {host}"))?;
    let mut addresses: Vec<SocketAddr> = found.into_iter().take(ADDRESSES_PER_NAME_MAX).collect();
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}

/// Returns a warning if no agent can ever be joined at `text`. Host names are not resolved.
pub fn join_warning(text: &str) -> Option<String> {
    let error = parse(text, 0).err()?;
    Some(format!("retry_join: {}, so the agent cannot join through this entry; {ADVICE}", causes(&error)))
}

/// Returns `text` without the arguments of cloud auto-join, which may include credentials.
pub fn without_credentials(text: &str) -> &str {
    provider(text).unwrap_or(text)
}

fn provider(text: &str) -> Option<&str> {
    text.split_whitespace().find(|word| word.starts_with("provider="))
}

fn parse(text: &str, default_port: u16) -> anyhow::Result<HostPort<'_>> {
    let text = text.trim();
    if let Some(provider) = provider(text) {
        return Err(fault(format!("cloud auto-join (`{provider}`) is not supported"), ADVICE));
    }
    if text.contains("{{") {
        return Err(fault(format!("templates (`{text}`) are not supported in join addresses"), ADVICE));
    }
    if text.contains([' ', ',', '/']) {
        return Err(fault(format!("`{text}` is not a single address"), ADVICE));
    }
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) =
            rest.split_once(']').with_context(|| format!("`{text}` lacks a closing bracket"))?;
        match rest.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if rest.is_empty() => (host, None),
            None => bail!("`{text}` is not an address"),
        }
    } else {
        match text.split_once(':') {
            Some((host, port)) if !port.contains(':') => (host, Some(port)),
            // Several colons without brackets: an IPv6 address.
            Some(_) | None => (text, None),
        }
    };
    if host.is_empty() {
        bail!("`{text}` has no host");
    }
    let port = match port {
        Some(port) => port.parse().with_context(|| format!("`{port}` is not a port"))?,
        None => default_port,
    };
    Ok(HostPort { host, port })
}

/// Parses an address from a bootstrap certificate, with or without a port.
pub fn rpc_address(text: &str, port: u16) -> anyhow::Result<SocketAddr> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address);
    }
    let ip: IpAddr = text
        .trim_matches(['[', ']'])
        .parse()
        .with_context(|| format!("the bootstrap certificate contains `{text}`, which is not an address"))?;
    Ok(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::{HostPort, parse, resolve};

    #[test]
    fn parses_hosts_ports_and_brackets() {
        let good = [
            ("10.0.0.1", "10.0.0.1", 8301),
            (" 10.0.0.1:9 ", "10.0.0.1", 9),
            ("n1.example", "n1.example", 8301),
            ("n1.example:7000", "n1.example", 7000),
            ("fd00::1", "fd00::1", 8301),
            ("[fd00::1]", "fd00::1", 8301),
            ("[fd00::1]:7000", "fd00::1", 7000),
        ];
        for (text, host, port) in good {
            assert_eq!(parse(text, 8301).unwrap(), HostPort { host, port }, "{text}");
        }
        for text in ["", ":8301", "[fd00::1", "[fd00::1]x", "n1:port", "n1:70000", "provider=aws tag=x"] {
            assert!(parse(text, 8301).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn a_name_is_looked_up() {
        let found = resolve("localhost:17", 8301).await.unwrap();
        assert!(found.iter().all(|address| address.ip().is_loopback() && address.port() == 17));
    }
}
