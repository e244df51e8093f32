//! Generates Butane configs. Butane is the human-readable form of Ignition and can be merged with a user's
//! own config.

use std::str::FromStr;

use serde::Serialize;

use super::ignition::{MODE_PROGRAM, units_after_fetch};
use super::key_file::KeyFile;
use super::render::{RenderError, indented, render};
use super::spec::Spec;
use super::spec::SpecError;
use super::system::System;

/// Indentation of a unit's text, which is under `contents:` in `systemd.units`.
const CONTENT_INDENT: usize = 8;

/// The operating system of a Butane config, and the version of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Variant {
    /// Flatcar; translated to Ignition 3.3.
    #[default]
    Flatcar1_0,
    /// Flatcar; translated to Ignition 3.4.
    Flatcar1_1,
    /// Fedora CoreOS; translated to Ignition 3.4.
    Fcos1_5,
}

impl Variant {
    pub const ALL: [Self; 3] = [Self::Flatcar1_0, Self::Flatcar1_1, Self::Fcos1_5];

    /// The values of `variant` and `version` in the config.
    pub fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Flatcar1_0 => ("flatcar", "1.0.0"),
            Self::Flatcar1_1 => ("flatcar", "1.1.0"),
            Self::Fcos1_5 => ("fcos", "1.5.0"),
        }
    }

    /// The target operating system.
    pub fn system(self) -> System {
        match self {
            Self::Flatcar1_0 | Self::Flatcar1_1 => System::Flatcar,
            Self::Fcos1_5 => System::FedoraCoreos,
        }
    }
}

impl FromStr for Variant {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "flatcar" | "flatcar-1.0" | "flatcar-1.0.0" => Ok(Self::Flatcar1_0),
            "flatcar-1.1" | "flatcar-1.1.0" => Ok(Self::Flatcar1_1),
            "fcos" | "fcos-1.5" | "fcos-1.5.0" => Ok(Self::Fcos1_5),
            _ => Err(SpecError::ButaneVariant(text.to_owned())),
        }
    }
}

#[derive(Serialize)]
struct Values<'a> {
    variant: &'static str,
    version: &'static str,
    servers: u8,
    key: Option<KeyFile>,
    file: Option<FileValues<'a>>,
    units: Vec<UnitValues>,
}

#[derive(Serialize)]
struct FileValues<'a> {
    path: &'a str,
    mode: u32,
    url: &'a str,
    sha512: &'a str,
}

#[derive(Serialize)]
struct UnitValues {
    name: &'static str,
    contents: String,
}

/// Generates the Butane config for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn butane(spec: &Spec, variant: Variant) -> Result<String, RenderError> {
    let (name, version) = variant.words();
    let file = spec.binary.only_download().map(|(url, sha512)| FileValues {
        path: spec.binary_path(),
        mode: MODE_PROGRAM,
        url: url.as_str(),
        sha512,
    });
    render(
        "butane",
        &Values {
            variant: name,
            version,
            servers: spec.servers.count(),
            key: KeyFile::of(spec),
            file,
            units: units_after_fetch(spec)?
                .into_iter()
                .map(|unit| UnitValues { name: unit.name, contents: indented(&unit.text, CONTENT_INDENT) })
                .collect(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::Variant;

    #[test]
    fn parses_variant_with_or_without_version() {
        for variant in Variant::ALL {
            let (name, version) = variant.words();
            assert_eq!(format!("{name}-{version}").parse(), Ok(variant));
        }
        assert_eq!("flatcar".parse(), Ok(Variant::default()));
        assert!("rhcos".parse::<Variant>().unwrap_err().to_string().contains("flatcar-1.1"));
    }
}
