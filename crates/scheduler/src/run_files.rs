//! The files through which a unit's own processes report to the executor.
//!
//! The [`RunStatus`] is below `/run`. The [`ContainerRecord`] and the [`JobRuns`] are on disk, because a container and
//! the result of a run survive a reboot.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_catalog::schedule::STATE_DIRECTORY;
use corediscover_host::files::{
    MODE_PRIVATE, create_private_folder, read_if_there, remove_if_there, write_atomic,
};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use crate::model::job_runs::JobRuns;
use crate::model::run_status::RunStatus;

pub(crate) const STATUS_DIRECTORY: &str = "/run/corediscover-runs";
const FORMAT: Format = Format::new(1);

/// Shows that a unit may have a container on this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerRecord {
    pub version: String,
    pub is_pinned: bool,
    /// Set if the container has finished. It is the assignment's count of requested restarts at that time.
    pub finished_at_restarts: Option<u64>,
}

fn records_directory() -> PathBuf {
    Path::new(STATE_DIRECTORY).join("containers")
}

fn job_runs_directory() -> PathBuf {
    Path::new(STATE_DIRECTORY).join("job-runs")
}

fn write(directory: &Path, unit: &str, content: &impl Serialize) -> anyhow::Result<()> {
    create_private_folder(directory)?;
    write_atomic(&directory.join(unit), &FORMAT.encode(content)?, MODE_PRIVATE)
}

fn remove(path: &Path) -> anyhow::Result<()> {
    remove_if_there(path).with_context(|| format!("cannot remove {}", path.display()))
}

/// A missing or damaged file gives `None`, because the next start writes a new one.
pub fn read_status(unit: &str) -> Option<RunStatus> {
    FORMAT.decode(&read_if_there(&Path::new(STATUS_DIRECTORY).join(unit)).ok()??).ok()
}

pub fn write_status(unit: &str, status: &RunStatus) -> anyhow::Result<()> {
    write(Path::new(STATUS_DIRECTORY), unit, status)
}

/// Changes a unit's status, and writes it only if it differs.
pub fn update_status(unit: &str, change: impl FnOnce(&mut RunStatus)) -> anyhow::Result<()> {
    let before = read_status(unit).unwrap_or_default();
    let mut after = before.clone();
    change(&mut after);
    if after == before { Ok(()) } else { write_status(unit, &after) }
}

pub(crate) fn remove_status(unit: &str) -> anyhow::Result<()> {
    remove(&Path::new(STATUS_DIRECTORY).join(unit))
}

/// A missing or damaged file gives `None`, because the next run writes a new one.
pub fn read_job_runs(unit: &str) -> Option<JobRuns> {
    FORMAT.decode(&read_if_there(&job_runs_directory().join(unit)).ok()??).ok()
}

/// Changes the runs of a scheduled job, and writes them only if they differ.
pub fn update_job_runs(unit: &str, change: impl FnOnce(&mut JobRuns)) -> anyhow::Result<()> {
    let before = read_job_runs(unit).unwrap_or_default();
    let mut after = before.clone();
    change(&mut after);
    if after == before { Ok(()) } else { write(&job_runs_directory(), unit, &after) }
}

pub fn read_container_record(unit: &str) -> anyhow::Result<Option<ContainerRecord>> {
    let path = records_directory().join(unit);
    let advice = "delete the file; a container that has finished then runs once more";
    let decode = |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice));
    read_if_there(&path)?.map(decode).transpose()
}

pub fn write_container_record(unit: &str, record: &ContainerRecord) -> anyhow::Result<()> {
    write(&records_directory(), unit, record)
}

/// Also removes the unit's [`JobRuns`], which would be outdated if the job returned to this machine.
pub fn remove_container_record(unit: &str) -> anyhow::Result<()> {
    remove(&job_runs_directory().join(unit))?;
    remove(&records_directory().join(unit))
}

/// The units that have a [`ContainerRecord`] or [`JobRuns`].
pub fn units_with_containers() -> BTreeSet<String> {
    let entries = [records_directory(), job_runs_directory()]
        .into_iter()
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".service")).collect()
}

#[cfg(test)]
mod tests {
    use super::{ContainerRecord, FORMAT, JobRuns};
    use crate::model::job_runs::EndedRun;
    use crate::model::run_status::ExitCause;

    #[test]
    fn job_runs_of_format_1_open_whole() {
        let fixture = include_bytes!("../../../tests/fixtures/jobs-1/runs.json");
        let last = EndedRun { started: 1_704_078_000, exit: Some(ExitCause::Status(3)) };
        let wanted = JobRuns { current: Some(1_704_164_400), last: Some(last) };
        assert_eq!(FORMAT.decode::<JobRuns>(fixture).unwrap(), wanted);
    }

    #[test]
    fn container_record_of_format_1_opens_whole() {
        let fixture = include_bytes!("../../../tests/fixtures/apps-2/container-record.json");
        let wanted =
            ContainerRecord { version: "v0123456789".into(), is_pinned: true, finished_at_restarts: Some(2) };
        assert_eq!(FORMAT.decode::<ContainerRecord>(fixture).unwrap(), wanted);
    }
}
