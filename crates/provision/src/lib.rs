//! Machine provisioning. [`model`] generates and validates user-data and systemd units.
//!
//! The rest of the crate serves the binary and user-data to booting machines over plain HTTP.
//! Machines verify the binary against the digest in their user-data, but the user-data itself is not
//! authenticated, so the server must only run on a trusted network.

mod answer;
pub mod model;
mod program;
mod server;

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;

#[cfg(any(test, feature = "testing"))]
pub use self::answer::fuzz_range;
pub use self::program::{Program, Snapshot};
pub use self::server::{Bound, bind, run};
use crate::model::binary::Binary;
use crate::model::draft::Draft;
use crate::model::etcd::Url;
use crate::model::served::{BINARY_PATH, Document, documents, index};

/// Settings of the server.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The URL at which machines reach this server, without a trailing slash. If `None`, it is derived from
    /// the address that each machine connects to.
    pub url: Option<String>,
    /// Path of the binary.
    pub program: PathBuf,
    /// The cluster's settings.
    pub draft: Draft,
    /// Whether the user-data has comments that explain its lines.
    pub explained: bool,
}

/// The generated documents and the index page for one version of the binary.
pub(crate) struct Pages {
    pub(crate) documents: Vec<Document>,
    pub(crate) index: String,
}

impl Settings {
    /// Generates the pages for machines that reach this server at `base`.
    ///
    /// # Errors
    /// If `base` is not a URL that can be used in user-data.
    pub(crate) fn pages(&self, base: &str, digest: &str) -> anyhow::Result<Pages> {
        // The URL contains the digest: a machine with older user-data still gets the binary that it expects.
        let url: Url = format!("{base}{BINARY_PATH}/{digest}")
            .parse()
            .with_context(|| format!("{base} is not a valid URL for this server"))
            .hint("pass a URL such as http://10.0.0.1:8080 to --url")?;
        let binary = Binary::Download { url, sha512: digest.to_owned() };
        let documents = documents(&self.draft, &binary, self.explained)?;
        let index = index(base, &documents, digest, self.draft.node.unwrap_or_default());
        Ok(Pages { documents, index })
    }

    /// The base URL for a machine that connected to `local`. The `Host` header is ignored, because a forged
    /// value could reach other machines through a cache.
    pub(crate) fn base(&self, local: SocketAddr) -> String {
        // A dual-stack socket reports IPv4 addresses as IPv4-mapped IPv6. The scope id is dropped too,
        // because it is only meaningful on this machine.
        let local = SocketAddr::new(local.ip().to_canonical(), local.port());
        self.url.clone().unwrap_or_else(|| format!("http://{local}"))
    }
}
