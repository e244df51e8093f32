//! The part of `fleet up` that chooses the cluster key and the security mode, and reports what stays open.

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::{KeyRing, PlainText};
use corediscover_catalog::acl::SecurityMode;
use corediscover_host::hint::fault;
use corediscover_host::new_key::new_key;

use crate::model::formation::{Facts, Plan, security_mode};

/// The hint for a running cluster that has no key.
pub(super) const ADD_KEY: &str =
    "first give the cluster a key (\"Giving a running cluster a key\" in docs/security.md)";

/// The protection that new machines get.
pub(super) struct Protection {
    pub(super) mode: SecurityMode,
    pub(super) key: Option<ClusterKey>,
    /// The command line of `fleet secure` for the same machines.
    command: String,
}

impl Protection {
    /// `secure` is the flag `--secure`.
    pub(super) fn choose(
        plan: &Plan,
        facts: &[Facts],
        secure: bool,
        key: Option<ClusterKey>,
        command: String,
    ) -> anyhow::Result<Self> {
        let Some(mode) = security_mode(plan, facts, secure) else {
            return Err(fault(
                "nothing was changed: --secure is for new clusters, and this cluster already exists and is not secured",
                format!("run `{command}` with all its members; it first finds the programs that need tokens"),
            ));
        };
        Ok(Self { mode, key, command })
    }

    /// Checks that machines can be set up in this mode.
    pub(super) fn check(&self, no_encrypt: bool) -> anyhow::Result<()> {
        if self.mode == SecurityMode::On && (no_encrypt || self.key.is_none()) {
            return Err(fault(
                "nothing was changed: the machines of a secured cluster must use the cluster key",
                if no_encrypt {
                    "omit --no-encrypt".to_owned()
                } else {
                    format!("`{}` requires the key again", self.command)
                },
            ));
        }
        Ok(())
    }

    /// Returns one line about what is open and how to close it; `None` if the operator's own ACLs and a key
    /// protect the cluster.
    pub(super) fn summary(&self, facts: &[Facts]) -> Option<String> {
        let who = match (self.mode, &self.key) {
            (SecurityMode::On, _) => {
                return Some("secure mode is on: on the machines, commands need sudo".to_owned());
            }
            (_, None) => "anyone who can reach these machines",
            _ if facts.iter().any(|facts| facts.denies) => return None,
            _ => "every user of these machines",
        };
        Some(format!(
            "open: {who} can read and change everything in the cluster; `{}` closes it",
            self.command
        ))
    }
}

/// Returns the key for new machines: the members' key, or a fresh one for a new cluster if `wants_key` is
/// set. Returns `None` if the cluster is unencrypted.
pub(super) fn cluster_key(
    plan: &Plan,
    rings: Vec<Option<KeyRing>>,
    wants_key: bool,
) -> anyhow::Result<Option<ClusterKey>> {
    let is_new = plan.parts.iter().all(|part| part.becomes.is_some());
    // Ignore the key of a machine that comes from another cluster.
    let counts = |number: usize| is_new || plan.parts[number].becomes.is_none();
    let rings =
        rings.into_iter().enumerate().filter(|(number, _)| counts(*number)).filter_map(|(_, ring)| ring);
    let latest = rings.reduce(|one, other| if other.is_later_than(&one) { other } else { one });
    Ok(match latest {
        Some(ring) if ring.plain() == PlainText::Allowed => None,
        Some(ring) => Some(ring.primary().clone()),
        None if is_new && wants_key => Some(new_key()?),
        None => None,
    })
}

/// Returns the key for new machines, given the result of [`cluster_key`] and the key from `--key-file`.
pub(super) fn with_given_key(
    plan: &Plan,
    found: Option<ClusterKey>,
    given: Option<ClusterKey>,
) -> anyhow::Result<Option<ClusterKey>> {
    let is_new = plan.parts.iter().all(|part| part.becomes.is_some());
    match (found, given) {
        (found, None) => Ok(found),
        (Some(found), Some(given)) if is_new || found == given => Ok(Some(given)),
        (Some(_), Some(_)) => Err(fault(
            "nothing was changed: this cluster already exists, and its key differs from the one in --key-file",
            "omit --key-file, or change the key without downtime: copy the file to a member, and run `sudo corediscover \
             keyring --install @FILE` and `sudo corediscover keyring --use @FILE` there",
        )),
        (None, Some(_)) => Err(fault(
            "nothing was changed: --key-file does not apply, because this cluster does not use a key",
            if is_new { "omit --key-file" } else { ADD_KEY },
        )),
    }
}
