//! `ports`, `expose` and `x-proxy-protocol`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use corediscover_catalog::network::OUTSIDE_CLIENT;
use corediscover_registration::application::{Endpoint, KEEP_CLIENT, REPLACE_FORWARDED};

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{Port, Text};
use crate::model::container::PortBinding;
use crate::model::exposure::Exposure;

/// Each port of the proxy is a service in the catalog, and a listener on every machine.
const PROXIED_MAX: usize = 32;
pub(super) const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The tag with which a service requests a route or a port from the proxy.
pub(super) struct ProxyTag {
    pub exposure: Exposure,
    pub text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ContainerPort<'a> {
    number: u16,
    protocol: &'a str,
}

/// Parses `80` or `80-90`.
fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

impl Builder<'_> {
    pub(super) fn add_ports(&mut self) -> Result<(), Problem> {
        let mut exposed = BTreeSet::new();
        for Text(entry) in &self.service.expose {
            let (ports, protocol) = entry.split_once('/').unwrap_or((entry, "tcp"));
            let numbers = range(ports).ok_or_else(|| {
                self.problem("expose", format!("`{entry}` is not a port"), "write PORT[/PROTOCOL]")
            })?;
            exposed.extend(numbers.map(|number| ContainerPort { number, protocol }));
        }
        let candidates = self.service.ports.iter().filter(|port| self.may_use_proxy(port));
        let fits_proxy = candidates.count() + self.service.extensions.routes.len() <= PROXIED_MAX;
        if !fits_proxy {
            self.note(
                "ports",
                format!("it has more than {PROXIED_MAX}, so they open only on the replica's machine"),
            );
        }
        for port in &self.service.ports {
            let number =
                self.port_field("target", &port.target.0, |text| text.parse().ok())?.unwrap_or_default();
            let protocol = self.port_field("protocol", &port.protocol, |text| {
                ["tcp", "udp", "sctp"].into_iter().find(|known| known.eq_ignore_ascii_case(text))
            })?;
            let target = ContainerPort { number, protocol: protocol.unwrap_or("tcp") };
            self.publish(port, target, fits_proxy)?;
            exposed.insert(target);
        }
        let tcp: Vec<u16> =
            exposed.iter().filter(|port| port.protocol == "tcp").map(|port| port.number).collect();
        let mut tags = self.port_tags()?;
        tags.extend(self.add_routes(&tcp)?);
        if !exposed.is_empty() {
            let ports =
                exposed.iter().map(|ContainerPort { number, protocol }| format!("{number}/{protocol}"));
            self.container.create.exposed_ports = Some(ports.collect());
        }
        if !tags.is_empty() {
            self.join_ingress_network();
        }
        self.description.exposures.dedup();
        self.register(tcp.first().copied().unwrap_or_default(), tags)
    }

    /// Compose does not validate the long syntax, and a default in place of an invalid address would make the port public.
    fn port_field<T>(
        &self,
        key: &str,
        written: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Problem> {
        if written.is_empty() {
            return Ok(None);
        }
        parse(written).map(Some).ok_or_else(|| {
            let fix = "write it as in {host_ip: 127.0.0.1, published: 8080, target: 80, protocol: tcp}";
            self.problem(&format!("ports.{key}"), format!("{written:?} is not valid"), fix)
        })
    }

    fn may_use_proxy(&self, port: &Port) -> bool {
        (port.protocol.is_empty() || port.protocol.eq_ignore_ascii_case("tcp"))
            && range(&port.published.0).is_some_and(|numbers| *numbers.start() > 0)
            && port.host_ip.parse::<IpAddr>().ok().is_none_or(|address| address.is_unspecified())
            && port.mode != "host"
            && self.service.network_mode.is_empty()
    }

    fn publish(&mut self, port: &Port, target: ContainerPort<'_>, fits_proxy: bool) -> Result<(), Problem> {
        let (ContainerPort { number: target, protocol }, mode) = (target, self.service.network_mode.as_str());
        if ["host", "none"].contains(&mode) || self.is_internal() {
            let cause = if mode.is_empty() {
                "only internal networks".to_owned()
            } else {
                format!("`network_mode: {mode}`")
            };
            self.note("ports", format!("as in Compose, port {target} is not published with {cause}"));
            return Ok(());
        }
        let numbers = self.port_field("published", &port.published.0, range)?.unwrap_or(0..=0);
        let (published, last) = numbers.into_inner();
        if last != published {
            self.note("ports", format!("of the range {published}-{last}, only the first port is used"));
        }
        let address = self.port_field("host_ip", &port.host_ip, |text| text.parse::<IpAddr>().ok())?;
        let address = address.filter(|address| !address.is_unspecified());
        // In a plain Docker network, a service often trusts its subnet, so it gets its clients directly, as in Compose.
        let prefers_proxy = fits_proxy && self.container.machine_networks.is_empty();
        let is_proxied =
            self.may_use_proxy(port) && (prefers_proxy || [HTTP_PORT, HTTPS_PORT].contains(&published));
        self.description.exposures.push(match published {
            HTTP_PORT if is_proxied => Exposure::Route { route: "/".to_owned(), target },
            _ if is_proxied => Exposure::Port { port: published, target },
            _ => Exposure::Host { address, port: published, protocol: protocol.to_owned(), target },
        });
        if !is_proxied {
            let bindings = self.container.host().port_bindings.get_or_insert_default();
            bindings.entry(format!("{target}/{protocol}")).or_default().get_or_insert_default().push(
                PortBinding {
                    host_ip: Some(port.host_ip.clone()),
                    host_port: Some(if published == 0 { String::new() } else { published.to_string() }),
                },
            );
        }
        Ok(())
    }

    /// The tags for the ports that the proxy publishes.
    fn port_tags(&mut self) -> Result<Vec<ProxyTag>, Problem> {
        let published: Vec<Exposure> =
            self.description.exposures.iter().filter(|one| !one.is_host()).cloned().collect();
        let mut with_header = BTreeSet::new();
        for port in &self.service.extensions.proxy_protocol {
            let found = published
                .iter()
                .find(|one| one.socket().is_some_and(|socket| port.parse() == Ok(socket.port)));
            with_header.insert(found.ok_or_else(|| {
                let fix = "list published TCP ports other than 80, as in [2525]. HTTP routes get X-Forwarded-For instead";
                self.problem("x-proxy-protocol", format!("{port} is not a port that the proxy opens for this service"), fix)
            })?);
        }
        if published.len() > with_header.len() {
            let text = format!(
                "a client appears as {OUTSIDE_CLIENT}, unless it connects over IPv4 to the replica's own machine, and that has \
                 HAProxy 2.8 or later. X-Forwarded-For on port 80, x-proxy-protocol and `mode: host` keep every address"
            );
            self.note("ports", text);
        }
        let tag = |exposure: &Exposure| {
            let option = if with_header.contains(exposure) { " pxyproto=true" } else { "" };
            Some(ProxyTag { exposure: exposure.clone(), text: exposure.tag()? + option })
        };
        Ok(published.iter().filter_map(tag).collect())
    }

    fn register(&mut self, first_port: u16, tags: Vec<ProxyTag>) -> Result<(), Problem> {
        let exposures = &self.description.exposures;
        let mut endpoints: BTreeMap<u16, Endpoint> = BTreeMap::new();
        for ProxyTag { exposure, text: tag } in tags {
            let port = exposure.target();
            let endpoint = endpoints.entry(port).or_insert_with(|| Endpoint { port, ..Endpoint::default() });
            if !endpoint.tags.contains(&tag) {
                endpoint.tags.push(tag);
            }
            // Many images publish further ports on which they listen only with some settings.
            endpoint.is_checked |= matches!(exposure, Exposure::Route { .. }) || exposures.len() == 1;
        }
        if exposures.iter().filter(|exposure| !exposure.is_host()).count() > PROXIED_MAX {
            let reason = format!("a service is limited to {PROXIED_MAX} routes and ports of the proxy");
            return Err(self.problem("x-routes", reason, "use a wildcard, as in *.example.com"));
        }
        // `check_schedule` has refused the ports of a scheduled job.
        if self.description.schedule.is_some() {
            return Ok(());
        }
        if self.description.is_job {
            let reason = "a job cannot have routes or ports of the proxy";
            return if endpoints.is_empty() {
                Ok(())
            } else {
                Err(self.problem("ports", reason, "remove them"))
            };
        }
        for Endpoint { port, tags, .. } in endpoints.values_mut() {
            tags.push(REPLACE_FORWARDED.to_owned());
            tags.extend((!self.description.networks.is_empty()).then(|| KEEP_CLIENT.to_owned()));
            self.description.tags.insert(*port, tags.iter().cloned().collect());
        }
        if endpoints.is_empty() {
            endpoints.insert(first_port, Endpoint { port: first_port, ..Endpoint::default() });
        }
        self.registration.endpoints = endpoints.into_values().collect();
        Ok(())
    }
}
