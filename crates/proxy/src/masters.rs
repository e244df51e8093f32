//! Finds the HAProxy processes that use a directory, even if they are not children of this process.
//!
//! They may have outlived a restart of the proxy, or may run in a container whose Docker client has exited.

use std::collections::BTreeMap;
use std::path::Path;

use corediscover_host::process::start_ticks;
use rustix::process::{Pid, Signal, geteuid, kill_process};

/// The first process of one configuration, which passes signals on to its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Master {
    start_ticks: u64,
    id: i32,
}

impl Master {
    pub(super) fn is_alive(self) -> bool {
        start_ticks(self.id) == Some(self.start_ticks)
    }

    /// Returns whether the signal was sent.
    pub(super) fn signal(self, signal: Signal) -> bool {
        Pid::from_raw(self.id).is_some_and(|id| self.is_alive() && kill_process(id, signal).is_ok())
    }
}

/// The masters that this user can signal, by the number of their configuration in `directory`.
pub(super) fn find(directory: &Path) -> BTreeMap<u64, Master> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let Some((number, start_ticks)) =
            configuration(&entry.path(), directory).and_then(|number| Some((number, start_ticks(id)?)))
        else {
            continue;
        };
        // A worker has the same command line, and is younger.
        let master = Master { start_ticks, id };
        found.entry(number).and_modify(|other: &mut Master| *other = master.min(*other)).or_insert(master);
    }
    found
}

fn configuration(process: &Path, directory: &Path) -> Option<u64> {
    let read = |name: &str| std::fs::read_to_string(process.join(name)).ok();
    // Docker's client has HAProxy's arguments too.
    let line =
        read("cmdline").filter(|line| line.contains("\0-W\0-db\0") && !line.contains("\0--entrypoint\0"))?;
    // Any user can give a process these arguments.
    let own_user = format!("Uid:\t{}\t", geteuid().as_raw());
    read("status")?.lines().find(|line| line.starts_with(&own_user))?;
    let file = Path::new(line.split('\0').skip_while(|word| *word != "-f").nth(1)?);
    file.strip_prefix(directory).ok()?.to_str()?.strip_suffix(".cfg")?.parse().ok()
}
