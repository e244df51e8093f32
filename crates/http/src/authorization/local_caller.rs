//! Restricts this machine's network peer, attachments and certificates to the machine's administrator.

use corediscover_agent_core::acl::Peer;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_proxy::model::LIMIT_KEYS;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;

const UNKNOWN_USER: &str = "Permission denied: the agent cannot identify the user of this connection; load the \
    kernel module tcp_diag, or secure the cluster with `corediscover fleet secure`";

/// Requires a caller on this machine. Unless its own token has proved its permission, the caller must also be root or
/// the agent's user.
pub(crate) fn require(api: &Api, request: &Request) -> Result<(), HttpError> {
    check(
        request.peer.as_deref().copied(),
        is_authenticated(api, request),
        rustix::process::geteuid().as_raw(),
    )
}

/// Requires root on this machine. The agent's user is refused, because an HTTP check would publish the response.
/// If the kernel cannot name the user, a token that could also save a snapshot is sufficient on loopback.
pub(crate) fn require_executor(api: &Api, request: &Request) -> Result<(), HttpError> {
    let is_manager = is_authenticated(api, request) && request.caller.allows(Resource::Acl, Access::Write);
    check_executor(request.peer.as_deref().copied(), is_manager)
}

/// Requires root on this machine with a proxy's token, or a token that could read the same keys from a snapshot. Without
/// ACLs, the agent's user is accepted too.
pub(crate) fn require_proxy(request: &Request) -> Result<(), HttpError> {
    let caller = &request.caller;
    if caller.is_restricted() && caller.allows(Resource::Acl, Access::Write) {
        return Ok(());
    }
    // Every proxy's token already has this permission, which matters because agents never update stored roles.
    caller.check(Resource::Key(LIMIT_KEYS), Access::Read)?;
    let user = request.peer.as_deref().copied().and_then(Peer::local_user);
    if user == Some(0) || (!caller.is_restricted() && user == Some(rustix::process::geteuid().as_raw())) {
        return Ok(());
    }
    Err(HttpError::Forbidden(
        "Permission denied: ACME certificates need a management token, or a proxy that runs as root on the agent's \
         machine (which the agent verifies with the kernel module tcp_diag)",
    ))
}

fn is_authenticated(api: &Api, request: &Request) -> bool {
    !["", Secret::ANONYMOUS].contains(&request.caller.secret().expose()) && api.agent.acl.denies_by_default()
}

fn is_loopback(peer: Option<Peer>) -> bool {
    matches!(peer, Some(Peer::Tcp { client, .. }) if client.ip().to_canonical().is_loopback())
}

fn check_executor(peer: Option<Peer>, is_manager: bool) -> Result<(), HttpError> {
    match peer.and_then(Peer::local_user) {
        Some(0) => Ok(()),
        None if is_loopback(peer) && is_manager => Ok(()),
        None if is_loopback(peer) => Err(HttpError::Forbidden(UNKNOWN_USER)),
        _ => Err(HttpError::Forbidden(
            "Permission denied: only root on the agent's machine can read attachments; run the executor there, and \
             in the agent's network namespace",
        )),
    }
}

fn check(peer: Option<Peer>, is_authenticated: bool, agent_uid: u32) -> Result<(), HttpError> {
    let refusal = match peer.and_then(Peer::local_user) {
        Some(uid) if is_authenticated || uid == 0 || uid == agent_uid => return Ok(()),
        Some(_) => {
            "Permission denied: only root can change this machine's network peer; run the command with sudo"
        }
        None if is_loopback(peer) && is_authenticated => return Ok(()),
        None if is_loopback(peer) => UNKNOWN_USER,
        None => {
            "Permission denied: only a machine itself can change its network peer; send the request to 127.0.0.1 \
             on that machine, outside of any container"
        }
    };
    Err(HttpError::Forbidden(refusal))
}

#[cfg(test)]
mod tests {
    use super::{Peer, check, check_executor};

    #[test]
    fn no_token_gives_attachments_to_another_user_or_a_remote_caller() {
        let from = |ip: [u8; 4]| Some(Peer::Tcp { client: (ip, 4000).into(), listener: None });
        for (peer, expected) in [
            (Some(Peer::Unix { uid: Some(0) }), [true, true]),
            (Some(Peer::Unix { uid: Some(990) }), [false, false]),
            (from([127, 0, 0, 1]), [false, true]),
            (from([192, 0, 2, 1]), [false, false]),
            (Some(Peer::Agent), [false, false]),
            (Some(Peer::OtherDatacenter), [false, false]),
            (None, [false, false]),
        ] {
            assert_eq!([false, true].map(|token| check_executor(peer, token).is_ok()), expected, "{peer:?}");
        }
    }

    #[test]
    fn token_replaces_the_user_check_but_never_admits_a_remote_caller() {
        let user = |uid| Some(Peer::Unix { uid: Some(uid) });
        let from = |ip: [u8; 4]| Some(Peer::Tcp { client: (ip, 4000).into(), listener: None });
        for (peer, expected) in [
            (user(0), [true, true]),
            (user(990), [true, true]),
            (user(1000), [false, true]),
            (from([127, 0, 0, 1]), [false, true]),
            (from([192, 0, 2, 1]), [false, false]),
            (Some(Peer::OtherDatacenter), [false, false]),
            (None, [false, false]),
        ] {
            assert_eq!([false, true].map(|token| check(peer, token, 990).is_ok()), expected, "{peer:?}");
        }
    }
}
