//! `ports`, `expose` and `x-proxy-protocol`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use corediscover_catalog::network::OUTSIDE_CLIENT;
use corediscover_registration::application::{Endpoint, KEEP_CLIENT, REPLACE_FORWARDED};
use serde_json::{Value, json};

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{items, text, texts};
use crate::model::exposure::Exposure;

/// Each port of the proxy is a service in the catalog, and a listener on every machine.
const PROXIED_MAX: usize = 32;
pub(super) const HTTP_PORT: u16 = 80;

/// Parses `80` or `80-90`.
fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some((first.parse().ok()?, last.parse().ok()?))
}

impl Builder<'_> {
    pub(super) fn add_ports(&mut self) -> Result<(), Problem> {
        let mut exposed = BTreeSet::new();
        for entry in texts(&self.service["expose"]) {
            let (ports, protocol) = entry.split_once('/').unwrap_or((&entry, "tcp"));
            let (first, last) = range(ports).ok_or_else(|| {
                self.problem("expose", format!("`{entry}` is not a port"), "write PORT[/PROTOCOL]")
            })?;
            exposed.extend((first..=last).map(|port| (port, protocol.to_owned())));
        }
        for port in items(&self.service["ports"]) {
            let target = self.port_field(port, "target", |text| text.parse().ok())?.unwrap_or_default();
            let protocol = self.port_field(port, "protocol", |text| {
                ["tcp", "udp", "sctp"].into_iter().find(|known| known.eq_ignore_ascii_case(text))
            })?;
            let protocol = protocol.unwrap_or("tcp");
            exposed.insert((target, protocol.to_owned()));
            self.publish(port, target, protocol)?;
        }
        let tcp: Vec<u16> =
            exposed.iter().filter(|(_, protocol)| protocol == "tcp").map(|(port, _)| *port).collect();
        let mut tags = self.port_tags()?;
        tags.extend(self.add_routes(&tcp)?);
        if !exposed.is_empty() {
            let ports = exposed.iter().map(|(port, protocol)| (format!("{port}/{protocol}"), json!({})));
            self.container.create["ExposedPorts"] = Value::Object(ports.collect());
        }
        self.description.exposures.dedup();
        self.register(tcp.first().copied().unwrap_or_default(), tags)
    }

    /// Compose does not validate the long syntax, and a default in place of an invalid address would make the port public.
    fn port_field<T>(
        &self,
        port: &Value,
        key: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Problem> {
        let Some(written) = text(&port[key]).filter(|text| !text.is_empty()) else { return Ok(None) };
        parse(&written).map(Some).ok_or_else(|| {
            let fix = "write it as in {host_ip: 127.0.0.1, published: 8080, target: 80, protocol: tcp}";
            self.problem(&format!("ports.{key}"), format!("{written:?} is not valid"), fix)
        })
    }

    fn publish(&mut self, port: &Value, target: u16, protocol: &str) -> Result<(), Problem> {
        let mode = self.service["network_mode"].as_str().unwrap_or_default();
        if ["host", "none"].contains(&mode) {
            self.note(
                "ports",
                format!("as in Compose, port {target} is not published with `network_mode: {mode}`"),
            );
            return Ok(());
        }
        let (published, last) = self.port_field(port, "published", range)?.unwrap_or_default();
        if last != published {
            self.note("ports", format!("of the range {published}-{last}, only the first port is used"));
        }
        let address = self.port_field(port, "host_ip", |text| text.parse::<IpAddr>().ok())?;
        let address = address.filter(|address| !address.is_unspecified());
        let is_proxied = protocol == "tcp"
            && published > 0
            && address.is_none()
            && port["mode"] != "host"
            && mode.is_empty();
        self.description.exposures.push(match published {
            HTTP_PORT if is_proxied => Exposure::Route { route: "/".to_owned(), target },
            _ if is_proxied => Exposure::Port { port: published, target },
            _ => Exposure::Host { address, port: published, protocol: protocol.to_owned(), target },
        });
        if !is_proxied {
            let binding = json!({
                "HostIp": port["host_ip"].as_str().unwrap_or_default(),
                "HostPort": if published == 0 { String::new() } else { published.to_string() },
            });
            let bindings = &mut self.host_config("PortBindings")[format!("{target}/{protocol}")];
            *bindings = items(bindings).cloned().chain([binding]).collect();
        }
        Ok(())
    }

    /// The tags for the ports that the proxy publishes.
    fn port_tags(&mut self) -> Result<Vec<(Exposure, String)>, Problem> {
        let published: Vec<Exposure> =
            self.description.exposures.iter().filter(|one| !one.is_host()).cloned().collect();
        let mut with_header = BTreeSet::new();
        let written = &self.service["x-proxy-protocol"];
        for port in written
            .as_array()
            .map_or_else(|| Vec::from_iter((!written.is_null()).then_some(written)), Vec::from_iter)
        {
            let number = text(port).and_then(|port| port.parse().ok());
            let found =
                published.iter().find(|one| number.is_some() && one.socket().map(|(port, _)| port) == number);
            with_header.insert(found.ok_or_else(|| {
                let fix = "list published TCP ports other than 80, as in [2525]. HTTP routes get X-Forwarded-For instead";
                self.problem("x-proxy-protocol", format!("{port} is not a port that the proxy opens for this service"), fix)
            })?);
        }
        if self.description.is_lasting && published.len() > with_header.len() {
            let text = format!(
                "a client appears as {OUTSIDE_CLIENT}, unless it connects over IPv4 to the replica's own machine, and that has \
                 HAProxy 2.8 or later. X-Forwarded-For on port 80, x-proxy-protocol and `mode: host` keep every address"
            );
            self.note("ports", text);
        }
        let tag = |exposure: &Exposure| {
            let option = if with_header.contains(exposure) { " pxyproto=true" } else { "" };
            Some((exposure.clone(), exposure.tag()?.1 + option))
        };
        Ok(published.iter().filter_map(tag).collect())
    }

    fn register(&mut self, first_port: u16, tags: Vec<(Exposure, String)>) -> Result<(), Problem> {
        let exposures = &self.description.exposures;
        let mut endpoints: BTreeMap<u16, Endpoint> = BTreeMap::new();
        for (exposure, tag) in tags {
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
            return Err(self.problem(
                "ports",
                reason,
                "publish a range with `mode: host`, or use `network_mode: host`",
            ));
        }
        if self.description.is_job {
            let reason = "a job cannot have routes or ports of the proxy";
            return if endpoints.is_empty() {
                Ok(())
            } else {
                Err(self.problem("ports", reason, "remove them"))
            };
        }
        for Endpoint { port, tags, .. } in endpoints.values_mut().filter(|_| self.description.is_lasting) {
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
