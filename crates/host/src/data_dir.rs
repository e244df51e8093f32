//! Recognises whose data is in a data directory.

use std::path::Path;

use super::disk::{Disk, HostDisk};
use crate::hint::fault;

/// An agent of any release leaves one of these files once it has been a server or has met other members. Directories prove
/// nothing: provisioning scripts create them, and Consul has `raft` too.
const OUR_FILES: [&str; 3] = ["peers.json", "raft/owner.json", "replica/discovery.snapshot"];
/// Files of a Consul server.
const CONSUL_FILES: [&str; 2] = ["raft/raft.db", "raft/peers.info"];

/// Whether one of our agents has been in a cluster with this data directory.
pub fn has_cluster_state(disk: &dyn Disk, data_dir: &Path) -> bool {
    OUR_FILES.iter().any(|name| disk.exists(&data_dir.join(name)).unwrap_or(false))
}

/// Refuses the data directory of a Consul server. An agent would start as an empty cluster there, which looks like the loss of all
/// data. Call this before anything is written to the directory.
///
/// # Errors
/// If the directory holds Consul's raft state and none of ours.
pub fn refuse_consul_server(data_dir: &Path) -> anyhow::Result<()> {
    let found = CONSUL_FILES.into_iter().find(|name| data_dir.join(name).exists());
    match found {
        Some(name) if !has_cluster_state(&HostDisk, data_dir) => Err(fault(
            format!(
                "{} is the data directory of a Consul server (it has {name}), which corediscover cannot read; nothing was changed",
                data_dir.display()
            ),
            "choose an empty directory with -data-dir. To bring KV entries and services along, run `corediscover operator \
             export FILE` against the running Consul, then `corediscover operator import FILE` against the new cluster",
        )),
        _ => Ok(()),
    }
}
