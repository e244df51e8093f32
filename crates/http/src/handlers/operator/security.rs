//! `/v1/operator/security`: reads and sets the cluster's security mode.

use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::handle::ReadMode;
use corediscover_base::key_ring::{PlainText, RingState};
use corediscover_base::protocol;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource, SecurityMode, TAG_SECURE};
use corediscover_catalog::state::tables::acl::{AclSecurity, SecurityCommand};
use corediscover_catalog::state::{Command, Reply, TableCommand};
use corediscover_gossip::{Member, MemberStatus, TAG_KEYS};
use hyper::StatusCode;
use serde::Deserialize;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    #[serde(rename = "Mode", alias = "mode")]
    mode: SecurityMode,
}

pub(crate) fn show(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.read_options(&api.agent.identity)?;
    ApiResponse::value(&api.agent.acl.security_status())
}

pub(crate) async fn set(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let Body { mode } = serde_json::from_slice(&request.body).map_err(|error| {
        HttpError::Invalid(format!(r#"expected a body such as {{"Mode": "audit"}}: {error}"#))
    })?;
    api.agent.consensus.barrier(ReadMode::Default).await?;
    let current = api.agent.replica.load().table::<AclSecurity>().mode;
    if mode == current {
        return Ok(ApiResponse::boolean(true));
    }
    let (command, obstacle) = if mode > current {
        (SecurityCommand::Raise(mode), obstacle_to_raising(api, mode))
    } else {
        require_permanent_management(&request.caller)?;
        let flagged = names(api, |member| member.tags.get(TAG_SECURE).is_some());
        let obstacle = flagged
            .map(|names| format!("these members run with --secure: {names}. Restart them without it first"));
        (SecurityCommand::Lower(mode), obstacle)
    };
    let conflict = |reason: &str| {
        ApiResponse::text(
            StatusCode::CONFLICT,
            format!("cannot set the security mode to {mode}, because {reason}"),
        )
    };
    if let Some(reason) = obstacle {
        return Ok(conflict(&reason));
    }
    let reply = api.agent.consensus.propose(Command::Table(TableCommand::AclSecurity(command))).await?;
    Ok(if reply == Reply::Bool(true) {
        ApiResponse::boolean(true)
    } else {
        conflict("another request has just changed it")
    })
}

/// In the mode `on`, requires this permission from a request without a token. It guards data that Consul's rules
/// would open to everyone who may discover services.
pub(crate) fn require_token(
    api: &Api,
    caller: &Caller,
    resource: Resource<'_>,
    access: Access,
) -> Result<(), HttpError> {
    if !["", Secret::ANONYMOUS].contains(&caller.secret().expose()) {
        return Ok(());
    }
    if api.agent.acl.security_mode() == SecurityMode::On {
        caller.check(resource, access)?;
    } else if let Some(auditor) = caller.auditor() {
        auditor.note_requirement(resource, access);
    }
    Ok(())
}

/// Guards requests that give access beyond any token: lowering the mode, and using the cluster key.
pub(crate) fn require_permanent_management(caller: &Caller) -> Result<(), HttpError> {
    caller.check(Resource::Acl, Access::Write)?;
    // A caller without an identity was admitted before this agent learned the mode.
    if caller.identity().is_some_and(|identity| identity.expires_at.is_none()) {
        return Ok(());
    }
    Err(HttpError::Forbidden(
        "Permission denied: in a secured cluster, this request needs a management token that does not expire. \
         Run the command as root on a member",
    ))
}

fn obstacle_to_raising(api: &Api, mode: SecurityMode) -> Option<String> {
    if api.settings.data_dir.is_none() {
        return Some(
            "this agent has no data directory for root's token. Use an agent without --dev".to_owned(),
        );
    }
    // Such a member would never learn the mode, and so would stay open.
    if let Some(name) = api.agent.members.members().iter().find_map(outdated_name) {
        return Some(format!(
            "{}, or remove it with `corediscover force-leave`",
            protocol::Outdated { name }
        ));
    }
    let is_open = |member: &Member| {
        let ring = member.tags.get(TAG_KEYS).and_then(|tag| tag.parse::<RingState>().ok());
        let is_overridden = member.name == api.agent.identity.node_name && !api.agent.keys.current().demanded;
        is_overridden || ring.is_none_or(|ring| ring.plain() != PlainText::Refused)
    };
    names(api, |member| mode == SecurityMode::On && is_open(member)).map(|names| {
        format!(
            "these members do not require a cluster key: {names}. Run `corediscover fleet secure`, or install a \
             key with `corediscover keyring --begin`"
        )
    })
}

fn outdated_name(member: &Member) -> Option<String> {
    (member.status != MemberStatus::Left && !protocol::is_supported(&member.tags))
        .then(|| member.name.clone())
}

/// The names of the matching members; `None` if there are none. Failed members count, because they may return.
fn names(api: &Api, matches: impl Fn(&Member) -> bool) -> Option<String> {
    let members = api.agent.members.members();
    let found = members.iter().filter(|member| member.status != MemberStatus::Left && matches(member));
    let names: Vec<&str> = found.map(|member| member.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}
