//! The agent's copy of its proxy's certificates, with which the proxy can start while no server is reachable.
//!
//! The agent keeps the copy, because the proxy's unit can write only to `/run`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use corediscover_agent_core::handle::Identity;
use corediscover_catalog::acme::Bundle;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, remove_if_there, write_atomic};
use corediscover_host::runtime::spawn_blocking;
use corediscover_host::versioned::Format;
use parking_lot::Mutex;

const FILE: &str = "proxy-certificates.json";
const FORMAT: Format = Format::new(1);

/// The path of the file; `None` if the agent has no data directory. The lock serialises concurrent requests.
pub(crate) struct SavedBundle(Option<Arc<Mutex<PathBuf>>>);

impl SavedBundle {
    pub(crate) fn new(identity: &Identity) -> Self {
        let directory = identity.debug_config.get("DataDir").and_then(serde_json::Value::as_str);
        Self(
            directory
                .filter(|path| !path.is_empty())
                .map(|path| Arc::new(Mutex::new(Path::new(path).join(FILE)))),
        )
    }

    pub(crate) async fn read(&self) -> anyhow::Result<Bundle> {
        let Some(path) = self.0.clone() else { return Ok(Bundle::default()) };
        spawn_blocking(move || load(&path.lock())).await?
    }

    pub(crate) async fn write(&self, bundle: Bundle) -> anyhow::Result<()> {
        let Some(path) = self.0.clone() else { return Ok(()) };
        spawn_blocking(move || {
            let path = path.lock();
            if !bundle.enabled {
                remove_if_there(&path)?;
            } else if load(&path).ok().as_ref() != Some(&bundle) {
                write_atomic(&path, &FORMAT.encode(&bundle)?, MODE_PRIVATE)?;
            }
            Ok(())
        })
        .await?
    }
}

fn load(path: &Path) -> anyhow::Result<Bundle> {
    let Some(bytes) = read_if_there(path)? else { return Ok(Bundle::default()) };
    FORMAT
        .decode(&bytes)
        .map_err(|error| error.about_secrets(path, "the agent replaces it once the cluster has a leader"))
}

#[cfg(test)]
mod tests {
    use super::{FILE, Path, load};

    #[test]
    fn reads_version_1() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/protocol-13");
        let bundle = load(&fixtures.join(FILE)).unwrap();
        assert_eq!(bundle.thumbprint, "thumbprint");
        assert_eq!(bundle.hosts.into_values().collect::<Vec<_>>(), [None, Some("chain\nkey".into())]);
    }
}
