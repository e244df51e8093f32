//! Finds the RPC addresses of the servers among the members.

use std::net::SocketAddr;

use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::{MemberList, MemberStatus};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// RPC addresses of the live servers, except this machine.
pub(crate) fn server_addresses(members: &MemberList, own_name: &str) -> Vec<SocketAddr> {
    let others = members.servers().filter(|member| member.name != own_name);
    let servers = others.filter_map(ServerMember::of);
    servers.filter(|server| server.status == MemberStatus::Alive).map(|server| server.address).collect()
}

/// Updates `servers` whenever the members change.
pub(crate) async fn follow_servers(
    mut members: watch::Receiver<MemberList>,
    own_name: String,
    servers: watch::Sender<Vec<SocketAddr>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    loop {
        let now = server_addresses(&members.borrow_and_update(), &own_name);
        servers.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            changed = members.changed() => if changed.is_err() { return Ok(()) },
        }
    }
}
