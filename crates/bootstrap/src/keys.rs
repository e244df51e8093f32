//! The etcd keys used to bootstrap a cluster. Both APIs use the same names and values.
//!
//! `<prefix>/machines/<machine-id>` holds the address as plain text, for compatibility with the original
//! scripts. `<prefix>/incarnations/<machine-id>` holds JSON and has the same lifetime. `<prefix>/cluster`
//! holds JSON and never expires.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use corediscover_base::names::MachineId;
use corediscover_election::{Claim, ClaimDetails, Revision, View};
use corediscover_host::hint::WithHint as _;
use serde::{Deserialize, Serialize};

/// The default prefix, the same as that of the original scripts.
pub const DEFAULT_PREFIX: &str = "/consul.io/bootstrap";

/// The names of the keys.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    prefix: String,
}

impl Keys {
    pub(super) fn new(prefix: &str) -> Self {
        Self { prefix: prefix.trim_end_matches('/').to_owned() }
    }

    /// The prefix without a trailing slash.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn machine(&self, machine_id: &MachineId) -> String {
        format!("{}/machines/{machine_id}", self.prefix)
    }

    pub(super) fn incarnation(&self, machine_id: &MachineId) -> String {
        format!("{}/incarnations/{machine_id}", self.prefix)
    }

    pub(super) fn cluster(&self) -> String {
        format!("{}/cluster", self.prefix)
    }
}

/// A key and its value in etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// The key's full path.
    pub key: String,
    pub value: Vec<u8>,
    /// etcd's revision at which the key was created.
    pub created: Revision,
    /// etcd's revision of the last change.
    pub modified: Revision,
}

/// Value of an `incarnations` key.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredDetails {
    #[serde(flatten)]
    pub(super) details: ClaimDetails,
    /// Used if the two keys of a claim are not written in one transaction. It repeats the other key's value, so that
    /// keys of different writers are never combined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<String>,
}

/// Reads claims and certificate from the keys below `prefix`. `claim_revision` computes a claim's revision from its
/// two keys.
///
/// # Errors
/// If the certificate key holds something other than a certificate.
pub fn view_of(
    prefix: &str,
    pairs: &[Pair],
    claim_revision: impl Fn(&Pair, &Pair) -> Revision,
) -> Result<View> {
    let mut view = View::default();
    let mut machines: BTreeMap<MachineId, &Pair> = BTreeMap::new();
    let mut details: BTreeMap<MachineId, (StoredDetails, &Pair)> = BTreeMap::new();
    for pair in pairs {
        let Some(name) = pair.key.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/')) else {
            continue;
        };
        if name == "cluster" {
            let certificate = serde_json::from_slice(&pair.value)
                .with_context(|| format!("{} does not hold a bootstrap certificate", pair.key))
                .hint("another program wrote this key: choose another --prefix")?;
            view.certificate = Some((certificate, pair.modified));
        } else if let Some(id) = name.strip_prefix("machines/")
            && let Ok(id) = id.parse()
        {
            machines.insert(id, pair);
        } else if let Some(id) = name.strip_prefix("incarnations/")
            && let (Ok(id), Ok(found)) = (id.parse(), serde_json::from_slice(&pair.value))
        {
            details.insert(id, (found, pair));
        }
    }
    for (machine_id, pair) in machines {
        let address = String::from_utf8_lossy(&pair.value).into_owned();
        let other_half = details.remove(&machine_id);
        match other_half.filter(|(found, _)| found.address.as_ref().is_none_or(|named| *named == address)) {
            None => view.strangers.push(machine_id),
            Some((found, half)) => view.claims.push(Claim {
                machine_id,
                address,
                details: found.details,
                created: pair.created,
                revision: claim_revision(pair, half),
            }),
        }
    }
    view.claims.sort_by_key(|claim| claim.created);
    Ok(view)
}

#[cfg(test)]
mod tests {
    use corediscover_election::View;

    use super::{Pair, view_of};

    fn read(pairs: &[(&str, &str)]) -> anyhow::Result<View> {
        let pairs: Vec<Pair> = pairs
            .iter()
            .zip(1..)
            .map(|((key, value), number)| Pair {
                key: (*key).to_owned(),
                value: value.as_bytes().to_vec(),
                created: number,
                modified: 10 + number,
            })
            .collect();
        view_of("/p", &pairs, |machine, _| machine.modified)
    }

    const DETAILS: &str = r#"{"incarnation": "00000000-0000-4000-8000-000000000001", "name": "a", "boot_id": "b",
        "version": "1""#;

    #[test]
    fn a_claim_needs_both_keys() {
        let details = format!("{DETAILS}}}");
        let view = read(&[
            ("/p/machines/m2", "10.0.0.2"),
            ("/p/incarnations/m1", &details),
            ("/p/machines/m1", "10.0.0.1"),
            ("/p/incarnations/m3", &details),
            ("/p/other/m1", "x"),
            ("/pp/machines/m9", "x"),
        ])
        .unwrap();
        assert_eq!(view.claims.len(), 1);
        let claim = &view.claims[0];
        assert_eq!((claim.machine_id.as_str(), &*claim.address, claim.created), ("m1", "10.0.0.1", 3));
        assert_eq!(claim.revision, 13);
        assert_eq!(view.strangers, ["m2".parse().unwrap()]);
    }

    #[test]
    fn keys_of_different_writers_are_not_combined() {
        let details = format!("{DETAILS}, \"address\": \"10.0.0.7\"}}");
        let view = read(&[("/p/machines/m1", "10.0.0.1"), ("/p/incarnations/m1", &details)]).unwrap();
        assert_eq!((view.claims.len(), view.strangers.len()), (0, 1));
        let view = read(&[("/p/machines/m1", "10.0.0.7"), ("/p/incarnations/m1", &details)]).unwrap();
        assert_eq!(view.claims.len(), 1);
    }

    #[test]
    fn rejects_a_foreign_value_in_the_certificate_key() {
        let error = read(&[("/p/cluster", "main")]).unwrap_err();
        assert!(corediscover_host::hint::report(&error).contains("--prefix"), "{error:?}");
    }
}
