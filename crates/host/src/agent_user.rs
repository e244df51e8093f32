//! Finds the user that the agent runs as, so that tokens are sent only to its listener.
//!
//! That user normally owns the data directory. Since systemd 257, the state directory of a `DynamicUser` is an
//! ID-mapped mount, whose files belong to `nobody` outside the unit. Such an agent therefore records its UID.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::Context as _;

use crate::files::{MODE_PRIVATE, remove_if_there, write_atomic};
use crate::owned_file::{open_directory, read_owned};

/// The name of a file that contains the agent's UID as a decimal number.
pub(crate) const FILE: &str = "agent-uid";
const NOBODY: u32 = 65534;
/// The UIDs that systemd assigns to dynamic users (systemd.exec(5)).
const DYNAMIC: RangeInclusive<u32> = 61184..=65519;

/// Records the agent's UID if its files may appear to belong to `nobody`. A dynamic UID can change at each start.
///
/// # Errors
/// If the file cannot be written or removed.
pub fn record(data_dir: &Path) -> anyhow::Result<()> {
    record_uid(data_dir, rustix::process::geteuid().as_raw())
}

fn record_uid(data_dir: &Path, uid: u32) -> anyhow::Result<()> {
    let path = data_dir.join(FILE);
    if uid == NOBODY || DYNAMIC.contains(&uid) {
        write_atomic(&path, uid.to_string().as_bytes(), MODE_PRIVATE)
    } else {
        remove_if_there(&path).with_context(|| format!("cannot remove {}", path.display()))
    }
}

/// Returns the UID of the agent whose files in `data_dir` belong to `owner`.
///
/// # Errors
/// If the owner is `nobody`, which many programs share, and the agent has not recorded its UID.
pub fn find(data_dir: &Path, owner: u32) -> io::Result<u32> {
    if owner != NOBODY {
        return Ok(owner);
    }
    let recorded = open_directory(data_dir)
        .and_then(|directory| read_owned(&directory, FILE))
        .and_then(|(content, _)| content.trim().parse().map_err(io::Error::other));
    recorded.map_err(|error| {
        io::Error::other(format!(
            "cannot read the agent's UID from {}, which the agent writes when it starts: {error}",
            data_dir.join(FILE).display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::{NOBODY, find, record_uid};

    #[test]
    fn nobody_is_the_agents_user_only_if_the_agent_has_recorded_that() {
        let dir = tempfile::tempdir().unwrap();
        assert!(find(dir.path(), NOBODY).is_err());
        for uid in [NOBODY, 61184] {
            record_uid(dir.path(), uid).unwrap();
            assert_eq!(find(dir.path(), NOBODY).unwrap(), uid);
        }
        assert_eq!(find(dir.path(), 1000).unwrap(), 1000);
        record_uid(dir.path(), 0).unwrap();
        assert!(find(dir.path(), NOBODY).is_err());
    }
}
