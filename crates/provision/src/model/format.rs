//! The output formats of provisioning, with their defaults and restrictions.
//!
//! To add one, write a module that turns a [`Spec`] into text, add a variant here, and extend each `match`.

use corediscover_base::address::AddressSource;

use super::binary::Binary;
use super::draft::Draft;
use super::render::RenderError;
use super::spec::{Spec, SpecError};
use super::system::{System, Systemd};
use super::{butane, cloud_config, cloud_init, compose, ignition, sysext, units, vagrant};

/// An output format. Each has its own command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// CoreOS Container Linux.
    CloudConfig,
    /// Debian, Ubuntu and other systems with cloud-init.
    CloudInit,
    /// Flatcar and Fedora CoreOS.
    Ignition,
    /// Flatcar and Fedora CoreOS, to be merged with the user's own config.
    Butane,
    /// Plain unit files.
    Units,
    /// Containers, on any machine with Docker.
    Compose,
    /// A system extension, for Flatcar.
    Sysext,
    /// Virtual machines for evaluation.
    Vagrant,
}

/// A generated file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputFile {
    /// The path relative to the output directory.
    pub path: String,
    pub text: String,
}

impl OutputFile {
    pub(super) fn new(path: impl Into<String>, text: impl Into<String>) -> Self {
        Self { path: path.into(), text: text.into() }
    }
}

impl Format {
    /// All formats, in the order of `--help`.
    pub const ALL: [Self; 8] = [
        Self::CloudConfig,
        Self::CloudInit,
        Self::Ignition,
        Self::Butane,
        Self::Units,
        Self::Compose,
        Self::Sysext,
        Self::Vagrant,
    ];

    /// The name of the subcommand that generates this format.
    pub fn name(self) -> &'static str {
        match self {
            Self::CloudConfig => "cloud-config",
            Self::CloudInit => "cloud-init",
            Self::Ignition => "ignition",
            Self::Butane => "butane",
            Self::Units => "units",
            Self::Compose => "compose",
            Self::Sysext => "sysext",
            Self::Vagrant => "vagrant",
        }
    }

    /// Whether machines that use this format may run fleet.
    pub(super) fn has_fleet(self) -> bool {
        matches!(self, Self::CloudConfig | Self::Units)
    }

    /// Default source of a machine's address. Only coreos-cloudinit and our Vagrantfile write `COREOS_PRIVATE_IPV4` into
    /// `/etc/environment`. `auto` uses that variable too, if it is there.
    pub(super) fn usual_address(self) -> AddressSource {
        match self {
            Self::CloudConfig | Self::Vagrant => AddressSource::Private,
            Self::CloudInit | Self::Ignition | Self::Butane | Self::Units | Self::Compose | Self::Sysext => {
                AddressSource::Auto
            }
        }
    }

    /// Default for the oldest systemd among the machines. CoreOS with cloud-config and fleet shipped versions
    /// 219 to 241.
    pub(super) fn usual_systemd(self, fleet: bool) -> Systemd {
        if self == Self::CloudConfig || fleet { Systemd::OLDEST } else { Systemd::default() }
    }

    /// Default source of the binary.
    pub(super) fn usual_binary(self) -> Binary {
        match self {
            Self::Compose => Binary::Image(compose::IMAGE_DEFAULT.to_owned()),
            Self::Sysext => Binary::Path(sysext::BINARY_PATH.to_owned()),
            _ => Binary::default(),
        }
    }

    /// Rejects flags that this format does not support. Settings from a spec file are not checked, because
    /// the file may be shared by several formats.
    ///
    /// # Errors
    /// If a flag is not supported.
    pub fn check_flags(self, flags: &Draft) -> Result<(), SpecError> {
        match (self, &flags.binary) {
            (Self::Sysext, Some(binary)) if *binary != self.usual_binary() => {
                Err(SpecError::HoldsBinary(sysext::BINARY_PATH))
            }
            (_, Some(Binary::Path(path)))
                if flags.system == Some(System::FedoraCoreos) && path.starts_with("/opt/") =>
            {
                Err(SpecError::NotExecutable(path.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Generates the files, using the default version of the format.
    ///
    /// # Errors
    /// Only if a built-in template is broken.
    pub fn files(self, spec: &Spec) -> Result<Vec<OutputFile>, RenderError> {
        let one = |name: &str, text: String| vec![OutputFile::new(name, text)];
        Ok(match self {
            Self::CloudConfig => one("coreos.yaml", cloud_config::cloud_config(spec)?),
            Self::CloudInit => one("cloud-init.yaml", cloud_init::cloud_init(spec)?),
            Self::Ignition => one("ignition.json", ignition::ignition(spec, ignition::Version::default())?),
            Self::Butane => one("butane.yaml", butane::butane(spec, butane::Variant::default())?),
            Self::Units => units::unit_files(spec, units::Manager::Systemd)?
                .into_iter()
                .map(|file| OutputFile::new(file.name, file.text))
                .collect(),
            Self::Compose => one("compose.yaml", compose::compose(spec)?),
            Self::Sysext => sysext::sysext(spec, &sysext::Host::default(), None)?,
            Self::Vagrant => vagrant::vagrant(spec, vagrant::Machines::default(), None)?,
        })
    }
}
