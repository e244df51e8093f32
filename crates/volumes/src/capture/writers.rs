//! Finds the containers that can write to some data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::{program, runtime};
use corediscover_scheduler::model::unit_data::Store;
use jiff::Timestamp;
use serde::Deserialize;

use crate::model::cgroup::Cgroup;

const TIMEOUT: Duration = Duration::from_mins(1);
/// Prints only these fields, because the others contain the containers' secrets.
const FORMAT: &str = concat!(
    r#"--format={"Id":{{json .Id}},"Name":{{json .Name}},"Pid":{{.State.Pid}},"#,
    r#""StartedAt":{{json .State.StartedAt}},"Mounts":{{json .Mounts}}}"#
);
const ATTEMPTS: usize = 3;

#[derive(Default)]
pub(super) struct Writers {
    /// The cgroups of those that are running.
    pub cgroups: Vec<Cgroup>,
    /// The time of the last start, by container id. It also reveals a job that has already ended again.
    starts: BTreeMap<String, String>,
    /// The ids of the containers that cannot write to the data.
    others: BTreeSet<String>,
    /// The time at which the listing began.
    time: Timestamp,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    name: String,
    pid: u32,
    started_at: String,
    mounts: Option<Vec<Mount>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    #[serde(default)]
    source: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

impl Mount {
    fn writes_to(&self, data: &[&Path]) -> bool {
        // A path that is only read is not resolved, because it may be on a network file system that hangs.
        let Some(source) = self.is_writable.then(|| self.source.canonicalize().ok()).flatten() else {
            return false;
        };
        // Monitoring tools mount directories such as `/`, and do not write to the data in them.
        let is_system = Store::of_source(&source.to_string_lossy()).is_some_and(|store| store.is_system())
            && !["/home", "/opt", "/root"].iter().any(|with_data| source == Path::new(with_data));
        data.iter().any(|path| source.starts_with(path) || (!is_system && path.starts_with(&source)))
    }
}

impl Writers {
    /// `data` are paths without symbolic links.
    pub(super) fn find(data: &[&Path]) -> anyhow::Result<Self> {
        let mounts = fs::read("/proc/self/mountinfo").context("cannot read /proc/self/mountinfo")?;
        let mut writers = Self { time: Timestamp::now(), ..Self::default() };
        for Container { id, name, pid, started_at, mounts: own } in containers()? {
            if !own.iter().flatten().any(|mount| mount.writes_to(data)) {
                writers.others.insert(id);
                continue;
            }
            writers.starts.insert(id.clone(), started_at);
            // The process id of a stopped container is 0.
            let memberships = match fs::read_to_string(format!("/proc/{pid}/cgroup")) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                result => {
                    result.with_context(|| format!("cannot read the cgroup of the container {name}"))?
                }
            };
            let cgroup = Cgroup::of_container(&id, &memberships, &String::from_utf8_lossy(&mounts));
            writers.cgroups.push(
                cgroup
                    .with_context(|| format!("cannot find the cgroup that freezes the container {name}"))?,
            );
        }
        Ok(writers)
    }

    /// Whether a container that may write to the data has started between the two listings.
    pub(super) fn has_started_since(&self, earlier: &Self) -> anyhow::Result<bool> {
        // Docker refuses a period that ends before it begins, which a corrected clock would cause.
        let (since, until) = (earlier.time.min(self.time), self.time);
        let events = docker(&[
            "events",
            &format!("--since={}.{:09}", since.as_second(), since.subsec_nanosecond()),
            &format!("--until={}.{:09}", until.as_second(), until.subsec_nanosecond()),
            "--filter=type=container",
            "--filter=event=start",
            "--format={{.Actor.ID}}",
        ]);
        Ok(self.differs_from(earlier, &events.context("cannot read Docker's events")?))
    }

    /// `started` has one line for each container that has started. The mounts of one that is in neither listing are unknown.
    fn differs_from(&self, earlier: &Self, started: &str) -> bool {
        let is_harmless = |id: &str| {
            self.starts.contains_key(id) || self.others.contains(id) || earlier.others.contains(id)
        };
        self.starts.iter().any(|(id, time)| earlier.starts.get(id) != Some(time))
            || self.cgroups.iter().any(|cgroup| !earlier.cgroups.contains(cgroup))
            || !started.lines().all(is_harmless)
    }
}

fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    runtime::block_on_this_thread(program::run("docker", arguments, TIMEOUT))
}

/// The inspection fails if a container is removed after the listing.
fn containers() -> anyhow::Result<Vec<Container>> {
    let attempt = || -> anyhow::Result<Vec<Container>> {
        let ids = docker(&["ps", "--all", "--quiet"])?;
        let arguments: Vec<&str> = ["container", "inspect", FORMAT].into_iter().chain(ids.lines()).collect();
        let lines = if ids.trim().is_empty() { String::new() } else { docker(&arguments)? };
        lines.lines().map(|line| serde_json::from_str(line).context("cannot parse Docker's output")).collect()
    };
    (1..ATTEMPTS)
        .fold(attempt(), |result, _| result.or_else(|_| attempt()))
        .context("cannot list the containers")
}

#[cfg(test)]
mod tests {
    use super::Writers;

    fn listing(writers: &[&str], others: &[&str]) -> Writers {
        Writers {
            starts: writers.iter().map(|id| ((*id).to_owned(), "at noon".to_owned())).collect(),
            others: others.iter().map(|id| (*id).to_owned()).collect(),
            ..Writers::default()
        }
    }

    #[test]
    fn container_that_has_started_and_vanished_disturbs_unless_it_is_known_not_to_write() {
        let (before, after) = (listing(&["db", "job"], &["old"]), listing(&["db"], &["new"]));
        for (started, is_disturbed) in
            [("", false), ("db\nold\nnew\n", false), ("run\n", true), ("job\n", true)]
        {
            assert_eq!(after.differs_from(&before, started), is_disturbed, "{started}");
        }
    }
}
