//! `/v1/agent/explain`: explains why a name does or does not resolve. Consul has no such endpoint.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use corediscover_model::acl::{Access, Resource};
use corediscover_model::catalog::{Extent, Instance};
use corediscover_model::dns::{Name, Queries, Question, RecordType, View, Zones, datacenter_in};
use corediscover_model::explain::{self, Facts};
use corediscover_model::limits::Repeats;
use corediscover_model::membership::Member;

use super::Api;
use super::agent::{reads_check, reads_service};
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::handle::{Identity, ReadMode};

pub(super) const PATH: &str = "/v1/agent/explain/*";
/// Maximum name length in bytes. The name is compared with every name in the catalog, to suggest similar ones.
const NAME_BYTES_MAX: usize = 1024;

/// Explains the name in the path. If the path has no name, explains everything that is missing from DNS.
/// `?type=SRV` selects the record type.
pub(super) async fn explain(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let agent = &api.agent;
    let identity = &*agent.identity;
    let options = request.read_options(identity)?;
    let record = record_type(request.query.text("type"))?;
    if request.rest.len() > NAME_BYTES_MAX {
        let text = format!("The name to explain is limited to {NAME_BYTES_MAX} bytes; use a shorter name");
        return Err(HttpError::Invalid(text));
    }
    // Explanations are most needed when there is no leader, so report that as a finding instead of failing.
    let confirmed = match options.mode {
        ReadMode::Stale => None,
        mode => agent.consensus.barrier(mode).await.ok(),
    };
    let freshness = confirmed.unwrap_or_else(|| agent.consensus.freshness());
    let zones = zones(api)?;
    let seen = request.caller.look(&agent.replica, Extent::ReadableNodes);
    request.hide(|| seen.hides_discovery());
    let catalog = seen.part;
    // Explaining an instance iterates over the checks of its node.
    let instances =
        catalog.nodes().flat_map(|row| row.services.values().map(move |service| Instance { row, service }));
    Repeats::default().instances_with_node_checks(instances)?;
    let hidden = agent.dead_nodes.load_full();
    let may_read_agent = request.caller.allows(Resource::Agent(&identity.node_name), Access::Read);
    let seen_by_dns = agent.acl.dns().filter(|_| may_read_agent).and_then(|sight| sight.restricted());
    // DNS also executes prepared queries that the DNS token may not read, so use the unfiltered table.
    let queries = seen_by_dns
        .as_ref()
        .map(|seen| Queries { all: seen.visible.whole.table(), by_token: &seen.by_token });
    let (mut services, mut checks) = (agent.local.services(), agent.local.checks());
    services.retain(|_, service| reads_service(request, &service.name));
    checks.retain(|_, check| reads_check(api, request, check));
    let members = agent.members.members();
    let is_visible = |member: &&Member| request.caller.allows(Resource::Node(&member.name), Access::Read);
    let facts = Facts {
        view: View {
            catalog: &catalog,
            zones: &zones,
            policy: &api.settings.dns_policy,
            hidden: &hidden,
            agent: &identity.node_name,
            client: request.client,
            seed: rand::random(),
            // Affects only the zone's serial number, which is not shown.
            time: 0,
            queries,
        },
        dns: seen_by_dns.as_ref().map(|seen| &*seen.visible.part),
        services: &services,
        checks: &checks,
        members: &members.iter().filter(is_visible).cloned().collect(),
        is_current: freshness.known_leader,
        last_contact: freshness.last_contact,
        api: &own_url(identity),
    };
    let mut explanation = explain::explain(&facts, &request.rest, record);
    // Only the permissions are considered, so the response does not reveal whether a hidden name exists.
    let hides = |resource: Resource<'_>| !request.caller.allows(resource, Access::Read);
    let subject = explanation.subject.as_str();
    let may_hide_name =
        [Resource::Service(subject), Resource::Node(subject), Resource::Node("")].into_iter().any(hides)
            || request.rest.contains(".query") && hides(Resource::Query(subject));
    explanation.allow_for_acls(may_hide_name, |node| hides(Resource::Node(node)));
    if request.origin.is_some() {
        add_datacenter(&mut explanation.suggestions, identity);
    }
    ApiResponse::value(&explanation)
}

/// Makes suggested names valid for a caller in another datacenter.
fn add_datacenter(suggestions: &mut [explain::Suggestion], Identity { datacenter, domain, .. }: &Identity) {
    for suggestion in suggestions {
        let start = suggestion.name.strip_suffix(domain.as_str());
        if let Some(start) =
            start.filter(|start| [".service.", ".node.", ".query."].iter().any(|kind| start.ends_with(kind)))
        {
            suggestion.name = format!("{start}{datacenter}.{domain}");
        }
    }
}

fn zones(api: &Api) -> Result<Zones, HttpError> {
    let identity = &api.agent.identity;
    let primary = identity.domain.parse::<Name>();
    Ok(Zones {
        primary: primary.map_err(|error| HttpError::Internal(format!("invalid agent domain: {error}")))?,
        alternative: api.settings.alternative_zone.clone(),
        datacenter: identity.datacenter.clone(),
    })
}

/// The datacenter in a DNS name, unless it is the local one.
pub(super) fn datacenter_of(api: &Api, name: &str) -> Option<String> {
    datacenter_in(&Question::parse(&name.parse().ok()?, RecordType::SRV, &zones(api).ok()?))
}

/// The explanation for a name in a datacenter that cannot be reached.
pub(super) fn unreachable(datacenter: &str, request: &Request) -> Result<ApiResponse, HttpError> {
    if !request.query.datacenter().is_empty() {
        return Err(crate::federation::Failure::Unreachable.into());
    }
    ApiResponse::value(&explain::Explanation {
        name: request.rest.clone(),
        kind: explain::Kind::Nothing,
        subject: String::new(),
        summary: format!(
            "no server of {datacenter} is reachable. DNS returns the last known instances if the name was in use on this \
             machine, and otherwise SERVFAIL. `corediscover operator federation` shows the cause"
        ),
        dns: None,
        chains: Vec::new(),
        omitted: 0,
        suggestions: Vec::new(),
    })
}

fn record_type(text: &str) -> Result<Option<RecordType>, HttpError> {
    if text.is_empty() {
        return Ok(None);
    }
    let wrong =
        || HttpError::Invalid(format!("Invalid ?type: {text:?} is not a DNS record type, such as SRV"));
    RecordType::parse(text).map(Some).ok_or_else(wrong)
}

/// The URL at which local programs reach the API.
fn own_url(identity: &Identity) -> String {
    let url = |scheme: &str| {
        let address = identity.listeners.get(scheme)?;
        let ip: IpAddr = match address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        Some(format!("{scheme}://{}", SocketAddr::new(ip, address.port())))
    };
    url("http").or_else(|| url("https")).unwrap_or_else(|| "http://127.0.0.1:8500".to_owned())
}
