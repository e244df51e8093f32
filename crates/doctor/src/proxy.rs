//! Detects the proxy that runs on this machine.

use std::path::Path;

use corediscover_host::unit_files;
use corediscover_provision::model::proxy::PROXY;

use crate::model::proxy_exposure::ProxyCommand;

/// The unit's `RuntimeDirectory=`, which exists only while the unit runs.
const RUN_DIRECTORY: &str = "/run/corediscover-proxy";

/// The command of the proxy's unit, if that unit is running.
pub fn running() -> Option<ProxyCommand> {
    let unit = unit_files::find(PROXY).filter(|_| Path::new(RUN_DIRECTORY).exists())?;
    ProxyCommand::of(&unit.texts())
}
