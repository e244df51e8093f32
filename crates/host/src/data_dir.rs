//! Detects whether a data directory belongs to corediscover or to Consul.

use std::path::Path;

use super::disk::{Disk, HostDisk};
use crate::hint::fault;

/// Files that identify a corediscover data directory. In every release, an agent has written one of them once
/// it has been a server or has seen other members. Directories prove nothing: provisioning scripts create
/// them, and Consul has a `raft` directory too.
const OUR_FILES: [&str; 3] = ["peers.json", "raft/owner.json", "replica/discovery.snapshot"];
/// Files of a Consul server.
const CONSUL_FILES: [&str; 2] = ["raft/raft.db", "raft/peers.info"];

/// Whether one of our agents has been in a cluster with this data directory.
pub fn has_cluster_state(disk: &dyn Disk, data_dir: &Path) -> bool {
    OUR_FILES.iter().any(|name| disk.exists(&data_dir.join(name)).unwrap_or(false))
}

/// Rejects the data directory of a Consul server. An agent would start an empty cluster there, which looks
/// like total data loss. Call this before anything is written to the directory.
///
/// # Errors
/// If the directory holds Consul's Raft state and none of ours.
pub fn refuse_consul_server(data_dir: &Path) -> anyhow::Result<()> {
    let found = CONSUL_FILES.into_iter().find(|name| data_dir.join(name).exists());
    match found {
        Some(name) if !has_cluster_state(&HostDisk, data_dir) => Err(fault(
            format!(
                "{} is the data directory of a Consul server (it has {name}), which corediscover cannot read; nothing was changed",
                data_dir.display()
            ),
            "choose a new directory with --data-dir, and copy node-id, services, checks and acl-tokens.json into it, if they \
             exist. `corediscover migrate` moves the cluster's data (docs/migrate.md)",
        )),
        _ => Ok(()),
    }
}
