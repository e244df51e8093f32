//! The file in which user-data brings the cluster key to a secured or federated machine.

use corediscover_base::url::escape;
use serde::Serialize;

use super::spec::{KEY_FILE, Spec};

/// Template values for the file. `Debug` is not derived, because they contain the key.
#[derive(Serialize)]
pub(super) struct KeyFile {
    pub(super) path: &'static str,
    /// Only root may read the file. The agent's unit copies it for the agent's user.
    pub(super) mode: u32,
    pub(super) secret: String,
    /// The content as a data URL, for Ignition.
    pub(super) url: String,
}

impl KeyFile {
    /// Returns `None` if the user-data carries no key.
    pub(super) fn of(spec: &Spec) -> Option<Self> {
        let secret = spec.key.as_ref().filter(|_| spec.needs_key())?.to_base64();
        Some(Self { path: KEY_FILE, mode: 0o600, url: format!("data:,{}", escape(&secret)), secret })
    }
}
