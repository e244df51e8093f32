//! `/v1/network`: the peers and named networks of the container network, and the addresses and routes of applications.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::handle::{ReadMode, Topic};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::applications::{Applications, Routes};
use corediscover_catalog::network::{
    ContainerNetwork, DEFAULT_NETWORK, Join, JoinRequest, NetworkCommand, Settings, check_name,
    check_public_key,
};
use corediscover_catalog::state::{Catalog, Command, Reply, Service, TableCommand, TableName};
use corediscover_gossip::{MemberStatus, TAG_NODE_ID};
use corediscover_host::runtime::compute;
use corediscover_registration::directory::Directory;

use super::read::is_large;
use crate::api::Api;
use crate::authorization::local_caller;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// The maximum number of services that a refusal names.
const NAMED_SERVICES_MAX: usize = 5;
/// How long `force-leave` waits for the replica to catch up before it looks for peers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn topology(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let topic = Topic::Table(TableName::ContainerNetwork);
    let read = api.read(request, topic, Catalog::table_index::<ContainerNetwork>).await?;
    Ok(ApiResponse::value(&read.whole.table::<ContainerNetwork>().topology())?.meta(read.meta))
}

/// The permission for this route covers every row, because a machine that misses a container would reject its traffic.
pub(crate) async fn directory(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let topics = [Topic::Discovery, Topic::Table(TableName::Applications)];
    let read = api.read_unfiltered(request, topics, Directory::index).await?;
    let build = || ApiResponse::value(&Directory::of(&read.whole, &api.agent.identity.node_name));
    Ok(compute(read.is_large(), build).await?.meta(read.meta))
}

pub(crate) async fn routes(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let topic = Topic::Table(TableName::Applications);
    let read = api.read(request, topic, Catalog::table_index::<Applications>).await?;
    let services = read.catalog.table::<Applications>().routes();
    let mut routes = Routes { services, ..Routes::default() };
    // These are only of use with a route, so a token that sees none does not learn them.
    if !routes.services.is_empty() {
        routes.node.clone_from(&api.agent.identity.node_name);
        routes.range = read.whole.table::<ContainerNetwork>().range();
    }
    Ok(ApiResponse::value(&routes)?.meta(read.meta))
}

pub(crate) async fn join(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let identity = &api.agent.identity;
    request.write_options(identity)?;
    local_caller::require(api, request)?;
    let body: JoinRequest = serde_json::from_slice(&request.body)
        .map_err(|error| HttpError::Invalid(format!("Request decode failed: {error}")))?;
    check_public_key(&body.public_key).and_then(|()| body.settings.check()).map_err(HttpError::Invalid)?;
    let catalog = current(api).await?;
    if catalog.table::<ContainerNetwork>().peers().all(|peer| peer.incarnation != identity.node_id) {
        require_no_member_inside(api, &body.settings)?;
    }
    let command = NetworkCommand::Join(Box::new(Join {
        incarnation: identity.node_id.clone(),
        node: identity.node_name.clone(),
        endpoint: SocketAddr::new(identity.advertise, body.settings.port),
        request: body,
    }));
    change(api, &catalog, command).await
}

/// A machine that reaches a member through its default route sees no overlap, but the network would cut that member off.
fn require_no_member_inside(api: &Api, Settings { range, .. }: &Settings) -> Result<(), HttpError> {
    let members = api.agent.members.members();
    let is_inside = |address| matches!(address, IpAddr::V4(address) if range.contains(&address));
    if members.iter().any(|member| member.status != MemberStatus::Left && is_inside(member.address)) {
        return Err(HttpError::Conflict(format!(
            "the range {range} contains the address of a member of the cluster; choose another range with --network-range"
        )));
    }
    Ok(())
}

pub(crate) async fn leave(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    local_caller::require(api, request)?;
    let catalog = current(api).await?;
    change(api, &catalog, NetworkCommand::Release { incarnations: vec![api.agent.identity.node_id.clone()] })
        .await
}

pub(crate) async fn create(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let name = request.name("Missing network name")?;
    check_name(name).map_err(HttpError::Invalid)?;
    let catalog = current(api).await?;
    change(api, &catalog, NetworkCommand::Create { name: name.to_owned() }).await
}

pub(crate) async fn delete(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let name = request.name("Missing network name")?;
    let catalog = current(api).await?;
    if !request.is_forced() && name != DEFAULT_NETWORK {
        compute(is_large(&catalog), || require_unused(&catalog, name, &request.caller)).await?;
    }
    change(api, &catalog, NetworkCommand::Delete { name: name.to_owned() }).await
}

/// Refuses a network in which a service instance has an address. Names only the services that the caller may read.
fn require_unused(catalog: &Catalog, name: &str, caller: &Caller) -> Result<(), HttpError> {
    let Some(subnet) = catalog.table::<ContainerNetwork>().subnet(name) else { return Ok(()) };
    let is_inside = |service: &Service| {
        let tagged = service.tagged_addresses.values().map(|tagged| &tagged.address);
        tagged
            .chain([&service.address])
            .any(|address| address.parse::<Ipv4Addr>().is_ok_and(|ip| subnet.contains(&ip)))
    };
    let mut instances = catalog
        .nodes()
        .flat_map(|row| row.services.values().map(move |service| (&row.node.node, service)))
        .filter(|(_, service)| is_inside(service))
        .peekable();
    if instances.peek().is_none() {
        return Ok(());
    }
    let readable: BTreeSet<&str> = instances
        .filter(|(node, _)| caller.allows(Resource::Node(node), Access::Read))
        .map(|(_, service)| service.name.as_str())
        .filter(|service| caller.allows(Resource::Service(service), Access::Read))
        .collect();
    let named: Vec<&str> = readable.into_iter().take(NAMED_SERVICES_MAX).collect();
    let examples = if named.is_empty() { String::new() } else { format!(", such as {}", named.join(", ")) };
    Err(HttpError::Conflict(format!(
        "the network {name} is in use by services{examples}; stop their containers, or delete the network anyway \
         with --force (?force in the API)"
    )))
}

/// For `force-leave`: releases the peers with this node name, except those of live members. Returns whether there
/// were any.
pub(crate) async fn release_departed(api: &Api, node: &str) -> Result<bool, HttpError> {
    let consensus = &api.agent.consensus;
    // Operators use `force-leave` during outages, so it must need a leader only if there is a peer to release.
    if consensus.freshness().known_leader {
        let _best_effort = tokio::time::timeout(CATCH_UP_TIMEOUT, consensus.barrier(ReadMode::Default)).await;
    }
    let (catalog, members) = (api.agent.replica.snapshot(), api.agent.members.members());
    let is_live = |incarnation: &str| {
        members.iter().any(|member| {
            member.status == MemberStatus::Alive && member.tags.get(TAG_NODE_ID) == Some(incarnation)
        })
    };
    let incarnations: Vec<String> = catalog
        .table::<ContainerNetwork>()
        .peers()
        .filter(|peer| peer.node.eq_ignore_ascii_case(node) && !is_live(&peer.incarnation))
        .map(|peer| peer.incarnation.clone())
        .collect();
    if incarnations.is_empty() {
        return Ok(false);
    }
    change(api, &catalog, NetworkCommand::Release { incarnations }).await.map_err(|error| {
        HttpError::Internal(format!(
            "cannot release {node} from the container network: {error}; repeat the command"
        ))
    })?;
    Ok(true)
}

async fn current(api: &Api) -> Result<Arc<Catalog>, HttpError> {
    api.agent.consensus.barrier(ReadMode::Default).await?;
    Ok(api.agent.replica.snapshot())
}

/// Responds whether the command changed the table. A command that is refused or has no effect in `catalog` is not
/// proposed, so it neither grows the log nor raises the cluster's protocol version.
async fn change(api: &Api, catalog: &Catalog, command: NetworkCommand) -> Result<ApiResponse, HttpError> {
    if catalog.table::<ContainerNetwork>().after(&command)?.is_none() {
        return Ok(ApiResponse::boolean(false));
    }
    let reply = api.agent.consensus.propose(Command::Table(TableCommand::ContainerNetwork(command))).await?;
    Ok(ApiResponse::boolean(reply == Reply::Bool(true)))
}
