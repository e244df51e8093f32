//! Reads instances from `GET /v1/health/service/NAME`, or from an agent's own catalog.

use corediscover_catalog::state::{self, Catalog, SERF_HEALTH, Status};
use corediscover_registration::application;
use serde::Deserialize;

use super::groups::Services;
use super::tags::ONLY_ROUTES;

/// An instance of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Instance {
    pub node: String,
    /// Its id, unique on its node.
    pub id: String,
    /// Its own address, or else that of its node.
    pub address: String,
    /// Its port; 0 for none.
    pub port: u16,
    pub tags: Vec<String>,
    /// Whether all its checks are passing.
    pub healthy: bool,
    /// Whether `serfHealth` is its only check that is not passing.
    pub only_agent_failed: bool,
}

impl Instance {
    /// The container's internal port, which a registrator puts in the id (`host:nginx:80`). The published
    /// port differs for each instance.
    pub(super) fn container_port(&self) -> Option<u16> {
        let parts: Vec<&str> = self.id.split(':').collect();
        match parts[..] {
            [_, _, port] => port.parse().ok(),
            _ => None,
        }
    }

    pub(super) fn is_of_application(&self) -> bool {
        application::is_marked(&self.tags)
    }

    /// Whether the instance is served under the name of its service.
    pub(super) fn has_named_routes(&self) -> bool {
        !self.is_of_application() && !self.has_tag(ONLY_ROUTES)
    }

    /// Leaves the instance only the routes that its tags request.
    pub(crate) fn drop_named_routes(&mut self) {
        self.tags.push(ONLY_ROUTES.to_owned());
    }

    pub(super) fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    node: NodePart,
    service: ServicePart,
    checks: Option<Vec<CheckPart>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodePart {
    node: String,
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServicePart {
    #[serde(rename = "ID")]
    id: String,
    #[serde(default)]
    address: String,
    /// Consul accepts any integer.
    #[serde(default)]
    port: i64,
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CheckPart {
    #[serde(rename = "CheckID", default)]
    id: String,
    status: String,
}

/// Parses the agent's response.
///
/// # Errors
/// If the body does not match the API's format.
pub fn instances(body: &[u8]) -> serde_json::Result<Vec<Instance>> {
    // Go may encode an empty list as `null`.
    let rows = serde_json::from_slice::<Option<Vec<Row>>>(body)?.unwrap_or_default();
    let instance = |row: Row| {
        let Row { node, service, checks } = row;
        let mut failing = checks.unwrap_or_default();
        failing.retain(|check| check.status != "passing");
        Instance {
            node: node.node,
            id: service.id,
            address: if service.address.is_empty() { node.address } else { service.address },
            port: u16::try_from(service.port).unwrap_or(0),
            tags: service.tags.unwrap_or_default(),
            healthy: failing.is_empty(),
            only_agent_failed: matches!(&failing[..], [check] if check.id == SERF_HEALTH),
        }
    };
    Ok(rows.into_iter().map(instance).collect())
}

/// The instances of all services in a catalog, for a [`super::Report`].
pub fn services_of(catalog: &Catalog) -> Services {
    let instance = |found: state::Instance<'_>| Instance {
        node: found.node().node.clone(),
        id: found.service.id.clone(),
        address: found.address().to_owned(),
        port: found.service.port,
        tags: found.service.tags.clone(),
        healthy: found.status() == Status::Passing,
        // Only a running proxy has grace periods.
        only_agent_failed: false,
    };
    catalog
        .services()
        .map(|row| (row.name.to_string(), catalog.instances_of(row).map(instance).collect()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Instance, instances};

    #[test]
    fn parses_instance_addresses_and_health() {
        let body = r#"[
            {"Node": {"Node": "m1", "Address": "10.0.0.1"},
             "Service": {"ID": "web-1", "Service": "web", "Tags": ["a"], "Address": "", "Port": 80},
             "Checks": [{"CheckID": "serfHealth", "Status": "passing"}, {"CheckID": "x", "Status": "warning"}]},
            {"Node": {"Node": "m2", "Address": "10.0.0.2"},
             "Service": {"ID": "m2:web:80", "Service": "web", "Tags": null, "Address": "172.17.0.2", "Port": 32768},
             "Checks": [{"CheckID": "serfHealth", "Status": "passing"}]}
        ]"#;
        let read = instances(body.as_bytes()).unwrap();
        let summary = |instance: &Instance| {
            let Instance { address, port, healthy, .. } = instance.clone();
            (address, port, instance.container_port(), healthy)
        };
        assert_eq!(summary(&read[0]), ("10.0.0.1".to_owned(), 80, None, false));
        assert_eq!(summary(&read[1]), ("172.17.0.2".to_owned(), 32768, Some(80), true));
        assert_eq!(instances(b"null").unwrap(), []);
        assert!(instances(b"{}").is_err());
    }
}
