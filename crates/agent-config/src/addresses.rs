//! The addresses that an agent listens on and advertises: given literally, detected, or expanded from a go-sockaddr
//! template.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use corediscover_agent_core::join_address::join_warning;
use corediscover_base::address::{AddressSource, template};
use corediscover_host::hint::{causes, fault};

use crate::fragment::Fragment;
use crate::machine::{HttpAddress, Machine};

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
        if fragment.addresses_dns.as_deref().is_some_and(|own| own.contains("unix:")) {
            warnings.push(
                "addresses.dns: DNS is not served on unix sockets, so the path is treated as 127.0.0.1; set an IP address".to_owned(),
            );
        }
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
    /// [`Settings::check`](crate::Settings::check) to reject.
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
