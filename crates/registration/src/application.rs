//! Derives the services of the containers that `corediscover deploy` runs.
//!
//! An image can set any label, but not the name of its container. The label [`LABEL`] therefore counts only if that name
//! matches, and the `SERVICE_*` keys of such a container do not count at all.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use corediscover_base::container::facts::{Facts, NetworkMode, Port, Protocol, State};
use corediscover_base::duration;
use corediscover_catalog::schedule::application::UnitName;
use serde::{Deserialize, Serialize};

use crate::checks::Check;
use crate::drain::Hidden;
use crate::network::{self, META_PREFIX};
use crate::rules::Rules;
use crate::service::{DesiredService, META_CONTAINER, META_HOSTNAME, META_OWNER, Service};

/// The label whose value is a [`Registration`] in JSON.
pub const LABEL: &str = "corediscover.application";
/// The tag of all services of applications. No other container can have it.
pub const TAG: &str = "corediscover-app";

/// The tag with which the proxy replaces the forwarding headers of clients.
pub const REPLACE_FORWARDED: &str = "replace-forwarded";
/// The tag with which the proxy never appears as the client on the service's TCP ports and on the route `/`.
pub const KEEP_CLIENT: &str = "keep-client-address";

/// The range of a route's timeout. HAProxy accepts no longer one.
const ROUTE_TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(576);

/// Parses the timeout of one of the proxy's routes.
pub fn route_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration::parse_positive(text).ok().filter(|timeout| ROUTE_TIMEOUTS.contains(timeout));
    timeout
        .ok_or_else(|| format!("the timeout {text:?} is not a duration from 1s to 576h, such as 90s or 10m"))
}

/// The service whose tags are the names of the containers in a network.
pub fn names_service(network: &str) -> String {
    format!("{network}-names")
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Registration {
    pub application: String,
    pub service: String,
    /// The container's names in each of its networks.
    pub names: BTreeMap<String, Vec<String>>,
    /// The first one is registered as `APP-SERVICE`, and the others as `APP-SERVICE-PORT`. Jobs have none.
    pub endpoints: Vec<Endpoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Endpoint {
    /// 0 if the container has no known port.
    pub port: u16,
    /// The proxy's routes, as tags.
    pub tags: Vec<String>,
    /// Whether the port gets a TCP check if the container has no health check.
    pub is_checked: bool,
}

impl Registration {
    /// Parses the label of a container. Returns `None` if it does not match the container's name.
    pub fn of_label(container: &str, label: &str) -> Option<Self> {
        let found: Self = serde_json::from_str(label).ok()?;
        let unit = UnitName { application: &found.application, service: &found.service, instance: "" };
        (!found.application.is_empty() && container.starts_with(&unit.container())).then_some(found)
    }
}

/// Returns `None` for a container that belongs to no application.
pub(crate) fn services(facts: &Facts, rules: &Rules) -> Option<Vec<(Port, DesiredService)>> {
    let Registration { application, service, names, endpoints } =
        Registration::of_label(&facts.name, facts.labels.get(LABEL)?)?;
    let unit = UnitName { application: &application, service: &service, instance: "" };
    let host = rules.machine_address.as_deref().filter(|_| facts.network == NetworkMode::Host);
    let address = network::default_address(facts).or(host).unwrap_or_default();
    let base = Service {
        id: String::new(),
        name: unit.catalog_name(),
        tags: vec![TAG.to_owned()],
        port: 0,
        address: address.to_owned(),
        meta: BTreeMap::from([
            (META_OWNER.to_owned(), rules.owner.clone()),
            (META_HOSTNAME.to_owned(), rules.hostname.clone()),
            (META_CONTAINER.to_owned(), facts.short_id().to_owned()),
        ]),
        check: None,
        has_health: facts.health.is_some(),
    };
    let mut found = Vec::new();
    for (at, Endpoint { port, tags, is_checked }) in endpoints.into_iter().enumerate() {
        let mut service =
            Service { id: format!("{}:{}:{port}", rules.hostname, facts.name), port, ..base.clone() };
        if at > 0 {
            service.name = format!("{}-{port}", base.name);
        }
        service.tags.extend(tags);
        network::hide_from_proxy(&mut service.tags);
        service.meta.extend(network::meta(facts));
        service.check = (is_checked && facts.health.is_none()).then(|| Check::tcp(address, port));
        found.push(service);
    }
    // Without the check, other containers would resolve a new replica before it listens.
    let check = found.iter().find_map(|service| service.check.clone());
    for (network, address) in network::memberships(facts) {
        let Some(names) = names.get(network) else { continue };
        let mut service = Service {
            id: format!("{}:{network}:{}:0", rules.hostname, facts.name),
            name: names_service(network),
            address: address.to_owned(),
            check: check.clone(),
            ..base.clone()
        };
        service.tags.extend(names.iter().cloned());
        service.meta.insert(format!("{META_PREFIX}{network}"), address.to_owned());
        found.push(service);
    }
    let desired = |service: Service| {
        let port = Port { number: service.port, protocol: Protocol::Tcp };
        let desired = DesiredService {
            service,
            health: facts.health.clone(),
            hidden: (facts.state == State::Paused).then_some(Hidden::Paused),
            container: facts.short_id().to_owned(),
            started_at: facts.started_at.clone(),
        };
        (port, desired)
    };
    Some(found.into_iter().map(desired).collect())
}

/// Whether a service with these tags belongs to an application.
pub fn is_marked(tags: &[String]) -> bool {
    tags.iter().any(|tag| tag == TAG)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services(container: &str) -> Vec<String> {
        let endpoint = |port, tag: &str| Endpoint { port, tags: vec![tag.to_owned()], is_checked: true };
        let registration = Registration {
            application: "shop".to_owned(),
            service: "web".to_owned(),
            names: [("front".to_owned(), vec!["web".to_owned(), "www".to_owned()])].into(),
            endpoints: vec![endpoint(80, "urlprefix-/"), endpoint(81, "urlprefix-:81 proto=tcp")],
        };
        let mut facts = Facts {
            name: container.to_owned(),
            labels: [(LABEL.to_owned(), serde_json::to_string(&registration).unwrap())].into(),
            environment: vec!["SERVICE_NAME=other".to_owned(), "SERVICE_TAGS=a,Corediscover-App".to_owned()],
            exposed: ["90/tcp".parse().unwrap()].into(),
            ..Facts::default()
        };
        facts.cluster_networks.insert("front".to_owned(), "10.188.0.2".to_owned());
        let found = crate::read(&facts, &Rules::default()).services.into_iter();
        found
            .map(|DesiredService { service: Service { name, port, tags, check, .. }, .. }| {
                let check = serde_json::json!(check);
                let checked = check["TCP"].as_str().unwrap_or_default();
                format!("{name}:{port} {} ({checked})", tags.join(","))
            })
            .collect()
    }

    #[test]
    fn container_of_an_application_gets_its_routes_and_names_and_ignores_service_keys() {
        assert_eq!(
            services("app.shop.web.1"),
            [
                "shop-web:80 corediscover-app,urlprefix-/ (10.188.0.2:80)",
                "shop-web-81:81 corediscover-app,urlprefix-:81 proto=tcp (10.188.0.2:81)",
                "front-names:0 corediscover-app,web,www (10.188.0.2:80)"
            ]
        );
    }

    #[test]
    fn other_container_gains_nothing_from_the_label_or_the_tag() {
        assert_eq!(services("app.blog.web.1"), ["other:90 a,no-proxy ()"]);
    }
}
