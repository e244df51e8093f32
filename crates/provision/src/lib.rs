//! Generates, validates and serves user-data and systemd units.
//!
//! [`model`] is pure. It generates user-data and units from a validated [`model::Spec`], with one file for each
//! format. Its `lint/` has one file for each language. To add a format, add a file to `model/` and describe the
//! format's capabilities in `model/format.rs`. New settings belong in `model/draft.rs` and `model/spec.rs`.
//!
//! The rest of the crate serves the binary and user-data to booting machines over plain HTTP.
//! Machines verify the binary against the digest in their user-data, but the user-data itself is not
//! authenticated, so the server must only run on a trusted network.
//!
//! # Design decisions
//!
//! - YAML is generated from templates and parsed with granit-parser (`model/yaml.rs`), which reports each value's
//!   line, column and original spelling. `serde_yaml` is deprecated, and YAML 1.1 parsers such as cloud-init's
//!   misread its output (`no`, `12:30:45`).
//! - A machine's settings file takes precedence over the flags in its units (`model/in_force.rs`), and a drop-in
//!   points the units to it. The units themselves cannot be edited, because CoreOS rewrites them from user-data at
//!   each boot.
//! - Ignition cannot select a file by architecture. With one download, Ignition fetches the binary, and the
//!   agent's unit checks the architecture. With two, the install unit fetches it after the machine has booted.

pub mod model;
mod program;
mod programs;
mod response;
mod server;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;

pub use self::program::{Program, Snapshot};
pub use self::programs::Programs;
#[cfg(any(test, feature = "testing"))]
pub use self::response::fuzz_range;
pub use self::server::{Bound, bind, run};
use crate::model::binary::{Binary, Download};
use crate::model::draft::Draft;
use crate::model::etcd::Url;
use crate::model::served::{BINARY_PATH, Document, documents, index};

/// The content that the server offers.
#[derive(Debug, Clone)]
pub struct Site {
    /// The URL at which machines reach this server, without a trailing slash. If `None`, it is derived from
    /// the address that each machine connects to.
    pub url: Option<String>,
    /// The cluster's settings.
    pub draft: Draft,
    /// Whether the user-data has comments that explain its lines.
    pub explained: bool,
}

/// The generated documents and the index page for the current binaries.
pub(crate) struct Pages {
    pub(crate) documents: Vec<Document>,
    pub(crate) index: String,
}

impl Site {
    /// Generates the pages for machines that reach this server at `base`.
    ///
    /// # Errors
    /// If a binary is missing, or `base` is not a URL that can be used in user-data.
    pub(crate) fn pages(&self, base: &str, programs: &Programs) -> anyhow::Result<Pages> {
        let download = |digest: &str| -> anyhow::Result<Download> {
            // The URL contains the digest: a machine with older user-data still gets the binary that it expects.
            let url = format!("{base}{BINARY_PATH}/{digest}")
                .parse::<Url>()
                .with_context(|| format!("{base} is not a valid URL for this server"))
                .hint("pass a URL such as http://10.0.0.1:8080 to --url")?;
            Ok(Download { url, sha512: digest.to_owned() })
        };
        let digest = programs.first().look()?.digest;
        let digests = programs.digests()?;
        let binary = if digests.is_empty() {
            let Download { url, sha512 } = download(&digest)?;
            Binary::Download { url, sha512 }
        } else {
            let mut downloads = BTreeMap::new();
            for (architecture, digest) in &digests {
                downloads.insert(*architecture, download(digest)?);
            }
            Binary::PerArchitecture(downloads)
        };
        let documents = documents(&self.draft, &binary, self.explained)?;
        let index = index(base, &documents, &digest, &digests, self.draft.node.unwrap_or_default());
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
