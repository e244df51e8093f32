//! Shows whether a machine has repositories of an earlier cluster that it has not yet reported.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use corediscover_catalog::volume_backups::SetName;
use serde::{Deserialize, Serialize};

use crate::paths;

/// The repositories that a rebuilt cluster may have inherited.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Inheritance {
    pub lineage: String,
    pub predecessors: BTreeSet<String>,
    pub sets: Vec<SetName>,
}

/// The file that a holder creates in a repository once the cluster `lineage` has recorded its backups.
pub(crate) fn scan_marker(repository: &Path, lineage: &str) -> PathBuf {
    repository.join(format!("scanned-by-{lineage}"))
}

impl Inheritance {
    /// Whether this machine has reported all of those that are on its disk.
    pub fn is_scanned(&self) -> anyhow::Result<bool> {
        Ok(self.is_scanned_in(&paths::repositories()?))
    }

    fn is_scanned_in(&self, root: &Path) -> bool {
        self.predecessors
            .iter()
            .flat_map(|lineage| self.sets.iter().map(move |set| root.join(lineage).join(set.as_str())))
            .all(|repository| !repository.exists() || scan_marker(&repository, &self.lineage).exists())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::{Inheritance, SetName, scan_marker};

    #[test]
    fn only_a_predecessors_repository_without_this_clusters_marker_is_awaited() {
        let directory = tempfile::tempdir().unwrap();
        let (root, sets) = (directory.path(), vec![SetName::of_replica("shop", "db", 1).unwrap()]);
        let inheritance =
            Inheritance { lineage: "new".to_owned(), predecessors: ["old".to_owned()].into(), sets };
        for unrelated in ["new/shop/db", "foreign/shop/db", "old/shop/deleted"] {
            fs::create_dir_all(root.join(unrelated)).unwrap();
        }
        assert!(inheritance.is_scanned_in(root));
        let repository = root.join("old/shop/db");
        fs::create_dir(&repository).unwrap();
        File::create(scan_marker(&repository, "drill")).unwrap();
        assert!(!inheritance.is_scanned_in(root));
        File::create(scan_marker(&repository, "new")).unwrap();
        assert!(inheritance.is_scanned_in(root));
    }
}
