//! Decides which units this machine accepts: those that an allowed key has signed for this cluster, in a version
//! that is not older than one that it accepted before.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use corediscover_fleet::model::signature::signer_of;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, read_text, write_atomic};
use corediscover_host::versioned::Format;
use corediscover_model::scheduler::rows::SignedUnit;
use corediscover_model::scheduler::signer::{Signer, fingerprint, parse_file};
use corediscover_model::scheduler::validation::check_name;
use corediscover_model::unit_file::template_of;
use serde::{Deserialize, Serialize};

const FILE: &str = "trust.json";
const FORMAT: Format = Format::new(1);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Accepted {
    /// The cluster of the first plan.
    cluster: Option<String>,
    /// The highest version of each unit. It is kept after the unit is destroyed.
    versions: BTreeMap<String, u64>,
}

pub(crate) struct Trust {
    path: PathBuf,
    accepted: Accepted,
    saved: Accepted,
}

impl Trust {
    pub(crate) fn open(directory: &Path) -> anyhow::Result<Self> {
        crate::create_directory(directory)?;
        let path = directory.join(FILE);
        let advice =
            "restore the file, or delete it; the machine then accepts older versions of its units once more";
        let decode = |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice));
        let accepted: Accepted = read_if_there(&path)?.map(decode).transpose()?.unwrap_or_default();
        Ok(Self { path, saved: accepted.clone(), accepted })
    }

    pub(crate) fn join(&mut self, cluster: &str) -> anyhow::Result<()> {
        ensure!(
            !cluster.is_empty() && !cluster.contains(char::is_whitespace),
            "the leader sent an invalid cluster id"
        );
        let own = self.accepted.cluster.get_or_insert_with(|| cluster.to_owned());
        ensure!(
            own == cluster,
            "it runs the units of cluster {own}, not those of {cluster}. To change that, delete {} there and restart corediscover-scheduler",
            self.path.display()
        );
        Ok(())
    }

    /// Checks a unit and records its version. It may run only after [`Trust::save`].
    pub(crate) fn accept(&mut self, unit: &SignedUnit, signers: &[Signer]) -> Result<(), String> {
        let cluster = self.accepted.cluster.as_deref().unwrap_or_default();
        if let Some(key) =
            signing_keys(unit, cluster)?.iter().find(|key| !signers.iter().any(|signer| signer.key() == *key))
        {
            return Err(format!("it is signed by {}, which is not an allowed signer", fingerprint(key)));
        }
        let highest = self.accepted.versions.entry(unit.name.clone()).or_default();
        if unit.version < *highest {
            return Err(format!(
                "its version {} is older than {highest}, which this machine has accepted",
                unit.version
            ));
        }
        *highest = unit.version;
        Ok(())
    }

    pub(crate) fn is_saved(&self, unit: &SignedUnit) -> bool {
        self.saved.versions.get(&unit.name) == Some(&unit.version)
    }

    pub(crate) fn save(&mut self) -> anyhow::Result<()> {
        if self.saved != self.accepted {
            write_atomic(&self.path, &FORMAT.encode(&self.accepted)?, MODE_PRIVATE)?;
            self.saved = self.accepted.clone();
        }
        Ok(())
    }
}

/// Verifies a unit's signatures, and returns the keys that must all be allowed signers.
///
/// # Errors
/// Returns the reason why no machine accepts the unit.
pub fn signing_keys(unit: &SignedUnit, cluster: &str) -> Result<Vec<Vec<u8>>, String> {
    check_name(&unit.name).map_err(|error| error.to_string())?;
    let original = unit.original();
    if original
        .as_ref()
        .is_some_and(|from| from.name != unit.name && template_of(&unit.name).as_ref() != Some(&from.name))
    {
        return Err("its text was signed for another unit".to_owned());
    }
    let verify = |unit: &SignedUnit| match signer_of(&unit.signature, &unit.message(cluster)) {
        Some(key) => Ok(key),
        None if unit.signature.is_empty() => Err("it is not signed".to_owned()),
        None => Err("its signature is invalid: it was altered, or signed for another cluster".to_owned()),
    };
    std::iter::once(unit).chain(&original).map(verify).collect()
}

/// Reads the allowed signers. As sshd does, it rejects a file that another user could have written.
pub(crate) fn read_signers(path: &Path) -> anyhow::Result<Vec<Signer>> {
    let missing =
        || format!("{} lists no signer; add one with `corediscover fleet signers add`", path.display());
    for part in path.ancestors().take(2) {
        let found = part.metadata().with_context(missing)?;
        ensure!(
            found.uid() == 0 && found.mode() & 0o022 == 0,
            "other users than root can change {0}; run `chown root {0} && chmod go-w {0}`",
            part.display()
        );
    }
    let signers = parse_file(&read_text(path)?).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    ensure!(!signers.is_empty(), missing());
    Ok(signers)
}
