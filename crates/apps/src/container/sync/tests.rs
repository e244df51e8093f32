//! Deployments into a directory that a container also changes.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use super::{Manifest, SyncedDirectory, remove_added, remove_unchanged, sync};

struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        fs::create_dir(machine.path("data")).unwrap();
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// `file` is `PATH=CONTENT`.
    fn write(&self, file: &str) {
        let (name, content) = file.split_once('=').unwrap();
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    /// git does not track the files whose names begin with `local`.
    fn deploy(&self, files: &[&str]) -> Vec<String> {
        drop(fs::remove_dir_all(self.path("sent")));
        for file in files {
            self.write(&format!("sent/{file}"));
        }
        let [source, destination] = ["sent", "data"].map(|name| self.path(name).to_str().unwrap().to_owned());
        let names = files.iter().filter_map(|file| file.split('=').next());
        let untracked = names.filter(|name| name.starts_with("local")).map(str::to_owned).collect();
        let (directory, path) = (SyncedDirectory { source, destination, untracked }, self.path("manifest"));
        sync(&directory, &path, &self.path("kept")).unwrap();
        let mut manifest = Manifest::read(&path).unwrap().unwrap();
        let warnings = std::mem::take(&mut manifest.warnings);
        manifest.write(&path).unwrap();
        warnings
    }

    fn read<const N: usize>(&self, names: [&str; N]) -> [String; N] {
        names.map(|name| fs::read_to_string(self.path(name)).unwrap_or_else(|_| "missing".to_owned()))
    }
}

#[test]
fn deployment_changes_only_the_files_that_have_changed_on_the_workstation() {
    let machine = Machine::new();
    machine.deploy(&["edited=1", "settings=1", "installer=1", "old/file=1", "kind/file=1"]);
    machine.write("data/settings=container");
    machine.write("data/old/upload=container");
    fs::remove_file(machine.path("data/installer")).unwrap();

    assert_eq!(machine.deploy(&["edited=2", "settings=1", "installer=1", "new/file=2", "kind=2"]), [""; 0]);
    let names = [
        "data/edited",
        "data/settings",
        "data/installer",
        "data/old/file",
        "data/old/upload",
        "data/new/file",
        "data/kind",
    ];
    assert_eq!(machine.read(names), ["2", "container", "missing", "missing", "container", "2", "2"]);
}

#[test]
fn file_that_both_sides_have_changed_is_kept_aside() {
    let machine = Machine::new();
    machine.deploy(&["conf/settings=1"]);
    machine.write("data/conf/settings=container");
    assert!(machine.deploy(&["conf/settings=2"])[0].contains("kept/conf/settings"));
    assert_eq!(machine.read(["data/conf/settings", "kept/conf/settings"]), ["2", "container"]);
}

#[test]
fn existing_data_keeps_its_files_until_they_change_on_the_workstation() {
    let machine = Machine::new();
    machine.write("data/settings=server");
    assert!(machine.deploy(&["settings=1", "added=1"])[0].contains("stays as it is"));
    assert_eq!(machine.read(["data/settings", "data/added"]), ["server", "1"]);
    machine.deploy(&["settings=2"]);
    assert_eq!(machine.read(["data/settings", "kept/settings"]), ["2", "server"]);
}

#[test]
fn untracked_file_is_never_deleted_and_yields_to_the_container() {
    let machine = Machine::new();
    machine.deploy(&["tracked=1", "local-settings=1", "local-state=1"]);
    machine.write("data/local-state=container");
    machine.deploy(&["tracked=1"]);
    assert_eq!(machine.read(["data/local-settings"]), ["1"]);
    assert!(
        machine.deploy(&["tracked=1", "local-settings=2", "local-state=2"])[0]
            .contains("local-state differs")
    );
    assert_eq!(machine.read(["data/local-settings", "data/local-state"]), ["2", "container"]);
}

#[test]
fn database_that_git_tracks_is_never_replaced_once_it_has_changed() {
    let machine = Machine::new();
    machine.deploy(&["db=\0seed"]);
    machine.write("data/db=\0orders");
    assert!(machine.deploy(&["db=\0test run"])[0].contains("stays as it is"));
    assert_eq!(machine.read(["data/db"]), ["\0orders"]);
}

#[test]
fn failed_adoption_leaves_only_the_servers_files() {
    let machine = Machine::new();
    machine.write("data/same=1");
    machine.deploy(&["same=1", "conf/broken=1"]);
    remove_added(&machine.path("manifest")).unwrap();
    assert_eq!(machine.read(["data/same", "data/conf/broken"]), ["1", "missing"]);
}

#[test]
fn links_of_a_container_lead_no_write_outside_the_directory() {
    let machine = Machine::new();
    machine.deploy(&["file=1", "conf/file=1", "conf/gone=1"]);
    machine.write("outside/file=1");
    machine.write("outside/gone=1");
    fs::remove_dir_all(machine.path("data/conf")).unwrap();
    fs::remove_file(machine.path("data/file")).unwrap();
    symlink(machine.path("outside"), machine.path("data/conf")).unwrap();
    symlink(machine.path("outside/file"), machine.path("data/file")).unwrap();

    assert!(machine.deploy(&["file=2", "conf/file=2"])[0].contains("conf/file is not sent"));
    assert_eq!(machine.read(["outside/file", "outside/gone", "data/file"]), ["1", "1", "2"]);
}

#[test]
fn only_the_changes_of_a_container_outlive_its_copy() {
    let machine = Machine::new();
    machine.deploy(&["a/same=1", "b/changed=1"]);
    machine.write("data/b/changed=container");
    assert!(remove_unchanged(&machine.path("data"), &machine.path("manifest")).unwrap());
    assert_eq!(machine.read(["data/a/same", "data/b/changed"]), ["missing", "container"]);
}

#[test]
fn manifest_of_format_1_opens_whole() {
    let text = include_str!("../../../../../tests/fixtures/apps-3/manifest.json");
    let manifest: Manifest = super::FORMAT.decode(text.as_bytes()).unwrap();
    let encoded: serde_json::Value =
        serde_json::from_slice(&super::FORMAT.encode(&manifest).unwrap()).unwrap();
    assert_eq!(encoded, text.parse::<serde_json::Value>().unwrap());
}
