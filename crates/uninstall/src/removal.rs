//! Deletes the units, the settings, the data and the binary.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_agent::reset_data;
use corediscover_election::INCARNATION_FILE;
use corediscover_fleet::cluster_key::KEY_FILE;
use corediscover_fleet::joining::JOINING_FILE;
use corediscover_host::console::Console;
use corediscover_host::hint::WithHint as _;
use corediscover_provision::model::binary::{BINARY_PATH, LINK_PATH};
use corediscover_provision::model::in_force::{DROP_IN, FILE, NEW_FILE, READING_UNITS};
use corediscover_provision::model::proxy::ONLY_ROUTES_DROP_IN;
use corediscover_provision::model::units::{KNOWN, UPGRADE_DROP_IN};
use corediscover_provision::model::wan;

use crate::installation::{CONFIGURATION, DATA, PRIVATE_DATA, PRIVATE_LINKS, UNITS, systemctl};

pub(crate) fn remove_units(units: &[&str], purge: bool, console: &mut dyn Console) -> anyhow::Result<()> {
    if !units.is_empty() {
        systemctl(&[&["disable", "--now"], units].concat())?;
    }
    let (had_locksmithd, had_zincati) =
        (Path::new(LOCKSMITHD_DROP_IN).exists(), Path::new(ZINCATI_SETTINGS).exists());
    // Do this even if no units remain: an earlier run may have been interrupted after removing them.
    remove_settings(console)?;
    for unit in KNOWN {
        remove(&Path::new(UNITS).join(unit), console)?;
        if purge {
            remove(&Path::new(UNITS).join(format!("{unit}.d")), console)?;
        }
    }
    systemctl(&["daemon-reload"])?;
    // The machine would otherwise never reboot after an update again.
    if had_locksmithd {
        systemctl(&["start", "locksmithd.service"])?;
    }
    if had_zincati {
        systemctl(&["try-restart", "zincati.service"])?;
    }
    if !units.is_empty() {
        // systemctl may report an error for units that are not in the failed state; ignore it.
        drop(systemctl(&[&["reset-failed"], units].concat()));
    }
    Ok(())
}

/// The agent's drop-in and the other files with which `fleet up` makes Flatcar and Fedora CoreOS take the reboot lock.
const REBOOTS_DROP_IN: &str = "corediscover-reboots.conf";
const LOCKSMITHD_DROP_IN: &str = "/etc/systemd/system/locksmithd.service.d/corediscover.conf";
const ZINCATI_SETTINGS: &str = "/run/zincati/config.d/50-corediscover.toml";
const REBOOTS_FILES: [&str; 4] = [
    LOCKSMITHD_DROP_IN,
    "/etc/corediscover/agent.d/zincati.hcl",
    "/etc/corediscover/zincati.toml",
    ZINCATI_SETTINGS,
];

/// Removes the settings that `fleet` wrote, which would otherwise override the flags of units that are
/// installed later.
fn remove_settings(console: &mut dyn Console) -> anyhow::Result<()> {
    let dirs: Vec<PathBuf> =
        READING_UNITS.iter().map(|unit| Path::new(UNITS).join(format!("{unit}.d"))).collect();
    remove(Path::new(NEW_FILE), console)?;
    remove(Path::new(JOINING_FILE), console)?;
    if dirs.iter().any(|dir| dir.join(wan::DROP_IN).exists()) {
        remove(Path::new(wan::NEW_FILE), console)?;
        remove(Path::new(wan::FILE), console)?;
    }
    if dirs.iter().any(|dir| dir.join(REBOOTS_DROP_IN).exists()) {
        REBOOTS_FILES.iter().try_for_each(|file| remove(Path::new(file), console))?;
    }
    // If no drop-in refers to the file, it belongs to the user.
    if dirs.iter().any(|dir| dir.join(DROP_IN).exists()) {
        remove(Path::new(FILE), console)?;
        remove(Path::new(KEY_FILE), console)?;
        drop(std::fs::remove_dir(CONFIGURATION));
    }
    for dir in dirs {
        remove(&dir.join(DROP_IN), console)?;
        remove(&dir.join(wan::DROP_IN), console)?;
        remove(&dir.join(UPGRADE_DROP_IN), console)?;
        remove(&dir.join(ONLY_ROUTES_DROP_IN), console)?;
        remove(&dir.join(REBOOTS_DROP_IN), console)?;
        // This fails if the directory still contains the user's files, which are kept.
        drop(std::fs::remove_dir(dir));
    }
    Ok(())
}

pub(crate) fn remove_data(data: &Path, purge: bool, console: &mut dyn Console) -> anyhow::Result<()> {
    if data != Path::new(DATA) && data.exists() {
        console.note(&format!(
            "the agent's data is kept in {}, the custom data directory set in its unit",
            data.display()
        ));
        return Ok(());
    }
    if purge {
        let elsewhere = std::fs::read_link(DATA).ok();
        let elsewhere = elsewhere.filter(|place| !PRIVATE_LINKS.iter().any(|link| place == Path::new(link)));
        if let Some(place) = elsewhere {
            console.note(&format!(
                "the agent's data is kept in {}, the target of the symlink {DATA}",
                place.display()
            ));
        }
        return [DATA, PRIVATE_DATA].iter().try_for_each(|path| remove(Path::new(path), console));
    }
    if data.join(INCARNATION_FILE).exists() {
        let aside = reset_data(data, false, &[], None)?;
        console.note(&format!(
            "the agent's data is kept in {}; remove that directory when you no longer need it. If this machine \
             was ever a server, the directory has the cluster's tokens and the units' attached files",
            aside.display()
        ));
    }
    Ok(())
}

/// Removes the binary and its symlink. On Fedora CoreOS, the binary itself is at the symlink's path.
pub(crate) fn remove_binary(console: &mut dyn Console) -> anyhow::Result<()> {
    let own = std::env::current_exe().context("cannot find the path of this binary")?;
    let is_link = std::fs::read_link(LINK_PATH).is_ok_and(|target| target == Path::new(BINARY_PATH));
    if is_link || std::fs::canonicalize(LINK_PATH).is_ok_and(|path| path == own) {
        remove(Path::new(LINK_PATH), console)?;
    }
    remove(Path::new(BINARY_PATH), console)?;
    if own.starts_with("/usr") && own.exists() {
        console.note(&format!("{} belongs to a package: remove it with the package manager", own.display()));
    }
    Ok(())
}

/// Removes a file, symlink or directory if it exists. Does not follow symlinks.
pub(crate) fn remove(path: &Path, console: &mut dyn Console) -> anyhow::Result<()> {
    let Ok(found) = std::fs::symlink_metadata(path) else { return Ok(()) };
    let removed = if found.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    // A mount point can only be emptied, not removed.
    let is_empty = || std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
    removed
        .or_else(|error| if found.is_dir() && is_empty() { Ok(()) } else { Err(error) })
        .with_context(|| format!("cannot remove {}", path.display()))
        .hint("check that the file system is writable, then run this again")?;
    console.data(&format!("removed {}\n", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{Console, remove};

    struct Silent;

    impl Console for Silent {
        fn data(&mut self, _: &str) -> anyhow::Result<()> {
            Ok(())
        }

        fn bytes(&mut self, _: &[u8]) -> anyhow::Result<()> {
            Ok(())
        }

        fn note(&mut self, _: &str) {}

        fn verbatim_note(&mut self, _: &str) {}
    }

    #[test]
    fn remove_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let (place, link) = (dir.path().join("place"), dir.path().join("link"));
        std::fs::create_dir_all(place.join("inside")).unwrap();
        std::os::unix::fs::symlink("place", &link).unwrap();
        let mut console = Silent;
        remove(&link, &mut console).unwrap();
        assert!(std::fs::symlink_metadata(&link).is_err() && place.join("inside").exists());
        remove(&place, &mut console).unwrap();
        assert!(!place.exists());
        remove(&place, &mut console).unwrap();
    }
}
