//! Takes over the data directory of a Consul client: its node id, its registrations and its agent tokens.
//!
//! Consul's files are only read, so that Consul can start there again. It would load our files in `services` and
//! `checks` as its own, so those go into a subdirectory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_agent_config::Settings;
use corediscover_agent_core::acl::{TokenKind, persist_tokens};
use corediscover_base::names::is_uuid;
use corediscover_base::secret::Secret;
use corediscover_host::data_dir::has_cluster_state;
use corediscover_host::disk::HostDisk;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::hint::{WithHint as _, advise_if_none, fault};
use corediscover_host::versioned::Format;
use corediscover_local::local::import_from_consul;
use serde::{Deserialize, Serialize};

/// The subdirectory with our services and checks.
const OWN_DIRECTORY: &str = "corediscover";
/// The entries that a reset leaves in a directory that was taken over: Consul's, and the record of the import.
pub(crate) const KEPT_BY_RESET: [&str; 8] = [
    "node-id",
    "serf",
    "services",
    "checks",
    "proxy",
    "acl-tokens.json",
    "checkpoint-signature",
    OWN_DIRECTORY,
];
/// The file in that subdirectory that is written last.
const IMPORT_FILE: &str = "import.json";
const FORMAT: Format = Format::new(1);

#[derive(Serialize, Deserialize)]
struct Import {
    node_id: String,
    /// The checksum of Consul's gossip log, which changes whenever Consul runs.
    gossip_checksum: Option<u32>,
}

/// The directory that contains the agent's `services` and `checks`.
pub(crate) fn registrations_dir(data_dir: &Path) -> PathBuf {
    let own = data_dir.join(OWN_DIRECTORY);
    if own.join(IMPORT_FILE).exists() { own } else { data_dir.to_owned() }
}

/// Imports Consul's files, unless that was done since Consul last ran. Returns Consul's node id.
pub(crate) fn take_over(settings: &Settings) -> anyhow::Result<Option<String>> {
    let Some(dir) = &settings.data_dir else { return Ok(None) };
    import(dir, settings.acl.persists_tokens).map_err(|error| {
        let error = error.context(format!("cannot take over Consul's data directory {}", dir.display()));
        advise_if_none(error, "run the agent as Consul's user, or choose an empty directory with --data-dir")
    })
}

fn import(dir: &Path, persists_tokens: bool) -> anyhow::Result<Option<String>> {
    let own = dir.join(OWN_DIRECTORY);
    let path = own.join(IMPORT_FILE);
    let earlier = if own.is_dir() { read_if_there(&path)? } else { None };
    let earlier = earlier.map(|bytes| FORMAT.decode::<Import>(&bytes)).transpose();
    let earlier =
        earlier.map_err(|error| error.about(&path, "restore the file, or choose an empty data directory"))?;
    // Earlier releases ignored Consul's files, which are outdated by now.
    if earlier.is_none() && has_cluster_state(&HostDisk, dir) {
        return Ok(None);
    }
    let Some(node_id) = read_if_there(&dir.join("node-id"))? else {
        return Ok(earlier.map(|import| import.node_id));
    };
    let gossip_checksum =
        read_if_there(&dir.join("serf/local.snapshot"))?.map(|bytes| crc32fast::hash(&bytes));
    if let Some(earlier) =
        earlier.filter(|earlier| gossip_checksum.is_none() || earlier.gossip_checksum == gossip_checksum)
    {
        return Ok(Some(earlier.node_id));
    }
    let node_id = String::from_utf8_lossy(&node_id).trim().to_ascii_lowercase();
    if !is_uuid(&node_id) {
        return Err(fault(
            "the file node-id does not contain a UUID",
            "write the node's id, or a new UUID, into it",
        ));
    }
    import_from_consul(dir, &own)?;
    if persists_tokens {
        // If the file was removed, the tokens of an earlier import must go too.
        let bytes = read_if_there(&dir.join("acl-tokens.json"))?.unwrap_or_else(|| b"{}".into());
        // The parser's message could quote a token.
        let tokens = serde_json::from_slice::<BTreeMap<String, Secret>>(&bytes).ok();
        let tokens = tokens
            .context("the file acl-tokens.json is damaged")
            .hint("remove it, and set the tokens again")?;
        persist_tokens(
            dir,
            tokens.into_iter().filter_map(|(kind, token)| Some((TokenKind::parse(&kind)?, token))),
        )?;
    }
    let import = Import { node_id, gossip_checksum };
    write_atomic(&path, &FORMAT.encode(&import)?, MODE_PRIVATE)?;
    Ok(Some(import.node_id))
}
