//! Lists the agent's listeners, for the report that `doctor` reads.

use std::net::SocketAddr;

use corediscover_agent_config::{HttpAddress, Settings};
use corediscover_agent_core::protection::{Inspector, LoadedFiles};
use corediscover_base::protection::{Listener, Service};
use corediscover_raft::rpc::Encryption;

use crate::sockets::Sockets;

/// Creates the source of the report for an agent that listens on `sockets`.
pub(crate) fn inspector(settings: &Settings, sockets: &Sockets, encryption: &Encryption) -> Inspector {
    let gossip = [SocketAddr::new(settings.bind, sockets.gossip.port())];
    // A client opens this port when it is promoted.
    let rpc = [sockets.rpc.unwrap_or(SocketAddr::new(settings.bind, settings.ports.server))];
    let mut listeners = Vec::new();
    for (service, addresses) in [
        (Service::Gossip, &gossip[..]),
        (Service::Rpc, &rpc[..]),
        (Service::Dns, &sockets.dns[..]),
        (Service::Https, &sockets.https[..]),
        (Service::Http, &sockets.http[..]),
    ] {
        listeners.extend(addresses.iter().map(|address| Listener { service, address: address.to_string() }));
    }
    for address in &settings.http {
        if let HttpAddress::Unix(path) = address {
            listeners.push(Listener { service: Service::Http, address: path.display().to_string() });
        }
    }
    Inspector::new(listeners, encryption.rejections().clone(), LoadedFiles::read(&settings.tls_files()))
}
