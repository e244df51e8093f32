//! The files of the container network on this machine: its stored state, its lock, and the daemon's report.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::network::Topology;
use corediscover_host::files::{
    MODE_PRIVATE, MODE_PUBLIC, read_at_most, read_if_there, remove_if_there, write_atomic,
};
use corediscover_host::hint::{causes, fault};
use corediscover_host::versioned::Format;
use corediscover_registration::directory::Directory;
use openssl::pkey::{Id, PKey};
use serde::{Deserialize, Serialize};

use crate::UNIT;
use crate::model::plan::{Key, Plan, parse_key};
use crate::model::status::Problem;

pub const STATE_DIR: &str = "/var/lib/corediscover-network";
pub const RUNTIME_DIR: &str = "/run/corediscover-network";
pub const DOCKER_SOCKET: &str = "/var/run/docker.sock";

const STATE_FILE: &str = "state.json";
const REPORT_FILE: &str = "report.json";
const DIRECTORY_FILE: &str = "directory.json";
const DIRECTORY_BYTES_MAX: u64 = 64 << 20;
/// This empty file exists while the daemon is able to resolve names. Unlike the report, it outlasts a restart.
const RESOLVER_FILE: &str = "has-resolver";
const FORMAT: Format = Format::new(1);
const DAMAGE_ADVICE: &str = "delete the file; the machine then publishes a new key, and keeps its blocks";

/// The directories and sockets of this machine.
#[derive(Debug, Clone)]
pub struct Machine {
    pub state_dir: PathBuf,
    pub runtime_dir: PathBuf,
    pub docker_socket: PathBuf,
}

impl Default for Machine {
    fn default() -> Self {
        Self {
            state_dir: STATE_DIR.into(),
            runtime_dir: RUNTIME_DIR.into(),
            docker_socket: DOCKER_SOCKET.into(),
        }
    }
}

/// Everything that the network needs after a reboot. `Debug` is not derived, because it would print the key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct State {
    /// Reveals a copy of this file on a cloned disk.
    pub machine_id: String,
    private_key: String,
    /// The last topology that included this machine.
    pub topology: Topology,
}

impl State {
    pub(crate) fn generate(machine_id: String) -> anyhow::Result<Self> {
        corediscover_host::openssl::init()?;
        let private_key = STANDARD.encode(PKey::generate_x25519()?.raw_private_key()?);
        Ok(Self { machine_id, private_key, topology: Topology::default() })
    }

    pub(crate) fn private_key(&self) -> anyhow::Result<Key> {
        parse_key(&self.private_key).context("the private key is invalid")
    }

    pub(crate) fn public_key(&self) -> anyhow::Result<String> {
        corediscover_host::openssl::init()?;
        let key = PKey::private_key_from_raw_bytes(&self.private_key()?, Id::X25519)?;
        Ok(STANDARD.encode(key.raw_public_key()?))
    }

    /// Returns `None` until the machine has joined.
    pub(crate) fn plan(&self) -> anyhow::Result<Option<Plan>> {
        Plan::new(&self.topology, &self.public_key()?)
    }
}

/// The result of the daemon's last round, which every user may read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The networks that Docker has.
    pub networks: BTreeSet<String>,
    pub problems: Vec<Problem>,
}

impl Machine {
    /// Whether `network run` has run here since the last `network leave`. Works for any user.
    pub fn has_network(&self) -> bool {
        self.state_dir.exists()
    }

    pub(crate) fn load(&self) -> anyhow::Result<Option<State>> {
        let path = self.state_dir.join(STATE_FILE);
        let Some(bytes) = read_if_there(&path)? else { return Ok(None) };
        let state: State =
            FORMAT.decode(&bytes).map_err(|error| error.about_secrets(&path, DAMAGE_ADVICE))?;
        state
            .plan()
            .map_err(|error| fault(format!("{} is damaged: {error}", path.display()), DAMAGE_ADVICE))?;
        Ok(Some(state))
    }

    pub(crate) fn store(&self, state: &State) -> anyhow::Result<()> {
        write_atomic(&self.state_dir.join(STATE_FILE), &FORMAT.encode(state)?, MODE_PRIVATE)
    }

    /// A damaged file counts as empty, because the agent's first response replaces it.
    pub(crate) fn load_directory(&self) -> Directory {
        let path = self.state_dir.join(DIRECTORY_FILE);
        let load = || match read_at_most(&path, DIRECTORY_BYTES_MAX)? {
            Some(bytes) => FORMAT.decode(&bytes).map_err(|error| error.about(&path, "delete the file")),
            None => Ok(Directory::default()),
        };
        load().inspect_err(|error| tracing::warn!("{}", causes(error))).unwrap_or_default()
    }

    pub(crate) fn store_directory(&self, directory: &Directory) -> anyhow::Result<()> {
        write_atomic(&self.state_dir.join(DIRECTORY_FILE), &FORMAT.encode(directory)?, MODE_PRIVATE)
    }

    /// Whether new containers can rely on the daemon for the names of applications. Needs root.
    pub fn has_resolver(&self) -> bool {
        self.state_dir.join(RESOLVER_FILE).exists() && crate::kernel::has_resolver_address()
    }

    pub(crate) fn set_has_resolver(&self, has_resolver: bool) -> anyhow::Result<()> {
        let path = self.state_dir.join(RESOLVER_FILE);
        match (path.exists(), has_resolver) {
            (false, true) => write_atomic(&path, b"", MODE_PRIVATE),
            (true, false) => {
                remove_if_there(&path).with_context(|| format!("cannot remove {}", path.display()))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn report(&self) -> anyhow::Result<Option<Report>> {
        let path = self.runtime_dir.join(REPORT_FILE);
        let report = read_if_there(&path)?.map(|bytes| FORMAT.decode(&bytes)).transpose();
        report.map_err(|error| error.about(&path, &format!("run `systemctl restart {UNIT}`")))
    }

    pub(crate) fn publish(&self, report: &Report) -> anyhow::Result<()> {
        std::fs::create_dir_all(&self.runtime_dir)
            .with_context(|| format!("cannot create {}", self.runtime_dir.display()))?;
        write_atomic(&self.runtime_dir.join(REPORT_FILE), &FORMAT.encode(report)?, MODE_PUBLIC)
    }

    /// Excludes other processes from changing the network until the returned file is dropped.
    pub(crate) async fn lock(&self) -> anyhow::Result<File> {
        // `is_locked` holds the lock for a moment.
        for _ in 0..10 {
            if let Some(lock) = self.try_lock(File::try_lock)? {
                return Ok(lock);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(fault(
            "`corediscover network run` is running on this machine",
            format!("stop it first with `systemctl disable --now {UNIT}`"),
        ))
    }

    pub(crate) fn is_locked(&self) -> anyhow::Result<bool> {
        Ok(self.has_network() && self.try_lock(File::try_lock_shared)?.is_none())
    }

    fn try_lock(&self, lock: fn(&File) -> Result<(), TryLockError>) -> anyhow::Result<Option<File>> {
        let failure = || format!("cannot lock {}", self.state_dir.display());
        let directory = File::open(&self.state_dir).with_context(failure)?;
        match lock(&directory) {
            Ok(()) => Ok(Some(directory)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).with_context(failure),
        }
    }

    /// Removes only our own files, because a flag could name a directory with other contents.
    pub(crate) fn remove_files(&self) -> anyhow::Result<()> {
        for directory in [&self.runtime_dir, &self.state_dir] {
            let remove = || {
                for entry in std::fs::read_dir(directory)? {
                    let entry = entry?;
                    let found = entry.file_name();
                    // A crash can leave a temporary file of `write_atomic`.
                    let is_file = |name: &str| {
                        found == name || found.to_string_lossy().starts_with(&format!(".{name}."))
                    };
                    if [REPORT_FILE, STATE_FILE, DIRECTORY_FILE, RESOLVER_FILE].into_iter().any(is_file) {
                        remove_if_there(&entry.path())?;
                    }
                }
                std::fs::remove_dir(directory)
            };
            if directory.exists() {
                remove().with_context(|| format!("cannot remove {}", directory.display()))?;
            }
        }
        Ok(())
    }
}

pub(crate) fn require_root() -> anyhow::Result<()> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(fault(
        "only root can read or change this machine's network configuration",
        "run the command with sudo",
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn machine(directory: &tempfile::TempDir) -> Machine {
        Machine {
            state_dir: directory.path().into(),
            runtime_dir: directory.path().join("run"),
            ..Machine::default()
        }
    }

    #[test]
    fn state_of_format_1_yields_the_same_key_and_bridges() {
        let state_dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/network-1").into();
        let state = Machine { state_dir, ..Machine::default() }.load().unwrap().unwrap();
        // The fixture has the key pair of RFC 7748, section 6.1.
        assert_eq!(state.public_key().unwrap(), "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=");
        let plan = state.plan().unwrap().unwrap();
        // Another name would make an upgrade treat Docker's existing network as obsolete.
        assert_eq!(plan.networks[1].bridge, "br-core01b792b8");
        assert_eq!(plan.peers[0].address.to_string(), "10.188.0.65");
    }

    #[test]
    fn directory_of_format_1_yields_the_same_targets() {
        let state_dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/network-2").into();
        let directory = Machine { state_dir, ..Machine::default() }.load_directory();
        let forwards = directory.forwards().into_iter();
        let pairs: Vec<_> =
            forwards.map(|one| format!("{} {}", one.address, one.target.unwrap().address)).collect();
        assert_eq!(pairs, ["10.188.32.63 10.188.32.66", "10.188.32.64 10.188.32.66"]);
    }

    #[test]
    fn private_key_is_hidden_from_other_users_and_from_errors() {
        let directory = tempfile::tempdir().unwrap();
        let (machine, path) = (machine(&directory), directory.path().join(STATE_FILE));
        let mut state = State::generate("id".to_owned()).unwrap();
        state.private_key.truncate(20);
        machine.store(&state).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let error = format!("{:#}", machine.load().err().unwrap());
        assert!(error.contains("state.json is damaged") && !error.contains(&state.private_key), "{error}");
    }

    #[test]
    fn removal_keeps_foreign_files() {
        let directory = tempfile::tempdir().unwrap();
        let foreign = directory.path().join("notes");
        File::create(&foreign).unwrap();
        assert!(machine(&directory).remove_files().is_err());
        assert!(foreign.exists());
    }
}
