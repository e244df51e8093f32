//! Tests the mirror on real files.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use corediscover_catalog::volume_backups::Part;
use corediscover_host::files::write_atomic;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{CWD, Mode, XattrFlags};
use tempfile::TempDir;

use super::content::{Overrun, Pass};
use super::mirror::Mirror;
use crate::paths;

struct Trees {
    source: PathBuf,
    mirror: Mirror,
    directory: TempDir,
}

impl Trees {
    fn new() -> Self {
        Self::within(tempfile::tempdir().unwrap())
    }

    fn within(directory: TempDir) -> Self {
        let (source, staging) = (directory.path().join("source"), directory.path().join("staging"));
        fs::create_dir(&source).and_then(|()| fs::create_dir(&staging)).unwrap();
        Self { mirror: Mirror::new(staging, [("data".to_owned(), source.clone())].into()), source, directory }
    }

    fn copy(&self) -> PathBuf {
        self.mirror.directory().join("data")
    }

    fn freeze(&mut self) -> Part {
        self.mirror.update(Pass::Frozen { deadline: Instant::now() + Duration::from_hours(1) }).unwrap()["data"]
    }
}

/// The names, types, modes, link targets and contents, according to other programs.
fn listing(top: &Path) -> String {
    let script = "find . ! -type s -printf '%p %y %m %l\\n' | sort; find . -type f -printf '%p %T@ ' -exec cksum {} ';' | sort";
    String::from_utf8(Command::new("sh").args(["-c", script]).current_dir(top).output().unwrap().stdout)
        .unwrap()
}

fn change_at_random(top: &Path, random: &mut StdRng) {
    let depth = random.random_range(1..=3);
    let path: PathBuf =
        (0..depth).fold(top.to_owned(), |path, _| path.join(["a", "b", "c"][random.random_range(0..3)]));
    if !path
        .ancestors()
        .skip(1)
        .take(depth - 1)
        .all(|parent| parent.symlink_metadata().is_ok_and(|found| found.is_dir()))
    {
        return;
    }
    let is_file = path.symlink_metadata().is_ok_and(|found| found.is_file());
    let open = || File::options().write(true).create(true).truncate(false).open(&path).unwrap();
    match random.random_range(0..8) {
        0..3 if is_file => {
            let content = vec![random.random::<u8>(); random.random_range(1..9000)];
            open().write_all_at(&content, random.random_range(0..300_000)).unwrap();
        }
        3 if is_file => open().set_len(random.random_range(0..300_000)).unwrap(),
        4 if is_file => {
            open().set_permissions(Permissions::from_mode(0o600 | random.random_range(0..64))).unwrap();
        }
        5 => paths::remove(&path).unwrap(),
        6 => paths::remove(&path).map(|()| symlink("/etc", &path).unwrap()).unwrap(),
        7 => paths::remove(&path).map(|()| drop(open())).unwrap(),
        _ if is_file => {}
        _ => drop(fs::create_dir(&path)),
    }
}

#[test]
fn copy_equals_the_source_after_any_changes_between_the_passes() {
    for seed in 0..4 {
        let (mut trees, mut random) = (Trees::new(), StdRng::seed_from_u64(seed));
        for round in 0..12 {
            (0..30).for_each(|_| change_at_random(&trees.source, &mut random));
            trees.mirror.update(Pass::Live).unwrap();
            (0..30).for_each(|_| change_at_random(&trees.source, &mut random));
            trees.freeze();
            assert_eq!(listing(&trees.copy()), listing(&trees.source), "seed {seed}, round {round}");
        }
    }
}

#[test]
fn link_is_copied_as_a_link_and_a_socket_is_left_out() {
    let mut trees = Trees::new();
    write_atomic(&trees.directory.path().join("secret"), b"of the machine", 0o600).unwrap();
    symlink(trees.directory.path(), trees.source.join("escape")).unwrap();
    let _socket = UnixListener::bind(trees.source.join("db.sock")).unwrap();
    assert!(Command::new("mkfifo").arg(trees.source.join("queue")).status().unwrap().success());
    assert_eq!(trees.freeze(), Part { bytes: 0, files: 3 });
    assert_eq!(listing(&trees.copy()), listing(&trees.source));
}

const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// An ACL in the kernel's format, which lets a named user write, and the file's group only read.
fn acl() -> Vec<u8> {
    let user = rustix::process::getuid().as_raw();
    // The tags stand for the owner, a named user, the group, the mask and all others.
    let entries = [(1, 7, u32::MAX), (2, 6, user), (4, 4, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
    let entries = entries.map(|(tag, rights, id)| [[tag, 0, rights, 0], id.to_le_bytes()]);
    [&[2, 0, 0, 0], entries.as_flattened().as_flattened()].concat()
}

/// The user attributes and the ACLs of a file.
fn attributes(path: &Path) -> BTreeMap<&'static str, Vec<u8>> {
    let read = |name| {
        let mut value = [0; 256];
        let length = rustix::fs::lgetxattr(path, name, &mut value).ok()?;
        Some((name, value[..length].to_vec()))
    };
    ["user.a", "user.empty", ACCESS_ACL, DEFAULT_ACL].into_iter().filter_map(read).collect()
}

#[test]
fn user_attributes_and_acls_are_copied_removed_and_not_inherited() {
    let mut trees = Trees::new();
    let source = trees.source.clone();
    let set = |file: &str, name: &str, value: &[u8]| {
        rustix::fs::lsetxattr(source.join(file), name, value, XattrFlags::empty())
            .expect("the file system of TMPDIR supports ACLs and user attributes");
    };
    let create = |file: &str, pipe: &str| {
        File::create(source.join(file)).unwrap();
        rustix::fs::mkfifoat(CWD, source.join(pipe), Mode::RUSR | Mode::WUSR).unwrap();
    };
    let compare = |trees: &Trees, counts: &[(&str, usize)]| {
        for (file, count) in counts {
            let copied = attributes(&trees.copy().join(file));
            assert_eq!((copied.len(), copied), (*count, attributes(&source.join(file))), "{file}");
        }
        assert_eq!(listing(&trees.copy()), listing(&source));
    };
    create("file", "pipe");
    set("file", "user.a", b"\0\xff");
    set("file", "user.empty", b"");
    for (file, name) in [("file", ACCESS_ACL), ("pipe", ACCESS_ACL), (".", ACCESS_ACL), (".", DEFAULT_ACL)] {
        set(file, name, &acl());
    }
    trees.mirror.update(Pass::Live).unwrap();
    compare(&trees, &[("file", 3), ("pipe", 1), (".", 2)]);

    create("new file", "new pipe");
    for (file, name) in [("file", "user.empty"), ("new file", ACCESS_ACL), ("new pipe", ACCESS_ACL)] {
        rustix::fs::lremovexattr(source.join(file), name).unwrap();
    }
    set("file", "user.a", b"changed");
    trees.freeze();
    compare(&trees, &[("file", 2), ("pipe", 1), (".", 2), ("new file", 0), ("new pipe", 0)]);
}

#[test]
fn sparse_file_takes_no_space_and_loses_the_data_of_a_new_hole() {
    let mut trees = Trees::new();
    let file = File::create(trees.source.join("disk")).unwrap();
    file.write_all_at(b"old", 1 << 20).and_then(|()| file.set_len(1 << 40)).unwrap();
    trees.mirror.update(Pass::Live).unwrap();
    file.set_len(0).and_then(|()| file.write_all_at(b"new", 1 << 39)).unwrap();
    trees.freeze();
    let (copy, mut found) = (File::open(trees.copy().join("disk")).unwrap(), [[1; 3]; 2]);
    copy.read_exact_at(&mut found[0], 1 << 20)
        .and_then(|()| copy.read_exact_at(&mut found[1], 1 << 39))
        .unwrap();
    assert_eq!(found, [[0; 3], *b"new"]);
    assert!(copy.metadata().unwrap().blocks() < 100);
}

#[test]
fn overrun_is_an_error_and_the_next_pass_completes_the_copy() {
    let mut trees = Trees::new();
    write_atomic(&trees.source.join("table"), b"rows", 0o600).unwrap();
    assert!(trees.mirror.update(Pass::Frozen { deadline: Instant::now() }).unwrap_err().is::<Overrun>());
    assert_eq!(trees.freeze(), Part { bytes: 4, files: 2 });
}

#[test]
fn missing_data_is_an_error_and_not_an_empty_copy() {
    let mut trees = Trees::new();
    fs::remove_dir(&trees.source).unwrap();
    assert!(trees.mirror.update(Pass::Live).unwrap_err().to_string().ends_with("source does not exist"));
}

#[test]
fn top_level_file_is_copied_unless_it_belongs_to_a_move_or_a_restore() {
    let mut trees = Trees::new();
    for name in [".corediscover-x", ".corediscover-old-1"] {
        File::create(trees.source.join(name)).unwrap();
    }
    trees.freeze();
    let names: Vec<_> = fs::read_dir(trees.copy()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, [".corediscover-x"]);
}

#[test]
fn data_counts_as_unchanged_only_until_any_file_changes() {
    let changes: [fn(&Path); 4] = [
        |top| File::options().write(true).open(top.join("a/b")).unwrap().write_all_at(b"2", 0).unwrap(),
        |top| drop(File::create(top.join("a/c")).unwrap()),
        |top| fs::remove_file(top.join("a/b")).unwrap(),
        |top| fs::set_permissions(top.join("a/b"), Permissions::from_mode(0o400)).unwrap(),
    ];
    let mut all = changes.map(|change| {
        // The directory of temporary files may be in memory, where no file counts as unchanged.
        let mut trees = Trees::within(tempfile::tempdir_in("/var/tmp").unwrap());
        fs::create_dir(trees.source.join("a"))
            .and_then(|()| File::create(trees.source.join("a/b"))?.write_all_at(b"1", 0))
            .unwrap();
        trees.freeze();
        assert!(!trees.mirror.is_current(), "a file that was read during the freeze may be mapped");
        (trees, change)
    });
    std::thread::sleep(Duration::from_millis(3100));
    for (trees, change) in &mut all {
        trees.mirror.update(Pass::Live).unwrap();
        trees.freeze();
        paths::remove(trees.mirror.directory()).unwrap();
        assert!(trees.mirror.is_current());
        change(&trees.source);
        assert!(!trees.mirror.is_current());
    }
}
