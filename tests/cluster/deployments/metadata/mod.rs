//! The metadata of a volume's files after a restore, a move and `app cp`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::containers::prepare;
use super::project::Project;
use super::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network};

const COMPOSE: &str = "name: files
services:
  db:
    image: localhost/busybox:1
    volumes: ['data:/data']
    x-backup: {every: 24h, pause: 1m}
volumes: {data: {}}";
const VOLUME: &str = "/var/lib/docker/volumes/files_data/_data";

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Metadata {
    /// The type and the permissions.
    mode: u32,
    owner: String,
    modified_nanoseconds: u64,
    /// The number of hard links; `None` unless it is a regular file.
    links: Option<u64>,
    /// The content of a regular file, or the target of a symbolic link.
    content: Option<String>,
    /// The extended attributes in hexadecimal, which include ACLs and capabilities.
    attributes: BTreeMap<String, String>,
}

type Tree = BTreeMap<String, Metadata>;

#[track_caller]
fn files_script(machine: &Machine, action: &str, directory: &str) -> String {
    machine.run(&["python3", "-c", include_str!("files.py"), action, &format!("{VOLUME}/{directory}")])
}

#[track_caller]
fn describe(machine: &Machine, directory: &str) -> Tree {
    serde_json::from_str(&files_script(machine, "describe", directory)).unwrap()
}

#[test]
fn files_keep_their_metadata_through_a_move_a_restore_and_a_copy() {
    let network = Network::new(163);
    let machines = boot(&network, [1, 2, 3]);
    let project = prepare(&machines);
    project.deploy(COMPOSE);
    let first = project.home("db", &machines);
    let second = others(&machines, first)[0];
    files_script(first, "create", "");
    let original = describe(first, "");
    for (file, attribute) in [
        (".", "user.top"),
        ("tree/acl", "system.posix_acl_access"),
        ("tree/pipe", "system.posix_acl_access"),
        ("tree/shared", "system.posix_acl_default"),
        ("tree/capable", "security.capability"),
        ("tree/tagged", "user.a"),
    ] {
        assert!(original[file].attributes.contains_key(attribute), "{file} lacks {attribute}");
    }

    project.run(&format!("corediscover app move db {}", second.name));
    assert_eq!(describe(second, ""), original, "after the move");

    project.run("corediscover app backup db");
    second.shell(&format!("rm -r {VOLUME}/tree"));
    project.run("corediscover app restore -y db");
    let mut expected = original.clone();
    // A backup stores hard links as separate files.
    for file in expected.values_mut() {
        file.links = file.links.map(|_| 1);
    }
    assert_eq!(describe(second, ""), expected, "after the restore");

    copy_keeps_what_the_manual_promises(&project, second);

    second.shell(&format!("touch --date=2350-01-01 {VOLUME}/late"));
    let output = project.run("corediscover app backup db && corediscover app restore -y db 2>&1");
    let is_kept = second.shell(&format!("date --reference={VOLUME}/late +%Y")) == "2350";
    assert!(is_kept || output.contains(r#""late" is dated before 1902"#), "{output}");
}

fn copy_keeps_what_the_manual_promises(project: &Project, machine: &Machine) {
    let archive = project.run("corediscover app cp db:/data/tree/setuid - | tar -tv --numeric-owner");
    assert_has(&archive, "-rwsr-x--x 1234/5678 ");
    assert_has(&project.run("corediscover app cp db:/data/tree copy 2>&1"), "skipped tree/pipe");
    project.run("corediscover app cp copy db:/data/copy");

    let (mut original, copy) = (describe(machine, "tree"), describe(machine, "copy"));
    original.remove("pipe");
    assert!(copy.keys().eq(original.keys()), "{copy:?}");
    for (name, copied) in &copy {
        let source = &original[name];
        assert_eq!((copied.mode, &copied.content), (source.mode & !0o7000, &source.content), "{name}");
        assert_eq!(copied.attributes, BTreeMap::new(), "{name}");
        if source.links.is_some() {
            let seconds = |file: &Metadata| file.modified_nanoseconds / 1_000_000_000;
            assert_eq!(seconds(copied), seconds(source), "{name}");
        }
    }
}
