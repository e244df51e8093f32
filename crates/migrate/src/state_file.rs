//! The file that records what a migration has copied, so that later runs can detect which cluster has deleted an item.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::disk::{Disk as _, FileLock, HostDisk};
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use crate::copy::{Comparison, Migration};
use crate::model::{Baseline, Kind, Problem, Step};

const FORMAT: Format = Format::new(1);
const START_OVER: &str = "check --from and --http-addr. To start a new migration, remove the file";
const OTHER_FILE: &str = "choose another file with --state";

#[derive(Default, Serialize, Deserialize)]
struct State {
    /// The id of the new cluster.
    cluster: String,
    /// Consul's Raft index.
    index: u64,
    baseline: Baseline,
}

pub struct StateFile {
    path: PathBuf,
    state: State,
}

impl StateFile {
    pub fn open(path: PathBuf) -> anyhow::Result<Self> {
        let state = read_if_there(&path)?.map(|bytes| FORMAT.decode(&bytes)).transpose();
        let state = state.map_err(|error| {
            error.about(&path, "check --state, or remove the file to start a new migration")
        })?;
        Ok(Self { path, state: state.unwrap_or_default() })
    }

    /// Keeps other commands from writing until the result is dropped.
    pub fn lock(path: &Path) -> anyhow::Result<Box<dyn FileLock>> {
        let held = HostDisk.lock(&path.with_added_extension("lock"));
        let held = held.with_context(|| format!("cannot lock {}", path.display())).hint(OTHER_FILE)?;
        held.with_context(|| format!("another `migrate` is using {}", path.display()))
            .hint("stop that command first")
    }

    /// Compares the clusters. With the baseline of other clusters, or after Consul has lost its data, the plan would
    /// delete what was copied, so that is an error.
    pub async fn compare(&mut self, migration: &Migration) -> anyhow::Result<Comparison> {
        let mut baseline = self.state.baseline.clone();
        let comparison = migration.compare(&mut baseline).await?;
        let (cluster, index, path) = (comparison.cluster(), comparison.index, self.path.display());
        if !self.state.cluster.is_empty() && self.state.cluster != cluster {
            return Err(fault(format!("{path} belongs to a migration into another cluster"), START_OVER));
        }
        if index < self.state.index {
            return Err(fault(format!("Consul's data is older than that recorded in {path}"), START_OVER));
        }
        self.state = State { cluster, index, baseline };
        Ok(comparison)
    }

    /// Applies the steps of the last comparison, and returns those that the cluster rejects.
    pub async fn write(
        &mut self,
        migration: &Migration,
        steps: &[Step],
        mut progress: impl FnMut(usize),
    ) -> anyhow::Result<Vec<Problem>> {
        self.save()?;
        let (mut rejected, mut sent) = (Vec::new(), 0);
        // Tokens are recorded before the much longer copy of the other data. After an interruption, the next run could
        // otherwise not distinguish a revoked token from one that was never written.
        let is_token = |step: &Step| step.kind() == Kind::Token;
        for group in steps.chunk_by(|one, next| !is_token(one) || is_token(next)) {
            let written =
                migration.write(group, &mut self.state.baseline, |done| progress(sent + done)).await;
            self.save()?;
            rejected.extend(written?);
            sent += group.len();
        }
        Ok(rejected)
    }

    pub fn save(&self) -> anyhow::Result<()> {
        write_atomic(&self.path, &FORMAT.encode(&self.state)?, MODE_PRIVATE).hint(OTHER_FILE)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use corediscover_catalog::state::Catalog;
    use corediscover_snapshot::snapshot_file;

    use super::*;
    use crate::model::{Options, Plan};

    #[test]
    fn file_of_format_1_still_recognises_the_items_that_it_recorded() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures");
        let mut state = StateFile::open(fixtures.join("protocol-7/consul-migration.json")).unwrap().state;
        let copied =
            snapshot_file::read(&std::fs::read(fixtures.join("consul-1.7.3/cluster.snap")).unwrap()).unwrap();
        let plan = Plan::new(
            &Catalog::default(),
            &BTreeSet::new(),
            &copied.catalog,
            &mut state.baseline,
            Options::default(),
            u64::MAX,
        );
        assert_eq!(plan.problems, []);
        assert_eq!(plan.steps.iter().filter(|step| step.is_deletion()).count(), 16);
    }
}
