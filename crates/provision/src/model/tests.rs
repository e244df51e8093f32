//! Checks that the generated files in `units/`, `packaging/`, `cloud-config/` and `vagrant/` are up to date.
//! Run with `UPDATE_EXPECT=1` to regenerate them, then review the diff.

use std::path::Path;

use super::butane::{Variant, butane};
use super::draft::Draft;
use super::format::{Format, OutputFile};
use super::spec_file;
use super::units::{Manager, UnitFile, packaged_unit_files, unit_files};

fn units(files: Vec<UnitFile>) -> Vec<OutputFile> {
    files.into_iter().map(|file| OutputFile::new(file.name, file.text)).collect()
}

/// Generates the committed files of a format, grouped by directory.
fn documents(format: Format) -> Vec<(&'static str, Vec<OutputFile>)> {
    let draft = Draft::default();
    let spec = draft.clone().into_spec(format).unwrap();
    let files = format.files(&spec).unwrap();
    match format {
        Format::CloudConfig | Format::Ignition => vec![("cloud-config", files)],
        Format::CloudInit => {
            let settings = OutputFile::new("corediscover.yaml", spec_file::print(&spec, format).unwrap());
            vec![("cloud-config", files), ("cloud-config", vec![settings])]
        }
        Format::Butane => [("flatcar", Variant::Flatcar1_0), ("fcos", Variant::Fcos1_5)]
            .map(|(name, variant)| {
                let spec = Draft { system: Some(variant.system()), ..draft.clone() }.into_spec(format);
                let text = butane(&spec.unwrap(), variant).unwrap();
                ("cloud-config", vec![OutputFile::new(format!("butane-{name}.yaml"), text)])
            })
            .to_vec(),
        Format::Units => {
            let fleet = Draft { fleet: Some(true), ..draft }.into_spec(format).unwrap();
            vec![
                ("units/systemd", files),
                ("units/fleet", units(unit_files(&fleet, Manager::Fleet).unwrap())),
                ("packaging/debian/systemd", units(packaged_unit_files().unwrap())),
            ]
        }
        Format::Compose => vec![("units/compose", files)],
        Format::Sysext => vec![("units/sysext", files)],
        Format::Vagrant => vec![("vagrant", files)],
    }
}

#[test]
fn committed_files_match_the_generated_output() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (dir, files) in Format::ALL.into_iter().flat_map(documents) {
        for file in files {
            let path = root.join(dir).join(&file.path);
            if std::env::var_os("UPDATE_EXPECT").is_some() {
                corediscover_base::testing::regenerate(&path, &file.text);
            }
            let committed = std::fs::read_to_string(&path).unwrap_or_default();
            assert_eq!(committed, file.text, "{} is out of date: run `make regenerate`", path.display());
        }
    }
}
