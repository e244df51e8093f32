//! Finds the units, directories and node name of the installation on this machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use corediscover_agent_config::node_name::saved_name;
use corediscover_host::hint::fault;
use corediscover_host::runtime::block_on;
use corediscover_host::{machine_id, program, unit_files};
use corediscover_provision::model::in_force::flag_in_unit;
use corediscover_provision::model::units::{AGENT, KNOWN};

/// Directory of locally installed (not packaged) units.
pub(crate) const UNITS: &str = "/etc/systemd/system";
/// State directory of `corediscover fleet` on a machine.
pub(crate) const FLEET_DATA: &str = "/var/lib/corediscover-fleet";
/// The agent's data directory. With a dynamic user, systemd makes `DATA` a symlink to `PRIVATE_DATA`.
pub(crate) const DATA: &str = "/var/lib/corediscover";
pub(crate) const PRIVATE_DATA: &str = "/var/lib/private/corediscover";
pub(crate) const PRIVATE_LINKS: [&str; 2] = ["private/corediscover", PRIVATE_DATA];
/// The configuration directory.
pub(crate) const CONFIGURATION: &str = "/etc/corediscover";
/// Timeout for one call of systemctl. A stopping server may first hand over its role.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns the installed units. Fails if systemd is not running, or if fleet manages the units.
pub(crate) fn installed_units() -> anyhow::Result<Vec<&'static str>> {
    if !unit_files::systemd_runs() {
        let advice =
            "remove a container with `docker rm`, or stop a manually started agent with `corediscover leave`";
        return Err(fault("systemd is not running, so nothing was installed as a service", advice));
    }
    let units: Vec<&str> = KNOWN.iter().copied().filter(|unit| unit_files::find(unit).is_some()).collect();
    if let Some(unit) = units
        .iter()
        .filter_map(|unit| unit_files::find(unit))
        .find(|unit| unit.path.starts_with(unit_files::FLEET_FOLDER))
    {
        return Err(fault(
            format!("{} is managed by fleet, which would start it again", unit.path.display()),
            "run `fleetctl destroy` on these units to remove them from all machines",
        ));
    }
    Ok(units)
}

/// Returns the local agent's node name: the one in its unit, the one that it has saved, or the host name.
pub(crate) fn node_name() -> String {
    let configured = unit_files::find(AGENT).and_then(|unit| flag_in_unit(&unit.text, "node"));
    let is_id = configured.as_deref() == Some("%m");
    let id = || machine_id::read(Path::new(machine_id::MACHINE_ID_FILE)).ok().map(|id| id.to_string());
    let configured = if is_id { id() } else { configured };
    let saved = || saved_name(&data_dir()).ok().flatten();
    configured
        .or_else(saved)
        .unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// Returns the agent's data directory, according to its unit.
pub(crate) fn data_dir() -> PathBuf {
    let configured = unit_files::find(AGENT).and_then(|unit| flag_in_unit(&unit.text, "data-dir"));
    configured.map_or_else(|| DATA.into(), PathBuf::from)
}

pub(crate) fn systemctl(arguments: &[&str]) -> anyhow::Result<String> {
    block_on(program::run("systemctl", arguments, SYSTEMCTL_TIMEOUT))
}
