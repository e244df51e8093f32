//! The addresses that an agent listens on and advertises: given literally, detected, or expanded from a go-sockaddr
//! template.

use std::cell::OnceCell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use corediscover_host::address;
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_model::address::{
    AddressSource, Choice, Facts, Refusal, choose, choose_default, choose_public_v6, is_container_interface,
    template,
};

use super::HttpAddress;
use super::fragment::Fragment;
use crate::join_address::join_warning;

/// The agent's listen and advertise addresses.
pub(super) struct Addresses {
    pub(super) bind: IpAddr,
    pub(super) advertise: IpAddr,
    /// Why the advertise address was chosen, if it was auto-detected.
    pub(super) advertise_reason: Option<String>,
    pub(super) http: Vec<HttpAddress>,
    pub(super) https: Vec<IpAddr>,
    pub(super) dns: Vec<IpAddr>,
}

impl Addresses {
    /// Determines the addresses from `fragment`, appending any warnings to `warnings`.
    pub(super) fn of(fragment: &Fragment, dev: bool, warnings: &mut Vec<String>) -> anyhow::Result<Self> {
        warnings.extend(fragment.retry_join.iter().filter_map(|text| join_warning(text)));
        let machine = Machine::default();
        let bind = machine.bind(fragment.bind_addr.as_deref(), dev)?;
        let (advertise, advertise_reason) =
            machine.advertise(fragment.advertise_addr.as_deref(), bind, warnings)?;
        // A socket bound to 0.0.0.0 receives no IPv6 traffic; one bound to :: receives both IPv4 and IPv6.
        let bind = match bind {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) if advertise.is_ipv6() => Ipv6Addr::UNSPECIFIED.into(),
            bind => bind,
        };
        let client = fragment.client_addr.as_deref().unwrap_or("127.0.0.1");
        let of = |key: &'static str, own: Option<&'_ str>| match own {
            Some(own) => (key, own.to_owned()),
            None => ("client_addr", client.to_owned()),
        };
        let (http_key, http) = of("addresses.http", fragment.addresses_http.as_deref());
        let https = match (fragment.port_https, &fragment.addresses_https) {
            (Some(1..), Some(own)) if own.contains("unix:") => {
                return Err(fault(
                    "addresses.https: HTTPS is not served on unix sockets",
                    "use an IP address, or serve plain HTTP on the socket with addresses.http",
                ));
            }
            (Some(1..), own) => {
                let (key, text) = of("addresses.https", own.as_deref());
                machine.ip_only(key, &text)?
            }
            _ => Vec::new(),
        };
        let (dns_key, dns) = of("addresses.dns", fragment.addresses_dns.as_deref());
        Ok(Self {
            bind,
            advertise,
            advertise_reason,
            http: machine.http(http_key, &http)?,
            https,
            dns: machine.ip_only(dns_key, &dns)?,
        })
    }
}

impl Fragment {
    /// Replaces each address that cannot be detected on this machine with a placeholder and a warning, so that a
    /// configuration can be validated on a machine that will not run it. Invalid values are kept, for
    /// [`Settings::check`](super::Settings::check) to reject.
    ///
    /// # Errors
    /// If this machine's addresses cannot be read.
    pub fn assume_missing_addresses(&mut self) -> anyhow::Result<()> {
        let machine = Machine::default();
        let mut assume = |key: &str, value: &mut Option<String>, problem: &str| {
            self.warnings.push(format!("{key}: an agent would not start on this machine: {problem}"));
            *value = Some(Ipv4Addr::LOCALHOST.to_string());
        };
        for (key, value) in [
            ("bind_addr", &mut self.bind_addr),
            ("client_addr", &mut self.client_addr),
            ("addresses.http", &mut self.addresses_http),
            ("addresses.https", &mut self.addresses_https),
            ("addresses.dns", &mut self.addresses_dns),
            ("serf_wan", &mut self.wan.bind),
            ("advertise_addr_wan", &mut self.wan.advertise),
        ] {
            let Some(text) = value.as_deref().filter(|text| text.contains("{{")) else { continue };
            let Ok(parsed) = template::parse(text) else { continue };
            if !parsed.expand(machine.facts()?).is_ok_and(|addresses| !addresses.trim().is_empty()) {
                let problem = format!("the template {text} yields no address");
                assume(key, value, &problem);
            }
        }
        let text = self.advertise_addr.as_deref().unwrap_or_default();
        let is_detected = text.is_empty() || text.parse::<AddressSource>().is_ok();
        if is_detected
            && let Ok(bind) = machine.bind(self.bind_addr.as_deref(), self.dev == Some(true))
            && let Err(error) = machine.advertise(Some(text), bind, &mut Vec::new())
        {
            assume("advertise_addr", &mut self.advertise_addr, &causes(&error));
        }
        Ok(())
    }
}

/// This machine's interfaces and routes, read when a setting first needs them.
#[derive(Default)]
struct Machine(OnceCell<Facts>);

impl Machine {
    fn facts(&self) -> anyhow::Result<&Facts> {
        if let Some(facts) = self.0.get() {
            return Ok(facts);
        }
        let facts = address::facts()?;
        Ok(self.0.get_or_init(|| facts))
    }

    /// Expands the templates in `text`.
    fn expand(&self, key: &str, text: &str) -> anyhow::Result<String> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        let expanded = template::expand(text, self.facts()?);
        expanded
            .with_context(|| format!("{key}: cannot evaluate the template {text}"))
            .hint("templates use go-sockaddr syntax, for example `{{ GetInterfaceIP \"eth0\" }}`")
    }

    fn bind(&self, text: Option<&str>, dev: bool) -> anyhow::Result<IpAddr> {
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

    fn advertise(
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
    fn words(&self, key: &str, text: &str) -> anyhow::Result<Vec<String>> {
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

    fn http(&self, key: &str, text: &str) -> anyhow::Result<Vec<HttpAddress>> {
        let address = |word: &String| match word.strip_prefix("unix://") {
            Some(path) => Ok(HttpAddress::Unix(PathBuf::from(path))),
            None => ip(key, word).map(HttpAddress::Ip),
        };
        self.words(key, text)?.iter().map(address).collect()
    }

    /// Parses the addresses for DNS or HTTPS. Only HTTP can listen on a unix socket, so a socket path is
    /// replaced by the loopback address.
    fn ip_only(&self, key: &str, text: &str) -> anyhow::Result<Vec<IpAddr>> {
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
