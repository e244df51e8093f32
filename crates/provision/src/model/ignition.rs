//! Generates Ignition configs. Flatcar and Fedora CoreOS apply them once, before the first boot.
//!
//! Ignition downloads and verifies the binary itself, so no install unit is needed. The download overwrites
//! any binary in the OS image. Ignition has no conditions, so the install unit does the download if there is
//! one binary for each architecture.

use std::str::FromStr;

use serde::Serialize;

use super::key_file::KeyFile;
use super::render::RenderError;
use super::spec::Spec;
use super::spec::SpecError;
use super::units::{Manager, UnitFile, unit_files, unit_files_after_download};

/// File mode of executables. Butane files contain it in decimal, because YAML versions parse octal numbers
/// differently.
pub(super) const MODE_PROGRAM: u32 = 0o755;

/// Version of Ignition's specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Version {
    /// Flatcar since 3185, Fedora CoreOS since 34.
    #[default]
    V3_3,
    /// Flatcar since 3760, Fedora CoreOS since 38.
    V3_4,
}

impl Version {
    /// The value of `ignition.version`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V3_3 => "3.3.0",
            Self::V3_4 => "3.4.0",
        }
    }
}

impl FromStr for Version {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "3.3.0" => Ok(Self::V3_3),
            "3.4.0" => Ok(Self::V3_4),
            _ => Err(SpecError::IgnitionVersion(text.to_owned())),
        }
    }
}

#[derive(Serialize)]
struct Config<'a> {
    ignition: Header,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage: Option<Storage<'a>>,
    systemd: Systemd<'a>,
}

#[derive(Serialize)]
struct Header {
    version: &'static str,
}

#[derive(Serialize)]
struct Storage<'a> {
    files: Vec<File<'a>>,
}

#[derive(Serialize)]
struct File<'a> {
    path: &'a str,
    overwrite: bool,
    mode: u32,
    contents: Contents,
}

#[derive(Serialize)]
struct Contents {
    source: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    verification: Option<Verification>,
}

#[derive(Serialize)]
struct Verification {
    hash: String,
}

#[derive(Serialize)]
struct Systemd<'a> {
    units: Vec<Unit<'a>>,
}

#[derive(Serialize)]
struct Unit<'a> {
    name: &'static str,
    enabled: bool,
    contents: &'a str,
}

/// Generates the units, omitting the install unit if Ignition downloads the binary.
///
/// # Errors
/// Only if a built-in template is broken.
pub(super) fn units_after_fetch(spec: &Spec) -> Result<Vec<UnitFile>, RenderError> {
    if spec.binary.only_download().is_some() {
        unit_files_after_download(spec)
    } else {
        unit_files(spec, Manager::Systemd)
    }
}

/// Generates the Ignition config for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn ignition(spec: &Spec, version: Version) -> Result<String, RenderError> {
    let files = units_after_fetch(spec)?;
    let binary = spec.binary.only_download().map(|(url, sha512)| File {
        path: spec.binary_path(),
        overwrite: true,
        mode: MODE_PROGRAM,
        contents: Contents {
            source: url.to_string(),
            verification: Some(Verification { hash: format!("sha512-{sha512}") }),
        },
    });
    let key = KeyFile::of(spec).map(|key| File {
        path: key.path,
        overwrite: true,
        mode: key.mode,
        contents: Contents { source: key.url, verification: None },
    });
    let stored: Vec<_> = binary.into_iter().chain(key).collect();
    let storage = (!stored.is_empty()).then_some(Storage { files: stored });
    let config = Config {
        ignition: Header { version: version.as_str() },
        storage,
        systemd: Systemd {
            units: files
                .iter()
                .map(|file| Unit { name: file.name, enabled: true, contents: &file.text })
                .collect(),
        },
    };
    let mut text =
        serde_json::to_string_pretty(&config).map_err(|error| RenderError::json("ignition", &error))?;
    text.push('\n');
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::{Version, ignition};
    use crate::model::Spec;

    fn read(spec: &Spec, version: Version) -> serde_json::Value {
        serde_json::from_str(&ignition(spec, version).unwrap()).unwrap()
    }

    #[test]
    fn ignition_downloads_and_verifies_the_binary_without_a_unit() {
        let binary = format!("url=https://a.example/c%20d,sha512={}", "ab".repeat(64)).parse().unwrap();
        let config = read(&Spec { binary, ..Spec::default() }, Version::V3_4);
        assert_eq!(config["ignition"]["version"], "3.4.0");
        let file = &config["storage"]["files"][0];
        assert_eq!(file["path"], "/opt/bin/corediscover");
        assert_eq!(file["mode"], 0o755);
        assert_eq!(file["contents"]["source"], "https://a.example/c%20d");
        assert_eq!(file["contents"]["verification"]["hash"], format!("sha512-{}", "ab".repeat(64)));
        let units = config["systemd"]["units"].as_array().unwrap();
        assert_eq!(units.len(), 4);
        assert!(units.iter().all(|unit| !unit["contents"].as_str().unwrap().contains("install")));
    }

    #[test]
    fn a_unit_copies_the_binary_from_an_image() {
        let binary = "image=a/b:1".parse().unwrap();
        let config = read(&Spec { binary, ..Spec::default() }, Version::default());
        assert_eq!(config["ignition"]["version"], "3.3.0");
        assert!(config.get("storage").is_none());
        assert_eq!(config["systemd"]["units"].as_array().unwrap().len(), 5);
    }

    #[test]
    fn rejects_unsupported_versions() {
        assert_eq!("3.4.0".parse(), Ok(Version::V3_4));
        assert!("3.5.0".parse::<Version>().unwrap_err().to_string().contains("3.3.0"));
    }
}
