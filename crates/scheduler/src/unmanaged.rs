//! The locations of the units that `fleet` installs over SSH. The executor reports those units, and can adopt them.

/// Directory for a machine's submitted units.
pub const UNITS: &str = "/var/lib/corediscover-fleet/units";
/// Directory with a marker file for each unit that fleet has copied to [`SYSTEM`]. The file is empty unless
/// the unit still needs a restart. Units without a marker do not belong to fleet.
pub const LOADED: &str = "/var/lib/corediscover-fleet/loaded";
/// systemd's unit directory.
pub const SYSTEM: &str = "/etc/systemd/system";
/// The target that starts launched units at boot.
pub const TARGET: &str = "multi-user.target";
