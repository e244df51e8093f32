//! Finds Compose 2, which `corediscover deploy` needs. Other tests use Debian's `docker-compose`, which may be 1.29.

use std::path::{Path, PathBuf};

/// The binary that `make test-all` installs. `COREDISCOVER_COMPOSE` selects another release.
pub(crate) fn program() -> PathBuf {
    let installed = || Path::new(env!("CARGO_MANIFEST_DIR")).join("target/compose/bin/docker-compose");
    let path = std::env::var_os("COREDISCOVER_COMPOSE").map_or_else(installed, PathBuf::from);
    assert!(path.exists(), "{} is missing; run `make test-all`", path.display());
    path
}
