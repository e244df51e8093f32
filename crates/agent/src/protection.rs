//! Lists the agent's listeners and TLS files, for the report that `doctor` reads.

use std::net::SocketAddr;

use corediscover_agent_core::protection::{Inspector, LoadedFiles};
use corediscover_base::protection::{Listener, Service};
use corediscover_host::tls::TlsFiles;
use corediscover_raft::rpc::Encryption;

use crate::config::{HttpAddress, Settings};
use crate::sockets::Sockets;

/// Returns the TLS files that an agent with these settings depends on.
pub fn tls_files(settings: &Settings) -> Vec<TlsFiles> {
    let tls = &settings.tls;
    // Without verification, the agent ignores unusable files.
    let rpc = tls.rpc.clone().filter(|rpc| rpc.verify_incoming || rpc.verify_outgoing).map(|rpc| TlsFiles {
        service: Service::Rpc,
        certificate: rpc.certificate,
        authorities: rpc.authorities,
        verify_incoming: rpc.verify_incoming,
        server_name: rpc.server_name,
    });
    let https = settings.ports.https.map(|_| TlsFiles {
        service: Service::Https,
        certificate: tls.certificate.clone(),
        authorities: tls.client_authorities.clone().unwrap_or_default(),
        verify_incoming: tls.client_authorities.is_some(),
        server_name: None,
    });
    rpc.into_iter().chain(https).collect()
}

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
    Inspector::new(listeners, encryption.rejections().clone(), LoadedFiles::read(&tls_files(settings)))
}
