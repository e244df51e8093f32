//! Evaluates the value of an address setting, using this machine's interfaces and routes.

use std::cell::OnceCell;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use corediscover_base::address::{
    AddressSource, Choice, Facts, Refusal, choose, choose_default, choose_public_v6, is_container_interface,
    template,
};
use corediscover_host::address;
use corediscover_host::hint::{WithHint as _, fault};

/// Where the HTTP API listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HttpAddress {
    /// An IP address, with the HTTP port.
    Ip(IpAddr),
    /// A unix socket.
    Unix(PathBuf),
}

/// This machine's interfaces and routes, read when a setting first needs them.
#[derive(Default)]
pub(super) struct Machine(OnceCell<Facts>);

impl Machine {
    pub(super) fn facts(&self) -> anyhow::Result<&Facts> {
        if let Some(facts) = self.0.get() {
            return Ok(facts);
        }
        let facts = address::facts()?;
        Ok(self.0.get_or_init(|| facts))
    }

    /// Expands the templates in `text`.
    pub(super) fn expand(&self, key: &str, text: &str) -> anyhow::Result<String> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        let expanded = template::expand(text, self.facts()?);
        expanded
            .with_context(|| format!("{key}: cannot evaluate the template {text}"))
            .hint("templates use go-sockaddr syntax, for example `{{ GetInterfaceIP \"eth0\" }}`")
    }

    pub(super) fn bind(&self, text: Option<&str>, dev: bool) -> anyhow::Result<IpAddr> {
        let text = text.unwrap_or(if dev { "127.0.0.1" } else { "0.0.0.0" });
        if text.is_empty() {
            bail!("bind_addr cannot be empty");
        }
        if text.starts_with("unix:") {
            bail!("bind_addr cannot be a unix socket");
        }
        let expanded = self.expand("bind_addr", text)?;
        match expanded.split_whitespace().collect::<Vec<_>>()[..] {
            [] => Err(fault(
                format!("bind_addr: the template {text} yields no address"),
                "`corediscover address` lists the addresses of this machine",
            )),
            [one] => ip("bind_addr", one),
            _ => Err(fault(
                "bind_addr cannot contain multiple addresses",
                "append `| limit 1` or `| attr \"address\"` to use only the first address",
            )),
        }
    }

    pub(super) fn advertise(
        &self,
        text: Option<&str>,
        bind: IpAddr,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<(IpAddr, Option<String>)> {
        let mut take = |choice: Result<Choice, Refusal>| {
            let choice = choice.map_err(address::refused)?;
            warnings.extend(choice.warning);
            anyhow::Ok((choice.address, Some(choice.reason)))
        };
        let Some(text) = text.filter(|text| !text.is_empty()) else {
            return match bind {
                IpAddr::V4(v4) if v4.is_unspecified() => take(choose_default(self.facts()?)),
                IpAddr::V6(v6) if v6.is_unspecified() => take(choose_public_v6(self.facts()?)),
                bind => Ok((bind, None)),
            };
        };
        if let Ok(address) = ip("advertise_addr", text) {
            if address.is_unspecified() {
                return Err(fault(
                    "Advertise address cannot be 0.0.0.0, :: or [::]",
                    "use the address at which the other machines can reach this one",
                ));
            }
            if address.is_multicast() || address == IpAddr::V4(Ipv4Addr::BROADCAST) {
                return Err(fault(
                    format!("advertise_addr: {address} is a multicast or broadcast address"),
                    "use the address at which the other machines can reach this one",
                ));
            }
            warnings.extend(self.doubt(address));
            return Ok((address, None));
        }
        let source: AddressSource = text.parse().map_err(|error| {
            fault(format!("advertise_addr: {error}"), "alternatively, use an IP address such as 10.0.0.1")
        })?;
        take(choose(&source, self.facts()?))
    }

    /// Returns a warning if `address` belongs to a container network interface.
    fn doubt(&self, address: IpAddr) -> Option<String> {
        let facts = self.facts().ok()?;
        let entry = facts.interface_of(address)?;
        is_container_interface(&entry.interface, facts).then(|| {
            format!(
                "the advertised address {address} belongs to the container network {}, which is local to this \
                machine and unreachable from other machines",
                entry.interface
            )
        })
    }

    /// Expands `text` and splits it into addresses. Fails if there are none.
    pub(super) fn words(&self, key: &str, text: &str) -> anyhow::Result<Vec<String>> {
        let words: Vec<String> = self.expand(key, text)?.split_whitespace().map(str::to_owned).collect();
        if words.is_empty() && text.contains("{{") {
            return Err(fault(
                format!("{key}: the template {text} yields no address"),
                "`corediscover address` lists the addresses of this machine",
            ));
        }
        if words.is_empty() {
            bail!("{key} cannot be empty");
        }
        Ok(words)
    }

    pub(super) fn http(&self, key: &str, text: &str) -> anyhow::Result<Vec<HttpAddress>> {
        let address = |word: &String| match word.strip_prefix("unix://") {
            Some(path) => Ok(HttpAddress::Unix(PathBuf::from(path))),
            None => ip(key, word).map(HttpAddress::Ip),
        };
        self.words(key, text)?.iter().map(address).collect()
    }

    /// Parses the addresses for DNS or HTTPS. Only HTTP can listen on a unix socket, so a socket path is
    /// replaced by the loopback address.
    pub(super) fn ip_only(&self, key: &str, text: &str) -> anyhow::Result<Vec<IpAddr>> {
        let address = |word: &String| {
            if word.starts_with("unix:") { Ok(Ipv4Addr::LOCALHOST.into()) } else { ip(key, word) }
        };
        self.words(key, text)?.iter().map(address).collect()
    }
}

/// Evaluates a value with the syntax of `bind_addr`.
pub(super) fn bind_address(text: &str) -> anyhow::Result<IpAddr> {
    Machine::default().bind(Some(text), false)
}

/// Evaluates a value with the syntax of `advertise_addr`.
pub(super) fn advertise_address(text: &str) -> anyhow::Result<IpAddr> {
    Ok(Machine::default().advertise(Some(text), Ipv4Addr::UNSPECIFIED.into(), &mut Vec::new())?.0)
}

/// Parses an IP address, with or without brackets.
pub(super) fn ip(key: &str, text: &str) -> anyhow::Result<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    bare.parse()
        .with_context(|| format!("{key}: `{text}` is not an IP address"))
        .hint("use an address such as 10.0.0.1 or [fd00::1]")
}
