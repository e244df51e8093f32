//! What the tests of several modules need.

use std::path::Path;

/// Writes a file of the repository again, for `make regenerate`.
#[allow(clippy::disallowed_methods, reason = "git has the former content")]
pub(crate) fn regenerate(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
}
