//! Finds out how to test the new cluster's DNS, on which a machine depends while it has no agent.

use std::net::{IpAddr, SocketAddr};

use serde_json::{Map, Value};

use crate::cluster::Cluster;

/// The DNS token may be allowed to read only some services, so several are tried.
const NAMES_MAX: usize = 50;

/// The DNS server of an agent.
#[derive(Debug)]
pub struct DnsServer {
    /// `None` if the agent serves DNS to no other machine.
    pub address: Option<SocketAddr>,
    /// The names of services in its catalog.
    pub names: Vec<String>,
}

impl Cluster {
    pub async fn dns_server(&self) -> anyhow::Result<DnsServer> {
        const SELF: &str = "/v1/agent/self";
        const SERVICES: &str = "/v1/catalog/services";
        let agent: Value = self.accepted("query", self.client.get(SELF, &[]).await)?.json(SELF)?;
        let services: Map<_, _> =
            self.accepted("query", self.client.get(SERVICES, &[]).await)?.json(SERVICES)?;
        let config = &agent["DebugConfig"];
        let domain = config["DNSDomain"].as_str().unwrap_or_default().trim_end_matches('.');
        let is_label = |name: &&String| {
            name.len() < 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let names =
            services.keys().filter(is_label).take(NAMES_MAX).map(|name| format!("{name}.service.{domain}"));
        Ok(DnsServer { address: reachable_address(config), names: names.collect() })
    }
}

fn reachable_address(config: &Value) -> Option<SocketAddr> {
    let advertised: IpAddr = config["AdvertiseAddrLAN"].as_str()?.parse().ok()?;
    let urls = config["DNSAddrs"].as_array()?.iter();
    urls.filter_map(|url| url.as_str()?.strip_prefix("udp://")?.parse::<SocketAddr>().ok())
        .map(
            |bound| {
                if bound.ip().is_unspecified() { SocketAddr::new(advertised, bound.port()) } else { bound }
            },
        )
        .filter(|address| address.ip() == advertised || !address.ip().is_loopback())
        .max_by_key(|address| address.ip() == advertised)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::reachable_address;

    #[test]
    fn listener_on_loopback_does_not_serve_other_machines() {
        for (urls, wanted) in [
            (json!([]), None),
            (json!(["udp://127.0.0.1:8600"]), None),
            (json!(["udp://0.0.0.0:53"]), Some("10.0.0.9:53")),
            (json!(["udp://10.0.0.9:8600", "udp://172.17.0.1:8600"]), Some("10.0.0.9:8600")),
        ] {
            let found = reachable_address(&json!({ "AdvertiseAddrLAN": "10.0.0.9", "DNSAddrs": urls }));
            assert_eq!(found.map(|address| address.to_string()).as_deref(), wanted);
        }
    }
}
