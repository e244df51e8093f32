//! This process's resource usage, as reported by the kernel.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use rustix::process::{Resource, getrlimit};

/// Memory in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// Anonymous memory that the process has allocated and touched (`RssAnon`).
    pub allocated: u64,
    /// The resident set size, including mapped files (`VmRSS`).
    pub resident: u64,
}

/// The memory of this process; zero where `/proc` is not mounted.
pub fn memory() -> Memory {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    Memory { allocated: kilobytes(&status, "RssAnon:") * 1024, resident: kilobytes(&status, "VmRSS:") * 1024 }
}

fn kilobytes(status: &str, field: &str) -> u64 {
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    value.and_then(|value| value.trim().trim_end_matches(" kB").parse().ok()).unwrap_or(0)
}

/// The CPU time that this process has used.
pub fn processor_time() -> Duration {
    let microseconds = getrusage(UsageWho::RUSAGE_SELF)
        .map_or(0, |usage| usage.user_time().num_microseconds() + usage.system_time().num_microseconds());
    Duration::from_micros(u64::try_from(microseconds).unwrap_or(0))
}

/// The number of open file descriptors, and the limit.
pub fn open_files() -> (usize, u64) {
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    // `None` means unlimited.
    (open, getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

/// The position of `starttime` among the fields of `/proc/ID/stat` that follow the program's name.
const START_TIME_FIELD: usize = 19;

/// The start time of a process that has not exited.
pub fn start_ticks(id: i32) -> Option<u64> {
    let stat = std::fs::read(format!("/proc/{id}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    fields.get(START_TIME_FIELD).filter(|_| fields[0] != "Z")?.parse().ok()
}

/// The hidden flag of `version` that every binary accepts if its units can take over from their predecessors.
const TAKE_OVER_FLAG: &str = "--can-take-over";

/// Whether the binary that a restart will run can take over this process's sockets or children. After a downgrade,
/// nothing would serve them.
pub async fn successor_can_take_over() -> bool {
    crate::program::run(&crate::program::own_binary(), &["version", TAKE_OVER_FLAG], Duration::from_secs(10))
        .await
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::{kilobytes, memory, open_files};

    #[test]
    fn parses_proc_status_fields_in_kilobytes() {
        let status = "Name:\tx\nVmRSS:\t    8120 kB\nRssAnon:\t    2048 kB\n";
        assert_eq!((kilobytes(status, "VmRSS:"), kilobytes(status, "VmSwap:")), (8120, 0));
        let memory = memory();
        assert!(memory.allocated > 0 && memory.resident > memory.allocated, "{memory:?}");
        let (open, most) = open_files();
        assert!(open >= 3 && most >= 3, "{open} {most}");
    }
}
