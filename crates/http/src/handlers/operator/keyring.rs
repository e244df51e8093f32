//! `/v1/operator/keyring`: lists the cluster's encryption keys and changes them on all members.
//!
//! An encryption key grants full membership of the cluster. So unless ACLs deny by default, only requests
//! from the agent's own machine may read or change the keys.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use corediscover_base::cluster_key::{ClusterKey, KeyId, WrongKey};
use corediscover_base::key_ring::{KeyRing, PlainText, RingError, RingState};
use corediscover_catalog::acl::{Access, Resource, SecurityMode};
use corediscover_catalog::api::ApiError;
use corediscover_catalog::encoding::fields::Table;
use corediscover_gossip::{Member, MemberList, MemberStatus, TAG_KEYS};
use serde::Serialize;
use tokio::time::timeout;

use super::{keyring_wan, security};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::{Request, parse_bool};
use crate::message::response::ApiResponse;

pub(super) const PATH: &str = "/v1/operator/keyring";
const KEY: Table = Table { type_name: "agent.keyringArgs", names: &["Key", "Token"], aliases: &[] };
/// Consul's maximum for `relay-factor`, the number of members that relay a response.
const RELAY_FACTOR_MAX: i64 = 5;
/// How long to wait for all members to apply a keyring change. Gossip reaches a thousand members within
/// seconds.
const FOLLOW_WAIT: Duration = Duration::from_secs(10);

/// The keys of one pool of members, as Consul shows them.
#[derive(Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Pool {
    #[serde(rename = "WAN")]
    pub(crate) wan: bool,
    datacenter: String,
    segment: String,
    /// How many members have each key.
    pub(crate) keys: BTreeMap<String, usize>,
    /// How many members encrypt with each key.
    pub(crate) primary_keys: BTreeMap<String, usize>,
    pub(crate) num_nodes: usize,
}

pub(crate) async fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let local_only = check(api, request)?;
    let Some(ring) = api.agent.keys.current().ring else {
        return Err(refused(api, "Keyring is empty (encryption not enabled)", local_only));
    };
    let members = api.agent.members.members();
    let pool = |wan: bool| {
        let members = members.iter().filter(|member| is_in(member, wan));
        let states: Vec<Option<RingState>> = members.map(state).collect();
        let mut pool = Pool {
            wan,
            datacenter: api.agent.identity.datacenter.clone(),
            segment: String::new(),
            keys: BTreeMap::new(),
            primary_keys: BTreeMap::new(),
            num_nodes: states.len(),
        };
        for state in states.iter().flatten() {
            let names: Vec<String> = state.ids().iter().map(|id| name_of(*id, &ring)).collect();
            if let Some(primary) = names.first() {
                *pool.primary_keys.entry(primary.clone()).or_default() += 1;
            }
            for key in names {
                *pool.keys.entry(key).or_default() += 1;
            }
        }
        pool
    };
    let mut pools: Vec<Pool> =
        [true, false].into_iter().filter(|wan| !(*wan && local_only)).map(pool).collect();
    if !local_only {
        Box::pin(keyring_wan::add_pools(api, request, &mut pools)).await?;
    }
    ApiResponse::value(&pools)
}

pub(crate) async fn install(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let ring = changed(api, request, KeyRing::install)?;
    spread_everywhere(api, request, "POST", ring).await
}

/// Makes a key the primary one.
pub(crate) async fn use_key(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let ring = changed(api, request, |ring, key| ring.make_primary(&key))?;
    spread_everywhere(api, request, "PUT", ring).await
}

/// Removes an encryption key. Without `?force`, fails if a server would have none of the remaining keys.
pub(crate) async fn remove(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let ring = changed(api, request, |ring, key| ring.remove(&key))?;
    let members = api.agent.members.members();
    let has_one = |state: RingState| ring.keys().any(|key| state.has(key.id()));
    let left = [MemberStatus::Left, MemberStatus::None];
    let lacking = members.servers().filter(|server| !left.contains(&server.status));
    let lacking = lacking.filter(|server| state(server).is_some_and(|state| !has_one(state)));
    let names: Vec<&str> = lacking.map(|server| server.name.as_str()).collect();
    if !names.is_empty() && !request.query.has("force") {
        return Err(HttpError::Internal(format!(
            "{} has none of the remaining keys and would be unable to rejoin. Start that server before you \
             remove the key, or use --force",
            names.join(", ")
        )));
    }
    spread_everywhere(api, request, "DELETE", ring).await
}

/// The other datacenters come first, because removing a key here may close the connections to them.
async fn spread_everywhere(
    api: &Api,
    request: &Request,
    method: &str,
    ring: KeyRing,
) -> Result<ApiResponse, HttpError> {
    let before = current(api)?;
    Box::pin(keyring_wan::change(api, request, method, &given(request)?, &ring)).await?;
    if current(api)? != before {
        return Err(HttpError::Internal(
            "the keyring was changed during the request; send the request again".to_owned(),
        ));
    }
    spread(api, ring).await
}

/// Installs the first encryption key of a cluster on this agent. The agent keeps communicating with agents
/// that do not have the key yet.
pub(crate) async fn begin(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let key = given(request)?;
    check(api, request)?;
    let key = key.parse::<ClusterKey>().map_err(|wrong| HttpError::invalid(wrong.to_string()))?;
    match api.agent.keys.current().ring {
        Some(ring) if ring.get(key.id()).is_some() => return Ok(ApiResponse::empty()),
        Some(_) => {
            return Err(HttpError::invalid(
                "this agent already has a different encryption key: install the new one, then use it (`keyring --install`, `--use`)",
            ));
        }
        None => {}
    }
    let mut changes = api.agent.keys.changes();
    api.agent.keys.offer(KeyRing::for_moving(key));
    match timeout(FOLLOW_WAIT, changes.wait_for(|keys| keys.ring.is_some())).await {
        Ok(Ok(_)) => Ok(ApiResponse::empty()),
        _ => Err(HttpError::Internal(
            "the agent did not install the key; see its log for the reason".to_owned(),
        )),
    }
}

/// Sets whether unencrypted traffic is accepted, which is needed while a cluster enables or disables
/// encryption.
pub(crate) async fn plain_text(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    check_origin(api, request)?;
    let mut ring = current(api)?;
    match request.rest.as_str() {
        "allow" if api.agent.acl.security_mode() == SecurityMode::On => {
            return Err(HttpError::invalid(
                "a secured cluster must require its key. Lower the mode first, with `corediscover operator security audit`",
            ));
        }
        "allow" => ring.set_plain(PlainText::Allowed),
        "refuse" if ring.is_settled() => ring.set_plain(PlainText::Refused),
        "refuse" => ring.settle(),
        _ => return Err(HttpError::invalid("the plain text mode must be `allow` or `refuse`")),
    }
    spread(api, ring).await
}

fn current(api: &Api) -> Result<KeyRing, HttpError> {
    let ring = api.agent.keys.current().ring;
    ring.as_deref()
        .cloned()
        .ok_or_else(|| refused(api, "No keyring to modify (encryption not enabled)", false))
}

/// Applies `change` with the key from the request body to a copy of the keyring.
fn changed(
    api: &Api,
    request: &Request,
    change: impl FnOnce(&mut KeyRing, ClusterKey) -> Result<(), RingError>,
) -> Result<KeyRing, HttpError> {
    let key = given(request)?;
    if check(api, request)? {
        let text = "Invalid use of local-only: local-only can only be set for list requests";
        return Err(HttpError::invalid(text));
    }
    let key = key.parse::<ClusterKey>();
    if let Err(wrong @ WrongKey::NotBase64(_)) = key {
        let datacenter = &api.agent.identity.datacenter;
        return Err(several(&[format!("WAN error: {wrong}"), format!("{datacenter} (LAN) error: {wrong}")]));
    }
    let mut ring = current(api)?;
    let key = key.map_err(|wrong| refused(api, &wrong.to_string(), false))?;
    change(&mut ring, key).map_err(|error| refused(api, &error.to_string(), false))?;
    Ok(ring)
}

/// The key in the body.
fn given(request: &Request) -> Result<String, HttpError> {
    let body = request.json()?;
    Ok(KEY.take(&body).and_then(|fields| fields.text("Key")).map_err(ApiError::from)?)
}

/// Distributes the keyring to all members and waits until they have applied it.
async fn spread(api: &Api, ring: KeyRing) -> Result<ApiResponse, HttpError> {
    let wanted = ring.state();
    api.agent.keys.offer(ring);
    let mut members = api.agent.members.changes();
    let done = members.wait_for(|members| behind(members, &wanted).is_empty());
    if matches!(timeout(FOLLOW_WAIT, done).await, Ok(Ok(_))) {
        return Ok(ApiResponse::empty());
    }
    let members = api.agent.members.members();
    let behind = behind(&members, &wanted);
    let all = members.iter().filter(|member| is_in(member, false)).count();
    let datacenter = &api.agent.identity.datacenter;
    let mut lines =
        vec![format!("{datacenter} (LAN) error: {}/{all} nodes reported success", all - behind.len())];
    lines.extend(
        behind
            .iter()
            .map(|name| format!("{name}: has not applied the change yet, but will as soon as it can")),
    );
    Err(several(&lines))
}

/// The alive members that have an older keyring.
fn behind(members: &MemberList, wanted: &RingState) -> Vec<String> {
    let members = members.iter().filter(|member| is_in(member, false));
    let behind = members.filter(|member| state(member).is_some_and(|state| state < *wanted));
    behind.map(|member| member.name.clone()).collect()
}

/// The keyring state that a member announces in its tags.
fn state(member: &Member) -> Option<RingState> {
    member.tags.get(TAG_KEYS)?.parse().ok()
}

/// Whether a member is alive and in the LAN pool, or with `wan` in the WAN pool, which contains only servers.
fn is_in(member: &Member, wan: bool) -> bool {
    member.status == MemberStatus::Alive && (!wan || member.is_server())
}

/// Formats a key as Consul does. Other members may have keys that this agent lacks.
fn name_of(id: KeyId, ring: &KeyRing) -> String {
    ring.get(id).map_or_else(|| format!("unknown key {id}"), ClusterKey::to_base64)
}

/// Rejects requests from other machines, unless ACLs deny by default, in which case an ACL rule has already
/// granted access.
fn check_origin(api: &Api, request: &Request) -> Result<(), HttpError> {
    // The key makes its holder a member, and every member can create management tokens.
    if api.agent.acl.security_mode() == SecurityMode::On {
        return security::require_permanent_management(&request.caller);
    }
    if let Some(auditor) = request.caller.auditor()
        && security::require_permanent_management(&request.caller).is_err()
    {
        auditor.record(Resource::Acl, Access::Write);
    }
    let is_ruled = request.caller.is_restricted() && api.agent.acl.denies_by_default();
    // The server of another datacenter has proved that it has a key, and its agent has made this check.
    if is_ruled || request.origin.is_some() || is_local_client(request.client, api.agent.identity.advertise) {
        return Ok(());
    }
    Err(HttpError::Forbidden(
        "Permission denied: without ACLs that deny by default, the keyring is only accessible from the agent's own machine",
    ))
}

/// Whether a client is on the agent's machine, whose address is `own`. A Unix socket client has no address.
fn is_local_client(client: Option<IpAddr>, own: IpAddr) -> bool {
    client.map(|client| client.to_canonical()).is_none_or(|client| client.is_loopback() || client == own)
}

/// Validates the parameters and returns the value of `local-only`.
fn check(api: &Api, request: &Request) -> Result<bool, HttpError> {
    request.refuse_enterprise()?;
    check_origin(api, request)?;
    let factor = request.query.text("relay-factor");
    if !factor.is_empty() {
        let wrong =
            || format!("Error parsing relay factor: strconv.Atoi: parsing {factor:?}: invalid syntax");
        let number: i64 = factor.parse().map_err(|_| HttpError::Invalid(wrong()))?;
        if !(0..=RELAY_FACTOR_MAX).contains(&number) {
            let text = "Invalid relay-factor: Relay factor must be in range: [0, 5]";
            return Err(HttpError::invalid(text));
        }
    }
    let local_only = request.query.text("local-only");
    let wrong =
        || format!("Error parsing local-only: strconv.ParseBool: parsing {local_only:?}: invalid syntax");
    if local_only.is_empty() {
        return Ok(false);
    }
    parse_bool(local_only).ok_or_else(|| HttpError::Invalid(wrong()))
}

/// Builds Consul's error for an operation that failed on every member for the same reason. Servers are also
/// listed under the WAN pool.
fn refused(api: &Api, reason: &str, local_only: bool) -> HttpError {
    let datacenter = &api.agent.identity.datacenter;
    let members = api.agent.members.members();
    let alive = |member: &&Member| member.status == MemberStatus::Alive;
    let names: Vec<&str> = members.iter().filter(alive).map(|member| member.name.as_str()).collect();
    let servers: Vec<&str> = members.servers().filter(alive).map(|member| member.name.as_str()).collect();
    let all_failed = |pool: &str, count| format!("{pool} error: {count}/{count} nodes reported failure");
    let mut lines = Vec::new();
    if !local_only {
        lines.push(all_failed("WAN", servers.len()));
        lines.extend(servers.iter().map(|name| format!("{name}.{datacenter}: {reason}")));
    }
    lines.push(all_failed(&format!("{datacenter} (LAN)"), names.len()));
    lines.extend(names.iter().map(|name| format!("{name}: {reason}")));
    several(&lines)
}

fn several(lines: &[String]) -> HttpError {
    let list: String = lines.iter().map(|line| format!("\t* {line}\n")).collect();
    HttpError::Internal(format!("{} errors occurred:\n{list}\n", lines.len()))
}

#[cfg(test)]
mod tests {
    use super::is_local_client;

    #[test]
    fn detects_clients_on_the_local_machine() {
        let own = "10.0.0.1".parse().unwrap();
        assert!(is_local_client(None, own));
        for (client, wanted) in [
            ("127.0.0.1", true),
            ("::1", true),
            ("::ffff:10.0.0.1", true),
            ("10.0.0.2", false),
            ("::2", false),
        ] {
            assert_eq!(is_local_client(Some(client.parse().unwrap()), own), wanted, "{client}");
        }
    }
}
