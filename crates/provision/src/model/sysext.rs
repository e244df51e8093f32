//! Generates a system extension: the files of an image that adds the binary and its units to a read-only
//! `/usr`.
//!
//! systemd-sysext only uses the image if its `extension-release` matches the machine's os-release. Units of an extension cannot
//! be enabled, so `multi-user.target` starts them with `Upholds=` (systemd 249).

use std::str::FromStr;

use corediscover_base::architecture::Architecture;

use super::binary::Binary;
use super::format::OutputFile;
use super::render::RenderError;
use super::spec::Spec;
use super::spec::SpecError;
use super::units::{Manager, unit_files};

/// Path of the binary on the machine.
pub const BINARY_PATH: &str = "/usr/bin/corediscover";
/// Path of the binary within the image.
pub const BINARY_FILE: &str = "usr/bin/corediscover";
/// Name of the image: the suffix of `extension-release.`, and the file name without `.raw`.
pub const NAME: &str = "corediscover";
/// Value of `ID=` for an extension that works on every system (systemd 252).
const ANY: &str = "_any";
/// Flatcar's `SYSEXT_LEVEL` for extensions with static binaries. It never changes.
const FLATCAR_LEVEL: &str = "1.0";

/// The system that the extension is for: `ID` and `SYSEXT_LEVEL` of its os-release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    id: String,
    level: Option<String>,
}

impl Default for Host {
    fn default() -> Self {
        Self { id: "flatcar".to_owned(), level: Some(FLATCAR_LEVEL.to_owned()) }
    }
}

impl FromStr for Host {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let plain = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte))
        };
        if text == Self::default().id {
            return Ok(Self::default());
        }
        let (id, level) = match text.split_once('=') {
            Some((id, level)) => (id, Some(level)),
            None => (text, None),
        };
        // Without a level, systemd compares the version, which changes with every update of the system.
        if (id == ANY) != level.is_none() || !plain(id) || level.is_some_and(|level| !plain(level)) {
            return Err(SpecError::SysextHost(text.to_owned()));
        }
        Ok(Self { id: id.to_owned(), level: level.map(str::to_owned) })
    }
}

/// Generates the files of the image, except for the binary. With an `architecture`, only its machines use the image
/// (os-release(5), `ARCHITECTURE=`).
///
/// # Errors
/// Only if a built-in template is broken.
pub fn sysext(
    spec: &Spec,
    host: &Host,
    architecture: Option<Architecture>,
) -> Result<Vec<OutputFile>, RenderError> {
    let mut spec = spec.clone();
    spec.binary = Binary::Path(BINARY_PATH.to_owned());
    let units = unit_files(&spec, Manager::Systemd)?;
    let mut release = format!("ID={}\n", host.id);
    if let Some(level) = &host.level {
        release.push_str("SYSEXT_LEVEL=");
        release.push_str(level);
        release.push('\n');
    }
    if let Some(architecture) = architecture {
        release.extend(["ARCHITECTURE=", architecture.systemd_name(), "\n"]);
    }
    // systemd 255 and later then load the units after merging the image. Otherwise nothing would start them.
    release.push_str("EXTENSION_RELOAD_MANAGER=1\n");
    let names: Vec<&str> = units.iter().map(|unit| unit.name).collect();
    let mut files = vec![
        OutputFile::new(format!("usr/lib/extension-release.d/extension-release.{NAME}"), release),
        OutputFile::new(
            "usr/lib/systemd/system/multi-user.target.d/10-corediscover.conf",
            format!("[Unit]\nUpholds={}\n", names.join(" ")),
        ),
    ];
    for unit in units {
        files.push(OutputFile::new(format!("usr/lib/systemd/system/{}", unit.name), unit.text));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::{Host, sysext};
    use crate::model::Spec;

    #[test]
    fn extension_release_identifies_the_target_system() {
        let release = |host: &Host| sysext(&Spec::default(), host, None).unwrap().remove(0).text;
        assert_eq!(release(&Host::default()), "ID=flatcar\nSYSEXT_LEVEL=1.0\nEXTENSION_RELOAD_MANAGER=1\n");
        assert_eq!(
            release(&"fedora=2.0".parse().unwrap()),
            "ID=fedora\nSYSEXT_LEVEL=2.0\nEXTENSION_RELOAD_MANAGER=1\n"
        );
        assert_eq!(release(&"_any".parse().unwrap()), "ID=_any\nEXTENSION_RELOAD_MANAGER=1\n");
        for wrong in ["", "debian", "a b=1", "_any=1", "a="] {
            assert!(wrong.parse::<Host>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn units_run_the_bundled_binary_and_are_started_by_a_target() {
        let files = sysext(&Spec::default(), &Host::default(), None).unwrap();
        let text = |end: &str| &files.iter().find(|file| file.path.ends_with(end)).unwrap().text;
        assert!(text("corediscover-agent.service").contains("ExecStart=/usr/bin/corediscover bootstrap"));
        assert_eq!(
            text("10-corediscover.conf"),
            "[Unit]\nUpholds=corediscover-agent.service corediscover-registrator.service \
             corediscover-containers.service corediscover-resolved.service\n"
        );
    }
}
