//! Properties of the machines' operating system: the systemd version, and where units may execute a binary.

use std::fmt;
use std::str::FromStr;

use corediscover_resolver::model::PORTS_SINCE;

use super::binary::BINARY_PATH;
use super::spec::SpecError;

/// The first systemd version that supports every directive in the default units. The newest of these is the
/// system call group `@system-service`. An older systemd ignores that name but keeps the allow-list, which
/// then denies almost every system call.
const USUAL_SINCE: u32 = 239;

/// The oldest version of systemd among the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Systemd(u32);

impl Systemd {
    /// The oldest supported version, as shipped in CoreOS of 2015 and RHEL 7.
    pub const OLDEST: Self = Self(219);

    /// Wraps a version detected on a machine, falling back to the default if it is unknown.
    pub fn found(version: Option<u32>) -> Self {
        version.map_or_else(Self::default, Self)
    }

    pub fn number(self) -> u32 {
        self.0
    }

    /// Whether the units must be limited to the directives available in [`OLDEST`](Self::OLDEST).
    pub fn is_old(self) -> bool {
        self.0 < USUAL_SINCE
    }

    /// The minimum systemd version that the generated units require.
    pub(super) fn units_since(self) -> u32 {
        if self.is_old() { Self::OLDEST.0 } else { USUAL_SINCE }
    }

    /// Whether the resolver can only forward to the agent on port 53.
    pub(super) fn needs_standard_port(self) -> bool {
        self.0 < PORTS_SINCE
    }
}

/// The default is the first version whose resolver can forward to any port, and which supports the default
/// units.
impl Default for Systemd {
    fn default() -> Self {
        Self(PORTS_SINCE)
    }
}

impl fmt::Display for Systemd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Systemd {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text.parse::<u32>() {
            Ok(number) if number >= Self::OLDEST.0 => Ok(Self(number)),
            _ => Err(SpecError::Systemd(text.to_owned())),
        }
    }
}

/// An operating system that Ignition sets up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum System {
    /// Flatcar. Its settings are also used for every system other than Fedora `CoreOS`.
    #[default]
    Flatcar,
    /// Fedora `CoreOS`. `SELinux` does not let systemd execute files in /opt there, and lets the resolver use TCP only on port 53.
    FedoraCoreos,
}

impl System {
    /// Path of the binary, in a writable directory from which units may execute files.
    pub fn binary_path(self) -> &'static str {
        match self {
            Self::Flatcar => BINARY_PATH,
            // The directory that Fedora's documentation uses for binaries run by units.
            Self::FedoraCoreos => "/usr/local/bin/corediscover",
        }
    }
}

impl FromStr for System {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "flatcar" => Ok(Self::Flatcar),
            "fedora-coreos" | "fcos" => Ok(Self::FedoraCoreos),
            _ => Err(SpecError::System(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{System, Systemd};

    #[test]
    fn rejects_unsupported_versions_and_systems() {
        assert_eq!("219".parse(), Ok(Systemd::OLDEST));
        for wrong in ["218", "", "v219", "-1"] {
            assert!(wrong.parse::<Systemd>().unwrap_err().to_string().contains("219"), "{wrong}");
        }
        assert!("coreos".parse::<System>().unwrap_err().to_string().contains("fedora-coreos"));
    }
}
