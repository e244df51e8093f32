//! Decides which units this machine accepts: those that an allowed key has signed for this cluster, in a version
//! that is not older than one that it accepted before.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::signer::{Signer, parse_file};
use corediscover_host::files::{MODE_PRIVATE, read_if_there, read_text, write_atomic};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use crate::signing::check_signers;

const FILE: &str = "trust.json";
const FORMAT: Format = Format::new(1);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Accepted {
    /// The cluster of the first plan.
    cluster: Option<String>,
    /// The highest version of each unit. It is kept after the unit is destroyed.
    versions: BTreeMap<String, u64>,
}

pub(super) struct Trust {
    path: PathBuf,
    accepted: Accepted,
    saved: Accepted,
}

impl Trust {
    pub(super) fn open(directory: &Path) -> anyhow::Result<Self> {
        super::create_directory(directory)?;
        let path = directory.join(FILE);
        let advice =
            "restore the file, or delete it; the machine then accepts older versions of its units once more";
        let decode = |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice));
        let accepted: Accepted = read_if_there(&path)?.map(decode).transpose()?.unwrap_or_default();
        Ok(Self { path, saved: accepted.clone(), accepted })
    }

    pub(super) fn join(&mut self, cluster: &str) -> anyhow::Result<()> {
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
    pub(super) fn accept(&mut self, unit: &SignedUnit, signers: &[Signer]) -> Result<(), String> {
        let cluster = self.accepted.cluster.as_deref().unwrap_or_default();
        check_signers(unit, cluster, signers)?;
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

    pub(super) fn has_accepted(&self, name: &str) -> bool {
        self.saved.versions.contains_key(name)
    }

    pub(super) fn is_saved(&self, unit: &SignedUnit) -> bool {
        self.saved.versions.get(&unit.name) == Some(&unit.version)
    }

    pub(super) fn save(&mut self) -> anyhow::Result<()> {
        if self.saved != self.accepted {
            write_atomic(&self.path, &FORMAT.encode(&self.accepted)?, MODE_PRIVATE)?;
            self.saved = self.accepted.clone();
        }
        Ok(())
    }
}

/// Reads the allowed signers. As sshd does, it rejects a file that another user could have written.
pub(super) fn read_signers(path: &Path) -> anyhow::Result<Vec<Signer>> {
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
