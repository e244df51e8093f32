//! Rejects settings that contradict `-secure`.

use corediscover_catalog::acl::DownPolicy;
use corediscover_host::hint::fault;

use crate::Fragment;

/// Checks the merged configuration. The cluster key is checked later, because it may come from the data directory
/// or from etcd.
pub(super) fn check(fragment: &Fragment) -> anyhow::Result<()> {
    const REMOVE: &str = "remove that key from the agent's configuration";
    let (acl, encrypt) = (&fragment.acl, &fragment.encrypt);
    if acl.secure != Some(true) {
        return Ok(());
    }
    let conflicts = [
        (
            fragment.dev == Some(true),
            "--dev, which has no data directory for the tokens",
            "use `--server --bootstrap --data-dir DIR` instead of --dev",
        ),
        (acl.enabled == Some(false), "`acl.enabled = false`", REMOVE),
        (
            acl.down_policy == Some(DownPolicy::Allow),
            "`acl.down_policy = \"allow\"`, which accepts any token while the servers are down",
            REMOVE,
        ),
        (
            encrypt.encrypt_verify_incoming == Some(false),
            "`encrypt_verify_incoming = false`, which admits machines without the cluster key",
            REMOVE,
        ),
        (
            acl.enable_key_list_policy == Some(true) && acl.enabled.or(acl.datacenter) != Some(true),
            "`acl.enable_key_list_policy` unless ACLs are enabled explicitly",
            "add `acl.enabled = true`",
        ),
    ];
    match conflicts.into_iter().find(|(applies, ..)| *applies) {
        Some((_, setting, advice)) => {
            Err(fault(format!("--secure cannot be combined with {setting}"), advice))
        }
        None => Ok(()),
    }
}
