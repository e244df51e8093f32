//! The settings of the container network in a spec, and the network's unit.

use std::str::FromStr;

use corediscover_catalog::network::{RequestedSettings, Settings};
use serde::Serialize;

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::format::Format;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

pub const NETWORK: &str = "corediscover-network.service";
pub const INSECURE_WARNING: &str = "warning: without secure mode (--secure), any program that can reach an agent's \
    HTTP API can change the container network's peers and networks, unless your own ACLs deny it";
/// A shell condition that succeeds if the kernel has WireGuard.
pub(super) const KERNEL_HAS_WIREGUARD: &str =
    "test -d /sys/module/wireguard || modprobe -q wireguard 2>/dev/null";
/// The unit passes settings as variables instead of flags, so that a machine's `network.env` can override them.
const VARIABLE_PREFIX: &str = "COREDISCOVER_";
/// The size of a datagram that every IPv4 host must accept (RFC 791).
pub const MTU_MIN: u32 = 576;
/// The largest IP packet, less WireGuard's headers.
pub const MTU_MAX: u32 = 65_455;

/// The flag `--network` and the flags that begin with `--network-`, or the same keys of a spec file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NetworkOptions {
    pub enabled: Option<bool>,
    pub shared: RequestedSettings,
    /// By default, the MTU follows the interface that leads to the other machines.
    pub mtu: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkOptionsError {
    #[error(
        "the container network must configure the machine before Docker starts, so it cannot run in a container: omit \
         --network (or `network` in the spec file), or use `corediscover units`"
    )]
    InContainer,
    #[error("the container network is off, so its settings would have no effect: add --network")]
    NotEnabled,
    #[error("invalid settings for the container network: {0}")]
    Settings(String),
}

impl NetworkOptions {
    pub fn is_enabled(&self) -> bool {
        self.enabled == Some(true)
    }

    /// Merges two sets of options; values in `self` take precedence.
    #[must_use]
    pub fn over(self, below: Self) -> Self {
        let shared = RequestedSettings {
            range: self.shared.range.or(below.shared.range),
            block_prefix: self.shared.block_prefix.or(below.shared.block_prefix),
            max_machines: self.shared.max_machines.or(below.shared.max_machines),
            port: self.shared.port.or(below.shared.port),
        };
        Self { enabled: self.enabled.or(below.enabled), shared, mtu: self.mtu.or(below.mtu) }
    }

    /// Reads the settings from a unit that [`unit_file`] has generated.
    pub fn from_unit(unit: &str) -> Self {
        let shared = RequestedSettings {
            range: variable(unit, "NETWORK_RANGE"),
            block_prefix: variable(unit, "NETWORK_BLOCK_PREFIX"),
            max_machines: variable(unit, "NETWORK_MAX_MACHINES"),
            port: variable(unit, "NETWORK_PORT"),
        };
        Self { enabled: None, shared, mtu: variable(unit, "NETWORK_MTU") }
    }

    /// Takes the missing settings from `base`, and validates the result.
    ///
    /// # Errors
    /// If a value is out of range, or the values do not fit together.
    pub fn resolve(&self, base: Settings) -> Result<Settings, NetworkOptionsError> {
        let settings = self.shared.or(base);
        settings.check().map_err(NetworkOptionsError::Settings)?;
        if matches!(settings.port, 8301 | 8302) {
            let reason = format!("the agent uses port {} for gossip; choose another port", settings.port);
            return Err(NetworkOptionsError::Settings(reason));
        }
        if let Some(mtu) = self.mtu.filter(|mtu| !(MTU_MIN..=MTU_MAX).contains(mtu)) {
            let reason = format!("the MTU is {mtu}, but must be from {MTU_MIN} to {MTU_MAX}");
            return Err(NetworkOptionsError::Settings(reason));
        }
        Ok(settings)
    }

    pub(crate) fn check(&self, format: Format) -> Result<(), NetworkOptionsError> {
        match self.enabled {
            Some(true) if format == Format::Compose => Err(NetworkOptionsError::InContainer),
            Some(true) => self.resolve(Settings::default()).map(drop),
            None if *self != Self::default() => Err(NetworkOptionsError::NotEnabled),
            None | Some(false) => Ok(()),
        }
    }

    /// The lines of a spec file; empty if the network is off.
    pub(super) fn text(&self) -> String {
        if !self.is_enabled() {
            return String::new();
        }
        let lines = self.pairs().map(|(name, value)| format!("{name}: {value}\n"));
        std::iter::once("network: true\n".to_owned()).chain(lines).collect()
    }

    /// The keys of a spec file that are set.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'static str> {
        self.enabled.map(|_| "network").into_iter().chain(self.pairs().map(|(name, _)| name))
    }

    /// The names and values of the settings that are given.
    fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        let values = [
            ("network_range", self.shared.range.map(|range| range.to_string())),
            ("network_block_prefix", self.shared.block_prefix.map(|prefix| prefix.to_string())),
            ("network_max_machines", self.shared.max_machines.map(|count| count.to_string())),
            ("network_port", self.shared.port.map(|port| port.to_string())),
            ("network_mtu", self.mtu.map(|mtu| mtu.to_string())),
        ];
        values.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

fn variable<T: FromStr>(unit: &str, name: &str) -> Option<T> {
    let start = format!("Environment={VARIABLE_PREFIX}{name}=");
    unit.lines().rev().find_map(|line| line.strip_prefix(&start))?.trim().parse().ok()
}

#[derive(Serialize)]
struct Values<'a> {
    #[serde(flatten)]
    unit: ClientUnit<'a>,
    variables: Vec<String>,
}

/// Generates the unit for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let assignment =
        |(name, value): (&str, String)| format!("{VARIABLE_PREFIX}{}={value}", name.to_uppercase());
    let values = Values {
        unit: ClientUnit::new(spec, manager, Directives::new(spec, manager)),
        variables: spec.network.pairs().map(assignment).collect(),
    };
    Ok(UnitFile { name: NETWORK, text: render("network", &values)? })
}

#[cfg(test)]
mod tests {
    use super::{Format, Manager, NetworkOptions, NetworkOptionsError, unit_file};
    use crate::model::spec_file;

    #[test]
    fn settings_reach_the_unit_in_every_format_with_systemd() {
        let text = "network: true\nnetwork_range: 10.64.0.0/16\nnetwork_block_prefix: 27\n\
                    network_max_machines: 16\nnetwork_port: 9000\nnetwork_mtu: 1300";
        let draft = spec_file::read(text).unwrap();
        for format in Format::ALL {
            let spec = draft.clone().into_spec(format);
            if format == Format::Compose {
                assert_eq!(spec, Err(NetworkOptionsError::InContainer.into()));
                continue;
            }
            let spec = spec.unwrap();
            let files = format.files(&spec).unwrap();
            let has = |part: &str| files.iter().any(|file| file.text.contains(part));
            assert!(has("COREDISCOVER_NETWORK_RANGE=10.64.0.0/16"), "{format:?}");
            assert_eq!(has("missing wireguard-go"), matches!(format, Format::CloudInit | Format::Vagrant));
            assert!(spec_file::print(&spec, format).unwrap().contains(text), "{format:?}");
            let unit = unit_file(&spec, Manager::Systemd).unwrap().text;
            assert_eq!(NetworkOptions::from_unit(&unit), NetworkOptions { enabled: None, ..draft.network });
        }
    }

    #[test]
    fn invalid_and_unused_settings_are_rejected() {
        for (text, reason) in [
            ("network_port: 9000", "add --network"),
            ("network: true\nnetwork_range: 10.0.0.0/24", "too small"),
            ("network: true\nnetwork_port: 8301", "gossip"),
            ("network: true\nnetwork_mtu: 100", "the MTU is 100"),
        ] {
            let error = spec_file::read(text).unwrap().into_spec(Format::Units).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
