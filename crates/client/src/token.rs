//! The ACL token of a client, and the file from which it is read again when the agent rejects it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_base::text;
use corediscover_host::files::read_at_most;
use corediscover_host::hint::fault;
use reqwest::header::HeaderValue;

use super::ClientError;

/// Maximum size of a token file. A secret is usually a UUID.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Reads a file that contains the secret of a token.
///
/// # Errors
/// If the file cannot be read or has several lines. The error does not include the content.
pub fn read_token_file(path: &Path) -> anyhow::Result<Secret> {
    let name = path.display();
    let bytes = read_at_most(path, FILE_BYTES_MAX)?
        .with_context(|| format!("cannot read {name}: No such file or directory"))?;
    let content = text::decode(&bytes).with_context(|| name.to_string())?;
    let token = content.trim();
    if token.contains(char::is_control) {
        return Err(fault(
            format!("{name} has more than one line"),
            "the file must contain only the token's secret",
        ));
    }
    Ok(token.into())
}

/// A token as a header value. Clones share the value.
#[derive(Debug, Clone)]
pub(super) struct Token {
    state: Arc<Mutex<State>>,
    pub(super) file: Option<PathBuf>,
}

#[derive(Debug)]
struct State {
    value: Option<HeaderValue>,
    replacements: u64,
}

impl Token {
    pub(super) fn new(secret: &Secret) -> Result<Self, ClientError> {
        let state = State { value: header(secret)?, replacements: 0 };
        Ok(Self { state: Arc::new(Mutex::new(state)), file: None })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn replacements(&self) -> u64 {
        self.state().replacements
    }

    /// Returns `None` for the anonymous token.
    pub(super) fn current(&self) -> Option<HeaderValue> {
        self.state().value.clone()
    }

    /// Reads the file again, and switches to its token if that differs from the `rejected` one.
    ///
    /// A missing, empty or invalid file changes nothing, because it may be in the middle of being replaced. With
    /// the anonymous token, reads would succeed with empty results, and a proxy would drop all its routes.
    pub(super) fn replace(&self, rejected: Option<&HeaderValue>) -> Option<HeaderValue> {
        // A second read from a pipe or a terminal would block.
        let path = self.file.as_deref().filter(|path| path.is_file())?;
        let secret = read_token_file(path).ok()?;
        let token = header(&secret).ok()?.filter(|token| Some(token) != rejected)?;
        self.set(Some(token.clone()));
        Some(token)
    }

    pub(super) fn set(&self, value: Option<HeaderValue>) {
        let mut state = self.state();
        // A concurrent request may have switched already.
        if state.value != value {
            *state = State { value, replacements: state.replacements + 1 };
        }
    }
}

pub(super) fn header(secret: &Secret) -> Result<Option<HeaderValue>, ClientError> {
    if secret.is_empty() {
        return Ok(None);
    }
    let mut value = HeaderValue::from_bytes(secret.expose().as_bytes()).map_err(|_| ClientError::Token)?;
    value.set_sensitive(true);
    Ok(Some(value))
}
