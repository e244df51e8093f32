//! `/v1/agent/explain`: explains why a name does or does not resolve. Consul has no such endpoint.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use corediscover_agent_core::handle::{Freshness, Identity, ReadMode};
use corediscover_base::dns::{Name, RecordType};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::limits::Repeats;
use corediscover_catalog::state::tables::prepared_queries::PreparedQueries;
use corediscover_catalog::state::{Catalog, Extent, Instance, Selection, Visible, key_of};
use corediscover_dns::explain::{self, Facts};
use corediscover_dns::model::{Queries, Question, View, Zones, datacenter_in};
use corediscover_gossip::Member;

use super::{reads_check, reads_service};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// Maximum name length in bytes. The name is compared with every name in the catalog, to suggest similar ones.
const NAME_BYTES_MAX: usize = 1024;

/// Explains the name in the path. If the path has no name, explains everything that is missing from DNS.
/// `?type=SRV` selects the record type.
pub(crate) async fn explain(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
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
    let mut explanation = explain_locally(api, request, &zones, freshness, record)?;
    if explanation.is_query_without_result() {
        Box::pin(add_failover(api, request, &zones, record, &mut explanation)).await;
    }
    let datacenters = agent.federation.table();
    explanation
        .note_unknown_datacenter(&zones, &datacenters.others.keys().map(String::as_str).collect::<Vec<_>>());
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

/// Explains the name from this agent's own data.
fn explain_locally(
    api: &Api,
    request: &Request,
    zones: &Zones,
    freshness: Freshness,
    record: Option<RecordType>,
) -> Result<explain::Explanation, HttpError> {
    let agent = &api.agent;
    let identity = &*agent.identity;
    let catalog = readable(api, request, zones)?;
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
            zones,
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
    Ok(explain::explain(&facts, &request.rest, record))
}

/// The rows that the explanation needs and that the caller may read. Their cost is limited, because explaining an
/// instance iterates over the checks of its node.
fn readable(api: &Api, request: &Request, zones: &Zones) -> Result<Arc<Catalog>, HttpError> {
    let whole = api.agent.replica.snapshot();
    if let Some(service) = explain::service_in(&whole, zones, &request.rest) {
        let part = match request.caller.permissions() {
            Some(may) => Arc::new(whole.excerpt(&Selection::Service(key_of(&service)), may)),
            None => whole.clone(),
        };
        // A hidden service is treated like a missing one. A host name may resolve to other rows of the catalog.
        if part.instances(&service).next().is_some()
            && part.instances(&service).all(|instance| instance.address().parse::<IpAddr>().is_ok())
        {
            Repeats::default().instances_with_node_checks(part.instances(&service))?;
            let seen = Visible { whole, part };
            request.hide(|| seen.hides_of_service(&service));
            return Ok(seen.part);
        }
    }
    let seen = request.caller.look(&api.agent.replica, Extent::ReadableNodes);
    request.hide(|| seen.hides_discovery());
    let instances =
        seen.part.nodes().flat_map(|row| row.services.values().map(move |service| Instance { row, service }));
    Repeats::default().instances_with_node_checks(instances)?;
    Ok(seen.part)
}

/// Runs the failover of a prepared query as DNS does, and adds the result.
async fn add_failover(
    api: &Api,
    request: &Request,
    zones: &Zones,
    record: Option<RecordType>,
    explanation: &mut explain::Explanation,
) {
    let (agent, caller) = (&api.agent, &request.caller);
    let catalog = agent.replica.snapshot();
    let Ok(Some(query)) = catalog.table::<PreparedQueries>().resolve(&explanation.subject) else { return };
    // As for local instances, only a caller who may read the agent sees the results of its DNS token.
    let sees_dns = caller.allows(Resource::Agent(&agent.identity.node_name), Access::Read);
    let sees_local_result = sees_dns || reads_service(request, &query.service.service);
    if !sees_local_result || !agent.federation.may_fail_over(&query.service) {
        return;
    }
    let token = match query.token.as_str() {
        "" if sees_dns && request.origin.is_none() => agent.acl.dns_token(),
        "" => agent.acl.token_to_forward(caller.secret().clone()),
        own => own.into(),
    };
    let result = agent.federation.fail_over(&query.service, &token, false).await;
    if let Some(mut found) = result.found.filter(|found| !found.rows.is_empty()) {
        found.ttl.clone_from(&query.dns.ttl);
        explanation.add_failover(
            found,
            zones,
            &api.settings.dns_policy,
            agent.federation.translates(),
            record,
        );
    } else {
        explanation.add_empty_failover(&result.failed);
        for datacenter in &result.responded {
            explanation.refer_to_datacenter(&query.service.service, datacenter, &agent.identity.domain);
        }
    }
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
pub(crate) fn datacenter_of(api: &Api, name: &str) -> Option<String> {
    datacenter_in(&Question::parse(&name.parse().ok()?, RecordType::SRV, &zones(api).ok()?))
}

/// The explanation for a name in a datacenter that cannot be reached.
pub(crate) fn unreachable(datacenter: &str, request: &Request) -> Result<ApiResponse, HttpError> {
    if !request.query.datacenter().is_empty() {
        return Err(corediscover_agent_core::federation::Failure::Unreachable.into());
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
