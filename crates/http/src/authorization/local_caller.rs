//! Restricts the routes that change this machine's peer in the container network to the machine's administrator.

use corediscover_agent_core::acl::Peer;
use corediscover_base::secret::Secret;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;

/// Requires a caller on this machine. Unless its own token has proved its permission, the caller must also be root or
/// the agent's user.
pub(crate) fn require(api: &Api, request: &Request) -> Result<(), HttpError> {
    let has_token = !["", Secret::ANONYMOUS].contains(&request.caller.secret().expose());
    let is_authenticated = has_token && api.agent.acl.denies_by_default();
    check(request.peer.as_deref().copied(), is_authenticated, rustix::process::geteuid().as_raw())
}

fn check(peer: Option<Peer>, is_authenticated: bool, agent_uid: u32) -> Result<(), HttpError> {
    let is_loopback =
        matches!(peer, Some(Peer::Tcp { client, .. }) if client.ip().to_canonical().is_loopback());
    let refusal = match peer.and_then(Peer::local_user) {
        Some(uid) if is_authenticated || uid == 0 || uid == agent_uid => return Ok(()),
        Some(_) => {
            "Permission denied: only root can change this machine's network peer; run the command with sudo"
        }
        None if is_loopback && is_authenticated => return Ok(()),
        None if is_loopback => {
            "Permission denied: the agent cannot identify the user of this connection; load the kernel module \
             tcp_diag, or secure the cluster with `corediscover fleet secure`"
        }
        None => {
            "Permission denied: only a machine itself can change its network peer; send the request to 127.0.0.1 \
             on that machine, outside of any container"
        }
    };
    Err(HttpError::Forbidden(refusal))
}

#[cfg(test)]
mod tests {
    use super::{Peer, check};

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
