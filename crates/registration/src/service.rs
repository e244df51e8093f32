//! A container's service, and the request body that registers it.

use std::collections::BTreeMap;

use corediscover_base::container::facts::Health;
use serde::Serialize;

use crate::checks::{Check, CheckStatus, health_check, output_of, status_of, user_check_id};
use crate::drain::Hidden;
use crate::network;

/// Metadata key that marks our services. Its value is the owner ([`crate::Rules::owner`]).
pub const META_OWNER: &str = "corediscover-registrator";
/// Placeholder owner for services in a registry that cannot store an owner.
pub const OWNER_UNKNOWN: &str = "";
/// Metadata key with the first part of our service IDs ([`crate::Rules::hostname`]). It distinguishes our
/// services from those of other machines even after the engine ID has changed.
pub const META_HOSTNAME: &str = "corediscover-hostname";
/// Metadata key with the short id of the service's container.
pub const META_CONTAINER: &str = "corediscover-container";
/// Identifies the maintenance checks that the scheduler's executor has set, and may remove.
pub const WITHDRAWAL_REASON: &str = "the scheduler is stopping the unit";

/// A service definition, without its changing state (health and maintenance mode).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// The service ID, unique within the agent.
    pub id: String,
    /// The service name, as used in DNS.
    pub name: String,
    /// Tags, in order.
    pub tags: Vec<String>,
    /// The port. It is 0 only for a container of an application.
    pub port: u16,
    /// An address that other machines can reach.
    pub address: String,
    /// Metadata: the user's keys and the `corediscover-*` keys.
    pub meta: BTreeMap<String, String>,
    /// The check from the `SERVICE_CHECK_*` keys.
    pub check: Option<Check>,
    /// Whether the container has a HEALTHCHECK.
    pub has_health: bool,
}

/// A service that should be registered, with its current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredService {
    pub service: Service,
    /// Result of the container's HEALTHCHECK.
    pub health: Option<Health>,
    /// The reason to hide the service from DNS, if any.
    pub hidden: Option<Hidden>,
    /// Short id of the container.
    pub container: String,
    /// When the container was started.
    pub started_at: String,
}

impl DesiredService {
    /// Adapts the service to a registry that has no checks. Returns `None` if its container is stopping,
    /// because such a registry can only hide a service by removing it. As in gliderlabs/registrator, the
    /// service of a paused container stays.
    #[must_use]
    pub fn without_checks(mut self) -> Option<Self> {
        if self.hidden == Some(Hidden::Stopping) {
            return None;
        }
        self.hidden = None;
        self.health = None;
        self.service.has_health = false;
        self.service.check = None;
        Some(self)
    }

    /// Status and output for the check that reports the HEALTHCHECK.
    pub fn health_report(&self) -> Option<(CheckStatus, String)> {
        self.health.as_ref().map(|health| (status_of(health), output_of(health)))
    }

    /// Builds the body of `PUT /v1/agent/service/register`. The fields are in the same order as in Consul's
    /// Go client.
    pub fn body(&self) -> Body<'_> {
        let service = &self.service;
        let mut check = service.check.clone();
        let checks = self.health.as_ref().map(|health| vec![health_check(&service.id, health)]);
        if checks.is_some()
            && let Some(check) = &mut check
        {
            // The agent assigns the ID `service:ID` to a single check, but `service:ID:1` to the first of
            // several. Set the ID explicitly, so that it is the same with and without a HEALTHCHECK.
            check.id = Some(user_check_id(&service.id));
        }
        Body {
            id: &service.id,
            name: &service.name,
            tags: &service.tags,
            port: service.port,
            address: &service.address,
            tagged_addresses: network::tagged_addresses(&service.meta)
                .map(|(tag, address)| (tag, TaggedAddress { address, port: service.port }))
                .collect(),
            meta: &service.meta,
            check,
            checks,
        }
    }
}

/// See [`DesiredService::body`].
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Body<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    tags: &'a [String],
    port: u16,
    address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: BTreeMap<String, TaggedAddress<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    meta: &'a BTreeMap<String, String>,
    check: Option<Check>,
    checks: Option<Vec<Check>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaggedAddress<'a> {
    address: &'a str,
    port: u16,
}
