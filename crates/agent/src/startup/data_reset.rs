//! Resets a stopped agent so that it starts as a new machine. The old data is moved into a subdirectory
//! instead of being deleted, so that a mistake can be undone.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use corediscover_agent_config::{PEERS_FILE, PEERS_FORMAT, PROTECTION_FILE};
use corediscover_election::INCARNATION_FILE;
use corediscover_host::disk::HostDisk;
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, lock, sync_folder, write_atomic};
use corediscover_host::hint::fault;
use corediscover_local::local::{CHECKS_DIR, SERVICES_DIR};

use crate::data_dir::LOCK_FILE;
use crate::keys::key_store::{KEY_RING_FILE, NextKey};
use crate::startup::consul_data::{KEPT_BY_RESET, registrations_dir};

/// Name prefix of the subdirectory with the old data. A timestamp follows it.
const ASIDE: &str = "before-";

/// Resets the data directory and returns the subdirectory with the old data. The next start joins the agents
/// in `join`, regardless of the flags, using the encryption key `next`, or the configured key if `next` is
/// `None`.
///
/// # Errors
/// If the directory does not exist or is in use, the key is not known, or a file operation fails.
pub fn reset(
    data: &Path,
    keep_services: bool,
    join: &[SocketAddr],
    next: Option<&NextKey>,
) -> anyhow::Result<PathBuf> {
    // The data directory of a systemd unit may be a symbolic link.
    let data = data.canonicalize().with_context(|| format!("cannot access {}", data.display()))?;
    // After an interrupted reset only the lock file may be left.
    if ![INCARNATION_FILE, LOCK_FILE].iter().any(|name| data.join(name).exists()) {
        return Err(fault(
            format!("{} is not the data directory of an agent", data.display()),
            "find its path in the agent's unit or configuration and pass it with --data-dir",
        ));
    }
    let _held = lock(&HostDisk, &data, &data.join(LOCK_FILE))?;
    let owner = std::fs::metadata(&data).with_context(|| format!("cannot access {}", data.display()))?;
    let give = |path: &Path| {
        chown(path, Some(owner.uid()), Some(owner.gid()))
            .with_context(|| format!("cannot change the owner of {} to the agent's user", path.display()))
    };
    // The lock file may have just been created, by root.
    give(&data.join(LOCK_FILE))?;
    let keys = next.map(|next| next.file(&HostDisk, &data)).transpose()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let aside = data.join(format!("{ASIDE}{now}"));
    create_private_folder(&aside)?;
    give(&aside)?;
    let sync = |dir: &Path| sync_folder(dir).with_context(|| format!("cannot sync {}", dir.display()));
    let put_aside = |dir: &Path, name: &OsStr| {
        std::fs::rename(dir.join(name), aside.join(name))
            .with_context(|| format!("cannot move {} to {}", dir.join(name).display(), aside.display()))
    };
    if data.join(INCARNATION_FILE).exists() {
        // The incarnation moves first, and durably: a server that kept its Raft id but lost its log could vote twice.
        put_aside(&data, INCARNATION_FILE.as_ref())?;
        sync(&data)?;
    }
    let registrations = registrations_dir(&data);
    for name in [SERVICES_DIR, CHECKS_DIR] {
        if !keep_services && registrations.join(name).exists() {
            put_aside(&registrations, name.as_ref())?;
        }
    }
    sync(&registrations)?;
    let kept: &[&str] = if registrations == data { &[SERVICES_DIR, CHECKS_DIR] } else { &KEPT_BY_RESET };
    let entries = std::fs::read_dir(&data).with_context(|| format!("cannot list {}", data.display()))?;
    for entry in entries {
        let name = entry.with_context(|| format!("cannot list {}", data.display()))?.file_name();
        let text = name.to_string_lossy();
        // The protection file belongs to the configuration, which a reset does not change.
        let stays = text == LOCK_FILE || text == PROTECTION_FILE || text.starts_with(ASIDE);
        if !(stays || kept.contains(&&*text)) {
            put_aside(&data, &name)?;
        }
    }
    if !join.is_empty() {
        let path = data.join(PEERS_FILE);
        write_atomic(&path, &PEERS_FORMAT.encode(&join)?, MODE_PRIVATE)?;
        give(&path)?;
    }
    if let Some(keys) = keys {
        let path = data.join(KEY_RING_FILE);
        write_atomic(&path, &keys, MODE_PRIVATE)?;
        give(&path)?;
    }
    sync(&aside)?;
    sync(&data)?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use corediscover_host::disk::HostDisk;
    use corediscover_host::files::{MODE_PRIVATE, lock, write_atomic};
    use corediscover_host::hint::report;

    use super::reset;
    use crate::formation::members::remembered;

    fn write(data: &Path, name: &str) {
        let path = data.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(&path, name.as_bytes(), MODE_PRIVATE).unwrap();
    }

    fn names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn reset_moves_old_data_into_a_subdirectory() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("private");
        for name in ["incarnation", "raft/log/1.log", "services/web.json", "checks/disk.json", ".hidden"] {
            write(&data, name);
        }
        let link = dir.path().join("corediscover");
        std::os::unix::fs::symlink("private", &link).unwrap();
        let aside = reset(&link, true, &["10.0.0.3:8301".parse().unwrap()], None).unwrap();
        assert_eq!(names(&aside), [".hidden", "incarnation", "raft"]);
        assert_eq!(remembered(&HostDisk, Some(&data)).unwrap(), ["10.0.0.3:8301".parse().unwrap()]);
        assert!(data.join("services/web.json").exists() && data.join("checks/disk.json").exists());

        write(&data, "incarnation");
        let second = reset(&data, false, &[], None).unwrap();
        assert_eq!(names(&second), ["checks", "incarnation", "peers.json", "services"]);
        assert!(aside.join("raft/log/1.log").exists(), "the data of an earlier reset stays");
    }

    #[test]
    fn reset_leaves_the_files_of_consul() {
        let dir = tempfile::tempdir().unwrap();
        for name in
            ["incarnation", "node-id", "services/a", "corediscover/import.json", "corediscover/services/b"]
        {
            write(dir.path(), name);
        }
        let aside = reset(dir.path(), false, &[], None).unwrap();
        assert_eq!(names(&aside), ["incarnation", "services"]);
        assert_eq!(names(&aside.join("services")), ["b"]);
    }

    #[test]
    fn an_interrupted_reset_can_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["agent.lock", "before-1/incarnation", "raft/log/1.log"] {
            write(dir.path(), name);
        }
        let aside = reset(dir.path(), false, &[], None).unwrap();
        assert_eq!(names(&aside), ["raft"]);
        assert!(dir.path().join("before-1/incarnation").exists());
    }

    #[test]
    fn rejects_a_directory_that_is_in_use_or_not_an_agents() {
        let dir = tempfile::tempdir().unwrap();
        let refusal = report(&reset(dir.path(), false, &[], None).unwrap_err());
        assert!(refusal.contains("is not the data directory of an agent"), "{refusal}");
        write(dir.path(), "incarnation");
        let held = lock(&HostDisk, dir.path(), &dir.path().join("agent.lock")).unwrap();
        let refusal = report(&reset(dir.path(), false, &[], None).unwrap_err());
        assert!(refusal.contains("is in use by another process"), "{refusal}");
        drop(held);
        assert!(dir.path().join("incarnation").exists());
    }
}
