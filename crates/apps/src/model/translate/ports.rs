//! `ports`, `expose` and `x-routes`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use corediscover_registration::application::Endpoint;
use serde_json::{Value, json};

use super::Builder;
use super::networks::is_dns_name;
use crate::model::Problem;
use crate::model::compose::{is_unset, items, text, texts};
use crate::model::exposure::Exposure;

/// Each port of the proxy is a service in the catalog, and a listener on every machine.
const PROXIED_MAX: usize = 32;
const HTTP_PORT: u16 = 80;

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
        let routes = &self.service["x-routes"];
        if !is_unset(routes) && texts(routes).len() != routes.as_array().map_or(1, Vec::len) {
            return Err(self.problem(
                "x-routes",
                "it must be a list of strings",
                "write [shop.example.com, example.com/api:8080]",
            ));
        }
        for route in texts(routes) {
            let exposure = self.route(&route, &tcp)?;
            self.description.exposures.push(exposure);
        }
        if !exposed.is_empty() {
            let ports = exposed.iter().map(|(port, protocol)| (format!("{port}/{protocol}"), json!({})));
            self.container.create["ExposedPorts"] = Value::Object(ports.collect());
        }
        self.description.exposures.dedup();
        self.register(tcp.first().copied().unwrap_or_default())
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

    /// Parses `HOST[/PATH][:PORT]`.
    fn route(&self, written: &str, tcp: &[u16]) -> Result<Exposure, Problem> {
        let problem = |reason: String| {
            self.problem("x-routes", reason, "write HOST[/PATH][:CONTAINER_PORT], as in example.com/api:8080")
        };
        let (url, port) = written.rsplit_once(':').map_or((written, None), |(url, port)| (url, Some(port)));
        let (host, path) = url.split_once('/').unwrap_or((url, ""));
        let is_path = path.len() <= 200
            && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte));
        let is_host = is_dns_name(host.strip_prefix("*.").unwrap_or(host)) || url.starts_with('/');
        let target = match (port.map(str::parse), tcp) {
            _ if !is_host || !is_path => return Err(problem(format!("`{written}` is not a route"))),
            (Some(Ok(port @ 1..)), _) => port,
            (Some(_), _) => return Err(problem(format!("`{written}` is not a route"))),
            (None, [port]) => *port,
            (None, []) => HTTP_PORT,
            (None, _) if tcp.contains(&HTTP_PORT) => HTTP_PORT,
            (None, _) => {
                return Err(problem(format!("the service has several ports, and `{written}` names none")));
            }
        };
        if self.service["network_mode"].as_str().is_some_and(|mode| ["none", "bridge"].contains(&mode)) {
            return Err(self.problem(
                "x-routes",
                "the proxy cannot reach this network_mode",
                "remove `network_mode`",
            ));
        }
        let route = format!("{}/{}", host.to_ascii_lowercase(), path.trim_end_matches('/'));
        Ok(Exposure::Route { route, target })
    }

    fn register(&mut self, first_port: u16) -> Result<(), Problem> {
        let exposures = &self.description.exposures;
        let mut endpoints: BTreeMap<u16, Endpoint> = BTreeMap::new();
        for (exposure, (port, tag)) in
            exposures.iter().filter_map(|exposure| Some((exposure, exposure.tag()?)))
        {
            let endpoint = endpoints.entry(port).or_insert_with(|| Endpoint { port, ..Endpoint::default() });
            endpoint.tags.push(tag);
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
        if endpoints.is_empty() {
            endpoints.insert(first_port, Endpoint { port: first_port, ..Endpoint::default() });
        }
        self.registration.endpoints = endpoints.into_values().collect();
        Ok(())
    }
}
