//! Builds the report on the agent's listeners and certificates.
//!
//! The agent inspects its own files, because `doctor` runs as another user and cannot know which certificate
//! is loaded.

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use corediscover_host::tls::TlsFiles;
use corediscover_model::protection::{Certificates, Listener, Protection, Service, Validity};

use crate::config::{HttpAddress, Settings};
use crate::rpc::Encryption;
use crate::startup::assembly::Sockets;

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

/// The TLS files in use, each with its certificate at the time of loading.
#[derive(Debug, Default)]
pub(crate) struct LoadedFiles(Vec<(TlsFiles, Option<Validity>)>);

impl LoadedFiles {
    pub(crate) fn read(settings: &Settings) -> Self {
        Self(tls_files(settings).iter().map(|files| (files.clone(), files.inspect().own)).collect())
    }
}

/// The source of the report. Clones share the loaded files.
#[derive(Debug, Clone, Default)]
pub struct Inspector {
    listeners: Vec<Listener>,
    encryption: Encryption,
    loaded: Arc<ArcSwap<LoadedFiles>>,
}

impl Inspector {
    pub(crate) fn new(settings: &Settings, sockets: &Sockets, encryption: Encryption) -> Self {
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
            listeners
                .extend(addresses.iter().map(|address| Listener { service, address: address.to_string() }));
        }
        for address in &settings.http {
            if let HttpAddress::Unix(path) = address {
                listeners.push(Listener { service: Service::Http, address: path.display().to_string() });
            }
        }
        Self { listeners, encryption, loaded: Arc::new(ArcSwap::from_pointee(LoadedFiles::read(settings))) }
    }

    pub(crate) fn set_loaded(&self, loaded: LoadedFiles) {
        self.loaded.store(Arc::new(loaded));
    }

    /// Builds the report. Blocks while it reads the files.
    pub(crate) fn report(
        &self,
        is_server: bool,
        wan: Option<SocketAddr>,
        anonymous: Option<Vec<String>>,
    ) -> Protection {
        let listeners =
            self.listeners.iter().filter(|listener| is_server || listener.service != Service::Rpc);
        let loaded = self.loaded.load_full();
        let certificates =
            loaded.0.iter().map(|(files, own)| Certificates { loaded: own.clone(), ..files.inspect() });
        Protection {
            listeners: listeners
                .cloned()
                .chain(wan.map(|address| Listener { service: Service::Wan, address: address.to_string() }))
                .collect(),
            certificates: certificates.collect(),
            rejections: self.encryption.rejections().recent(),
            anonymous,
        }
    }
}
