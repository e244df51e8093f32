//! Reads the systemd unit files on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirEntry;
use std::path::{Path, PathBuf};

use corediscover_base::unit_file::template_of;

/// Units that last until the next boot. The directory exists if systemd is PID 1 (`sd_booted(3)`).
const RUNTIME_DIRECTORY: &str = "/run/systemd/system";
/// Where fleet puts the units that it runs.
pub const FLEET_FOLDER: &str = "/run/fleet/units";
/// Unit directories, in order of precedence (systemd.unit(5)).
pub const FOLDERS: [&str; 8] = [
    "/etc/systemd/system",
    RUNTIME_DIRECTORY,
    FLEET_FOLDER,
    // Units generated from other files, for example by Podman's Quadlet.
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
    "/run/systemd/transient",
];

/// A unit file with its drop-ins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitFile {
    pub path: PathBuf,
    pub text: String,
    /// Paths and contents of the drop-ins, in the order in which systemd reads them.
    pub drop_ins: Vec<(PathBuf, String)>,
}

impl UnitFile {
    /// The contents of the unit file and its drop-ins; later ones take precedence.
    pub fn texts(&self) -> Vec<&str> {
        let drop_ins = self.drop_ins.iter().map(|(_, text)| text.as_str());
        std::iter::once(self.text.as_str()).chain(drop_ins).collect()
    }

    /// The paths of the unit file and its drop-ins.
    pub fn paths(&self) -> Vec<&Path> {
        let drop_ins = self.drop_ins.iter().map(|(path, _)| path.as_path());
        std::iter::once(self.path.as_path()).chain(drop_ins).collect()
    }
}

/// Whether this machine was booted with systemd. False in a container.
pub fn systemd_runs() -> bool {
    Path::new(RUNTIME_DIRECTORY).is_dir()
}

/// Finds a unit's file, if it is installed and readable.
pub fn find(name: &str) -> Option<UnitFile> {
    find_in(&FOLDERS.map(Path::new), name)
}

/// Checks that [`find`] omits no file of this unit.
///
/// # Errors
/// If the unit's file or a drop-in exists but cannot be read.
pub fn check_readable(name: &str) -> anyhow::Result<()> {
    let check = |path: &Path, error: Option<std::io::Error>| match error {
        Some(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(anyhow::Error::new(error).context(format!("cannot read {}", path.display())))
        }
        _ => Ok(()),
    };
    for dir in FOLDERS.map(Path::new) {
        let drop_ins = dir.join(format!("{name}.d"));
        let mut paths = Vec::new();
        match std::fs::read_dir(&drop_ins) {
            Ok(entries) => paths.extend(entries.flatten().map(|entry| entry.path())),
            Err(error) => check(&drop_ins, Some(error))?,
        }
        paths.retain(|path| path.extension().is_some_and(|found| found == "conf"));
        paths.push(dir.join(name));
        paths.iter().try_for_each(|path| check(path, std::fs::read_to_string(path).err()))?;
    }
    Ok(())
}

fn find_in(dirs: &[&Path], name: &str) -> Option<UnitFile> {
    // An instance uses its template's file unless it has its own, and gets the drop-ins of both.
    let names: Vec<String> = std::iter::once(name.to_owned()).chain(template_of(name)).collect();
    let in_directories = |file: &str| dirs.iter().map(|dir| dir.join(file)).collect::<Vec<PathBuf>>();
    let mut files = names.iter().flat_map(|name| in_directories(name));
    let (path, text) = files.find_map(|path| Some((path.clone(), std::fs::read_to_string(path).ok()?)))?;
    // Among drop-ins with the same name, the first directory takes precedence. Drop-ins are applied in name
    // order.
    let mut drop_ins: BTreeMap<String, (PathBuf, String)> = BTreeMap::new();
    for dir in names.iter().flat_map(|name| in_directories(&format!("{name}.d"))) {
        for (path, text) in texts(&dir, "conf") {
            let file = path.file_name().map_or_default(|file| file.to_string_lossy().into_owned());
            drop_ins.entry(file).or_insert((path, text));
        }
    }
    Some(UnitFile { path, text, drop_ins: drop_ins.into_values().collect() })
}

/// The services in these directories whose unit file or drop-ins contain `word`, by name.
pub fn services_with(word: &str, dirs: &[&Path]) -> BTreeMap<String, UnitFile> {
    let entries = dirs.iter().filter_map(|dir| std::fs::read_dir(dir).ok());
    let found = entries.flatten().flatten().filter_map(|entry| service_of(&entry));
    let has_word = found.filter(|(_, texts)| texts.iter().any(|text| text.contains(word)));
    let names: BTreeSet<String> = has_word.map(|(name, _)| name).collect();
    names.into_iter().filter_map(|name| Some((name.clone(), find_in(dirs, &name)?))).collect()
}

/// The name of the service that a directory entry belongs to, with the content of its unit file or its
/// drop-ins.
fn service_of(entry: &DirEntry) -> Option<(String, Vec<String>)> {
    let (name, path) = (entry.file_name().into_string().ok()?, entry.path());
    if name.ends_with(".service") {
        return Some((name, vec![std::fs::read_to_string(path).ok()?]));
    }
    let name = name.strip_suffix(".d").filter(|name| name.ends_with(".service"))?;
    Some((name.to_owned(), texts(&path, "conf").into_iter().map(|(_, text)| text).collect()))
}

/// The paths and contents of all units with this file extension, such as `socket`.
pub fn all(ending: &str) -> Vec<(PathBuf, String)> {
    FOLDERS.iter().flat_map(|dir| texts(Path::new(dir), ending)).collect()
}

/// The readable files with this extension in a directory; empty if the directory does not exist.
fn texts(dir: &Path, ending: &str) -> Vec<(PathBuf, String)> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == ending));
    paths.sort();
    paths.into_iter().filter_map(|path| Some((path.clone(), std::fs::read_to_string(path).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::{FOLDERS, RUNTIME_DIRECTORY, find_in, services_with};
    use crate::files::{MODE_PUBLIC, write_atomic};

    #[test]
    fn first_directory_takes_precedence_and_drop_ins_are_sorted() {
        let root = tempfile::tempdir().unwrap();
        let (one, two) = (root.path().join("one"), root.path().join("two"));
        for (dir, file, text) in [
            (&one, "a.service", "first"),
            (&two, "a.service", "second"),
            (&two, "a.service.d/10.conf", "ten"),
            (&one, "a.service.d/20.conf", "twenty"),
            (&one, "a.service.d/note.txt", "none"),
        ] {
            let path = dir.join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            write_atomic(&path, text.as_bytes(), MODE_PUBLIC).unwrap();
        }
        let found = find_in(&[&one, &two], "a.service").unwrap();
        assert_eq!(found.texts(), ["first", "ten", "twenty"]);
        assert_eq!(found.paths().len(), 3);
        assert_eq!(find_in(&[&one], "b.service"), None);
        let with = |word: &str| services_with(word, &[&one, &two]).into_keys().collect::<Vec<_>>();
        assert_eq!(with("twen"), ["a.service"]);
        assert_eq!(with("none"), [""; 0]);
    }

    #[test]
    fn generated_units_have_systemds_priority() {
        let place = |dir: &str| FOLDERS.iter().position(|known| *known == dir).unwrap();
        let generated = place("/run/systemd/generator");
        assert!(place(RUNTIME_DIRECTORY) < generated && generated < place("/usr/lib/systemd/system"));
    }

    #[test]
    fn an_instance_has_its_templates_file_and_the_drop_ins_of_both() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        for (file, text) in [
            ("a@.service", "template"),
            ("a@.service.d/10.conf", "ten of all"),
            ("a@.service.d/20.conf", "twenty of all"),
            // As `systemctl edit a@1` writes it.
            ("a@1.service.d/20.conf", "twenty of one"),
        ] {
            let path = dir.join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            write_atomic(&path, text.as_bytes(), MODE_PUBLIC).unwrap();
        }
        let texts = |name: &str| find_in(&[dir], name).unwrap().texts().join(", ");
        assert_eq!(texts("a@1.service"), "template, ten of all, twenty of one");
        assert_eq!(texts("a@2.service"), "template, ten of all, twenty of all");
        assert_eq!(services_with("of one", &[dir]).into_keys().collect::<Vec<_>>(), ["a@1.service"]);
    }
}
