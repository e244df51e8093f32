//! `x-routes`.

use corediscover_base::address::networks::Network;
use corediscover_registration::application::route_timeout;

use super::Builder;
use super::networks::is_dns_name;
use super::ports::{HTTP_PORT, ProxyTag};
use crate::model::Problem;
use crate::model::compose::{ROUTE_FORMS, Route};
use crate::model::exposure::Exposure;

/// The networks of a route are on one line of the unit.
const ALLOWED_MAX: usize = 32;

impl Builder<'_> {
    /// `tcp` has the ports of the container.
    pub(super) fn add_routes(&mut self, tcp: &[u16]) -> Result<Vec<ProxyTag>, Problem> {
        let mut tags = Vec::new();
        for route in &self.service.extensions.routes {
            let exposure = self.route(&route.route, tcp)?;
            let plain = exposure.tag().unwrap_or_default();
            let options = options(route).map_err(|reason| self.problem("x-routes", reason, ROUTE_FORMS))?;
            // The tags are part of the version, so omitting the plain tag would restart the deployed services that have a timeout.
            if !options.is_empty() && route.allow.is_none() {
                tags.push(ProxyTag { exposure: exposure.clone(), text: plain.clone() });
            }
            tags.push(ProxyTag { exposure: exposure.clone(), text: plain + &options });
            // The long form of `/` gives port 80 its options.
            if !self.description.exposures.contains(&exposure) {
                self.description.exposures.push(exposure);
            }
        }
        Ok(tags)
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
        if ["none", "bridge"].contains(&self.service.network_mode.as_str()) {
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

/// The options of an entry in the long form, each after a space.
fn options(Route { timeout, allow, .. }: &Route) -> Result<String, String> {
    let allow = allow.as_deref().map(allow_option).transpose()?;
    let timeout = timeout.as_deref().map(route_timeout).transpose()?;
    Ok(allow.into_iter().chain(timeout.map(|time| format!(" timeout={}s", time.as_secs()))).collect())
}

fn allow_option(networks: &[String]) -> Result<String, String> {
    if !(1..=ALLOWED_MAX).contains(&networks.len()) {
        return Err(format!("`allow` must list 1 to {ALLOWED_MAX} addresses or networks"));
    }
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit() || b".:/".contains(&byte));
    match networks.iter().find(|text| !is_plain(text) || text.parse::<Network>().is_err()) {
        Some(text) => Err(format!("{text:?} is not an address or a network")),
        None => Ok(format!(" allow=ip:{}", networks.join(",ip:"))),
    }
}
