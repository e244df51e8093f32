//! Builds the report on the agent's listeners and certificates.
//!
//! The agent inspects its own files, because `doctor` runs as another user and cannot know which certificate
//! is loaded.

mod rejections;

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use corediscover_base::protection::{Certificates, Listener, Protection, Service, Validity};
use corediscover_host::tls::TlsFiles;

pub use self::rejections::Rejections;

/// The TLS files in use, each with its certificate at the time of loading.
#[derive(Debug, Default)]
pub struct LoadedFiles(Vec<(TlsFiles, Option<Validity>)>);

impl LoadedFiles {
    pub fn read(all: &[TlsFiles]) -> Self {
        Self(all.iter().map(|files| (files.clone(), files.inspect().own)).collect())
    }
}

/// The source of the report. Clones share the loaded files.
#[derive(Debug, Clone, Default)]
pub struct Inspector {
    listeners: Vec<Listener>,
    rejections: Arc<Rejections>,
    loaded: Arc<ArcSwap<LoadedFiles>>,
}

impl Inspector {
    pub fn new(listeners: Vec<Listener>, rejections: Arc<Rejections>, loaded: LoadedFiles) -> Self {
        Self { listeners, rejections, loaded: Arc::new(ArcSwap::from_pointee(loaded)) }
    }

    pub fn set_loaded(&self, loaded: LoadedFiles) {
        self.loaded.store(Arc::new(loaded));
    }

    /// Builds the report. Blocks while it reads the files.
    pub fn report(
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
            rejections: self.rejections.recent(),
            anonymous,
        }
    }
}
