//! `x-routes`.

use corediscover_base::address::networks::Network;
use corediscover_registration::application::route_timeout;
use serde_json::Value;

use super::Builder;
use super::networks::is_dns_name;
use super::ports::HTTP_PORT;
use crate::model::Problem;
use crate::model::compose::{entries, is_unset, text, texts};
use crate::model::exposure::Exposure;

/// The networks of a route are on one line of the unit.
const ALLOWED_MAX: usize = 32;
const FORMS: &str =
    "write [shop.example.com, {route: example.com/api:8080, timeout: 5m, allow: [10.0.0.0/8]}]";

impl Builder<'_> {
    /// Returns the proxy's tags. `tcp` has the ports of the container.
    pub(super) fn add_routes(&mut self, tcp: &[u16]) -> Result<Vec<(Exposure, String)>, Problem> {
        let routes = &self.service["x-routes"];
        let entries = match routes {
            Value::Array(entries) => entries.as_slice(),
            _ if is_unset(routes) => &[],
            _ => std::slice::from_ref(routes),
        };
        let mut tags = Vec::new();
        for entry in entries {
            let written = text(entry).or_else(|| text(&entry["route"]));
            let written =
                written.ok_or_else(|| self.problem("x-routes", format!("{entry} names no route"), FORMS))?;
            let exposure = self.route(&written, tcp)?;
            let plain = exposure.tag().map(|(_, tag)| tag).unwrap_or_default();
            let options = self.options(entry)?;
            // A proxy of release 0.4 ignores a tag with a timeout, and closes the service if that tag also restricts it.
            if !options.is_empty() && entry["allow"].is_null() {
                tags.push((exposure.clone(), plain.clone()));
            }
            tags.push((exposure.clone(), plain + &options));
            // The long form of `/` gives port 80 its options.
            if !self.description.exposures.contains(&exposure) {
                self.description.exposures.push(exposure);
            }
        }
        Ok(tags)
    }

    /// The options of an entry in the long form, each after a space.
    fn options(&self, entry: &Value) -> Result<String, Problem> {
        let mut options = String::new();
        for (key, value) in entries(entry) {
            let option = match key {
                "route" => continue,
                "timeout" => route_timeout(&text(value).unwrap_or_default())
                    .map(|time| format!(" timeout={}s", time.as_secs())),
                "allow" => allow_option(value),
                _ => Err(format!("a route has no key {key:?}")),
            };
            options += &option.map_err(|reason| self.problem("x-routes", reason, FORMS))?;
        }
        Ok(options)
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
}

fn allow_option(value: &Value) -> Result<String, String> {
    let networks = texts(value);
    if !(1..=ALLOWED_MAX).contains(&networks.len()) || networks.len() != value.as_array().map_or(1, Vec::len)
    {
        return Err(format!("`allow` must list 1 to {ALLOWED_MAX} addresses or networks"));
    }
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit() || b".:/".contains(&byte));
    match networks.iter().find(|text| !is_plain(text) || text.parse::<Network>().is_err()) {
        Some(text) => Err(format!("{text:?} is not an address or a network")),
        None => Ok(format!(" allow=ip:{}", networks.join(",ip:"))),
    }
}
