//! Provisioning. [`model`] generates and checks user-data and units.
//!
//! The rest of the crate serves the binary and user-data to booting machines over plain HTTP.
//! Machines verify the binary by the digest in their user-data, but the user-data itself is not protected. So this server
//! belongs in a trusted network.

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
    /// The server's URL for the machines, without a slash at the end; `None` for the address that each machine
    /// connects to.
    pub url: Option<String>,
    /// Path of the binary.
    pub program: PathBuf,
    /// The cluster's settings.
    pub draft: Draft,
    /// Whether the user-data has comments that explain its lines.
    pub explained: bool,
}

/// All texts for one version of the binary.
pub(crate) struct Pages {
    pub(crate) documents: Vec<Document>,
    pub(crate) index: String,
}

impl Settings {
    /// Generates all texts for machines that reach this server at `base`.
    ///
    /// # Errors
    /// If `base` is not a URL that can be used in user-data.
    pub(crate) fn pages(&self, base: &str, digest: &str) -> anyhow::Result<Pages> {
        // The URL contains the digest: a machine with older user-data still gets the binary that it expects.
        let url: Url = format!("{base}{BINARY_PATH}/{digest}")
            .parse()
            .with_context(|| format!("{base} cannot be the URL of this server"))
            .hint("give one like http://10.0.0.1:8080 with --url")?;
        let binary = Binary::Download { url, sha512: digest.to_owned() };
        let documents = documents(&self.draft, &binary, self.explained)?;
        let index = index(base, &documents, digest, self.draft.node.unwrap_or_default());
        Ok(Pages { documents, index })
    }

    /// The URL for a machine that connected to `local`. The `Host` header is not used: a false one could reach other
    /// machines through a cache.
    pub(crate) fn base(&self, local: SocketAddr) -> String {
        // A dual-stack socket reports IPv4 addresses as IPv6, and the scope has no meaning for other machines.
        let local = SocketAddr::new(local.ip().to_canonical(), local.port());
        self.url.clone().unwrap_or_else(|| format!("http://{local}"))
    }
}
