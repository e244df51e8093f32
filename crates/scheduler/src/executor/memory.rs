//! Reads the amount of memory that the machine's units can use.

use std::path::Path;

/// The limits of a machine that is a container, and of the slice in which services run, for both cgroup versions.
const LIMITS: [&str; 4] = [
    "memory.max",
    "system.slice/memory.max",
    "memory/memory.limit_in_bytes",
    "memory/system.slice/memory.limit_in_bytes",
];

pub(super) fn read() -> Option<u64> {
    let limits = LIMITS
        .map(|name| std::fs::read_to_string(Path::new("/sys/fs/cgroup").join(name)).unwrap_or_default());
    lowest(&std::fs::read_to_string("/proc/meminfo").ok()?, &limits)
}

fn lowest(meminfo: &str, limits: &[String]) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let bytes = total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)?;
    Some(limits.iter().filter_map(|limit| limit.trim().parse().ok()).fold(bytes, u64::min))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_lower_cgroup_limit_replaces_the_total() {
        for (limit, wanted) in [("max\n", 4096), ("", 4096), ("9999\n", 4096), ("1000\n", 1000)] {
            assert_eq!(super::lowest("MemTotal:   4 kB\nMemFree: 1 kB\n", &[limit.into()]), Some(wanted));
        }
    }
}
