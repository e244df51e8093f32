//! Reads the release of a binary on a machine, and refuses machines whose release is not supported.

use corediscover_host::hint::fault;

use super::Machine;
use crate::model::release::{OLDEST_SUPPORTED, is_unsupported, parse_version};

/// The refusal of the machines with these names.
pub(crate) fn unsupported_release(names: &[&str]) -> anyhow::Error {
    fault(
        format!("corediscover on {} is older than release {OLDEST_SUPPORTED}", names.join(", ")),
        format!(
            "upgrade it with release {OLDEST_SUPPORTED} first (docs/upgrading.md), then run this command again"
        ),
    )
}

impl Machine {
    /// The version of the binary at `path`; `None` if it is missing or does not run.
    pub(crate) fn version_of(&self, path: &str) -> anyhow::Result<Option<String>> {
        let output = self.run_as_root(&[path, "version"], &[])?;
        Ok(parse_version(&output.text()).filter(|_| output.code == 0).map(str::to_owned))
    }

    /// Fails if the binary at `path` is from a release that is not supported. It needs no root access.
    pub(crate) fn check_release(&self, path: &str) -> anyhow::Result<()> {
        let output = self.connection.look(&[path, "version"])?.text();
        if parse_version(&output).is_some_and(is_unsupported) {
            return Err(unsupported_release(&[&self.target.name]));
        }
        Ok(())
    }
}
