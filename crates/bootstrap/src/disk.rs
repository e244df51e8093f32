//! This machine's records in the data directory: `incarnation` and `birth.json`. Only one process at a time may use
//! them.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_election::{INCARNATION_FILE, Incarnation, LocalState};
use corediscover_host::data_dir::refuse_consul_server;
use corediscover_host::disk::{FileLock, HostDisk};
use corediscover_host::files::{self, MODE_PRIVATE};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::versioned::Format;

pub(super) const STATE_FILE: &str = "birth.json";
pub(super) const STATE_FORMAT: Format = Format::new(1);
const LOCK_FILE: &str = "bootstrap.lock";

/// The data directory, locked for this process.
pub(super) struct Disk {
    data_dir: PathBuf,
    /// Holds the lock while it is open.
    _lock: Box<dyn FileLock>,
}

impl Disk {
    /// Opens the data directory, and creates it if necessary.
    pub(super) fn open(data_dir: &Path) -> anyhow::Result<Self> {
        refuse_consul_server(data_dir)?;
        files::create_private_folder(data_dir)
            .hint("the data directory must be writable: choose another with --data-dir")?;
        let lock = files::lock(&HostDisk, data_dir, &data_dir.join(LOCK_FILE))?;
        Ok(Self { data_dir: data_dir.to_owned(), _lock: lock })
    }

    /// Reads the records, generating an incarnation if the disk is blank.
    pub(super) fn load(&self) -> anyhow::Result<(Incarnation, LocalState)> {
        let local = self.load_state()?;
        let path = self.data_dir.join(INCARNATION_FILE);
        let advice = format!(
            "restore the file, or remove {} to let this machine join as a new machine",
            self.data_dir.display()
        );
        if let Some(bytes) = files::read_if_there(&path)? {
            let incarnation = String::from_utf8_lossy(&bytes)
                .trim()
                .parse()
                .with_context(|| format!("{} is damaged", path.display()))
                .hint(advice)?;
            return Ok((incarnation, local));
        }
        if local.record.is_some() {
            let state_path = self.data_dir.join(STATE_FILE);
            return Err(fault(
                format!("{} exists, but {} is missing", state_path.display(), path.display()),
                advice,
            ));
        }
        let incarnation = Incarnation::from_random(rand::random());
        self.save_incarnation(&incarnation)?;
        Ok((incarnation, local))
    }

    fn load_state(&self) -> anyhow::Result<LocalState> {
        let path = self.data_dir.join(STATE_FILE);
        let Some(bytes) = files::read_if_there(&path)? else { return Ok(LocalState::default()) };
        let advice = format!(
            "restore the file, or remove {} to let this machine join as a new machine",
            self.data_dir.display()
        );
        STATE_FORMAT.decode(&bytes).map_err(|error| error.about(&path, &advice))
    }

    /// Writes the bootstrap record durably.
    pub(super) fn save(&self, local: &LocalState) -> anyhow::Result<()> {
        let bytes = STATE_FORMAT.encode(local).context("cannot encode the bootstrap record")?;
        files::write_atomic(&self.data_dir.join(STATE_FILE), &bytes, MODE_PRIVATE)
    }

    /// Writes the incarnation durably.
    pub(super) fn save_incarnation(&self, incarnation: &Incarnation) -> anyhow::Result<()> {
        let text = format!("{incarnation}\n");
        files::write_atomic(&self.data_dir.join(INCARNATION_FILE), text.as_bytes(), MODE_PRIVATE)
    }
}

#[cfg(test)]
mod tests {
    use corediscover_election::LocalState;

    use super::Disk;

    #[test]
    fn blank_disk_gets_a_persistent_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("data");
        let (first, local) = Disk::open(&data_dir).unwrap().load().unwrap();
        assert_eq!(local, LocalState::default());
        assert_eq!(Disk::open(&data_dir).unwrap().load().unwrap().0, first);
    }

    #[test]
    fn rejects_a_second_process_on_the_same_directory() {
        let dir = tempfile::tempdir().unwrap();
        let _first = Disk::open(dir.path()).unwrap();
        let error = Disk::open(dir.path()).err().unwrap();
        assert!(
            corediscover_host::hint::report(&error).contains("is in use by another process"),
            "{error:?}"
        );
    }

    #[test]
    fn reads_format_1_bootstrap_record_and_rejects_newer_formats() {
        let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/format-1/bootstrap");
        let dir = tempfile::tempdir().unwrap();
        for file in ["birth.json", "incarnation"] {
            std::fs::copy(format!("{fixture}/{file}"), dir.path().join(file)).unwrap();
        }
        let disk = Disk::open(dir.path()).unwrap();
        let (incarnation, local) = disk.load().unwrap();
        assert_eq!(incarnation.to_string(), "a1eace80-ce69-4bd0-9cb1-1f237fef0d2f");
        let record = local.record.unwrap();
        assert_eq!(record.cluster_id.as_str(), "f2be65fc-b3e1-40f4-8193-5596f3954f6a");
        let certificate = record.certificate.unwrap();
        assert!(record.formed && certificate.initial[0].incarnation == incarnation);
        let path = dir.path().join("birth.json");
        corediscover_host::files::write_atomic(&path, br#"{"format": 2, "record": 7}"#, 0o600).unwrap();
        let report = corediscover_host::hint::report(&disk.load().unwrap_err());
        for word in [&*path.display().to_string(), "format 2", "hint: ", "newer version"] {
            assert!(report.contains(word), "{report}");
        }
    }

    #[test]
    fn rejects_a_bootstrap_record_without_an_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let record = r#"{"record": {"cluster_id": "00000000-0000-4000-8000-000000000001", "role": "server", "formed": true}}"#;
        corediscover_host::files::write_atomic(&dir.path().join("birth.json"), record.as_bytes(), 0o600)
            .unwrap();
        let error = disk.load().unwrap_err();
        assert!(corediscover_host::hint::report(&error).contains("remove"), "{error:?}");
    }
}
