//! Copies temporary directories with the real tar.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Seek as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::Command;

use corediscover_scheduler::model::unit_data::Store;
use rustix::fs::XattrFlags;
use rustix::io::Errno;

use super::activation::{activate, move_aside};
use super::engine::Mount;
use super::facts::{Facts, inspect};
use super::location::Location;
use super::staging::{self, Staging};
use super::{archive, checks, tree, users};

/// A directory in which `from` is copied to `to`.
struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new(script: &str) -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        fixture.shell(script);
        fixture
    }

    fn shell(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    fn store(&self, name: &str) -> Store {
        Store::Path(self.path(name).display().to_string())
    }

    fn target(&self) -> Location {
        Location::of(&self.store("to")).unwrap()
    }

    fn digest(&self, name: &str) -> String {
        tree::digest(&self.path(name)).unwrap()
    }

    fn stage(&self, target: &Location, id: &str) -> Staging {
        let mut file = tempfile::tempfile().unwrap();
        archive::create(&self.path("from"), file.try_clone().unwrap().into()).unwrap();
        file.rewind().unwrap();
        let staging = Staging::create(target, id, self.path("from").is_dir()).unwrap();
        staging.receive(file.into()).unwrap();
        staging
    }

    fn copy(&self, target: Location) -> Vec<String> {
        self.stage(&target, "last").mark_verified().unwrap();
        activate(&[target], "last").unwrap()
    }
}

#[test]
fn every_kind_of_file_survives() {
    let fixture = Fixture::new(
        "mkdir -p from/sub/deep; cd from; echo a >a; echo b >sub/b; ln a sub/hard; ln -s /missing sub/deep/link
         mkfifo fifo; ln fifo fifo2; truncate -s 500G sparse; echo x >>sparse; truncate -s 1T sparse
         touch -d 2200-01-01 ./--help ü; touch -d '1960-01-01 00:00:00.5' old
         chown 1234:5678 . a || true; chmod 4751 a; chmod 2750 .",
    );
    File::create(fixture.path("from").join(OsStr::from_bytes(b"\xff\n\\n *"))).unwrap();
    let _socket = UnixListener::bind(fixture.path("from/socket")).unwrap();
    let entries = [1, 2, 4, 16, 32].map(|tag| [tag, 0, 7, 0, 1, 0, 0, 0]);
    let acl = [&[2, 0, 0, 0], entries.as_flattened()].concat();
    for (name, key) in [
        ("from/a", "user.a=b"),
        ("from/sparse", "system.posix_acl_access"),
        ("from/sub", "system.posix_acl_default"),
        ("from", "system.posix_acl_default"),
        (".", "system.posix_acl_default"),
    ] {
        let result = rustix::fs::setxattr(fixture.path(name), key, &acl, XattrFlags::empty());
        assert!(matches!(result, Ok(()) | Err(Errno::NOTSUP)), "{result:?}");
    }
    std::assert_matches!(fixture.copy(fixture.target())[..], []);
    let list =
        |top| fixture.shell(&format!("find {top} ! -type s -printf '%P %M %U %G %T@ %l\n' | LC_ALL=C sort"));
    assert_eq!(list("from"), list("to"));
    assert_eq!(fixture.digest("from"), fixture.digest("to"));
    assert_eq!(fixture.shell("stat -c %h to/a; ls -A"), "2 from to");
    assert!(fs::metadata(fixture.path("to/sparse")).unwrap().blocks() < 10_000);
}

#[test]
fn digest_reveals_every_change_but_ignores_holes() {
    let fixture = Fixture::new("mkdir d; echo a >d/a; echo a >d/b; truncate -s 1M d/s; echo x >>d/s");
    let after = |change: &str| {
        fixture.shell(&format!("cd d; {change}; touch -h -d @1 . *"));
        fixture.digest("d")
    };
    let mut previous = after("true");
    assert_eq!(previous, after("cp --sparse=never s t; mv t s"));
    for change in
        ["ln -f a b", "echo b >a", "chmod +x a", "mv a c", "truncate -s 2M s", "ln -s b l", "ln -sf c l"]
    {
        let digest = after(change);
        assert_ne!(digest, previous, "{change}");
        previous = digest;
    }
    fixture.shell("touch -d @1.000000001 d");
    assert_ne!(fixture.digest("d"), previous);
}

#[test]
fn single_file_replaces_a_file_that_is_kept_privately() {
    let fixture = Fixture::new("echo new >from; truncate -s 1G from; echo old >to");
    let aside = fixture.copy(fixture.target());
    staging::discard(&fixture.target()).unwrap();
    assert_eq!(fs::read_to_string(&aside[0]).unwrap(), "old\n");
    assert_eq!(fixture.shell("stat -c %a .corediscover-*"), "700");
    assert_eq!(fixture.digest("from"), fixture.digest("to"));
}

#[test]
fn mount_point_is_filled_without_the_data_that_the_source_set_aside() {
    let fixture = Fixture::new(
        "mkdir -p from/.corediscover-old-1 to/lost+found; touch from/new to/old; chmod 710 from",
    );
    fixture.copy(Location { mount_point: fixture.path("to"), ..fixture.target() });
    assert_eq!(
        fixture.shell("ls to; ls to/.corediscover-*; ls to/.corediscover-*/data"),
        "lost+found new data old"
    );
    assert_eq!(fixture.digest("from"), fixture.digest("to"));
}

#[test]
fn superseded_and_unverified_copies_cannot_be_activated() {
    let fixture = Fixture::new("echo new >from; echo old >to");
    fixture.stage(&fixture.target(), "first").mark_verified().unwrap();
    fixture.stage(&fixture.target(), "second");
    for id in ["first", "second", ".."] {
        assert!(activate(&[fixture.target()], id).is_err(), "{id}");
    }
    staging::discard(&fixture.target()).unwrap();
    assert_eq!(fixture.shell("ls -A; cat to"), "from to old");
}

#[test]
fn new_attempt_repairs_an_interrupted_activation_behind_a_link() {
    let fixture = Fixture::new("mkdir from real; ln -s real to; touch from/new to/old");
    fixture.stage(&fixture.target(), "first");
    let aside = move_aside(&fixture.target(), "first").unwrap().unwrap();
    fixture.copy(fixture.target());
    assert!(aside.join("old").exists());
    assert_eq!(fixture.shell("readlink to; ls real"), "real new");
}

#[test]
fn missing_parents_get_the_modes_of_the_source() {
    let fixture = Fixture::new("mkdir -p a/b/c; chmod 711 a; chmod 1770 a/b");
    let sources = inspect(&[fixture.store("a/b/c")], true).unwrap();
    fixture.shell("rm -r a");
    staging::prepare(&sources[0], "id").unwrap();
    assert_eq!(fixture.shell("stat -c %a a a/b"), "711 1770");
}

#[test]
fn nested_stores_are_copied_once_and_unclear_ones_are_refused() {
    let fixture =
        Fixture::new("mkdir -p a/b c; ln -s ../c a/out; ln -s a alias; ln -s loop loop; mkfifo fifo");
    let run =
        |names: &str| inspect(&names.split(' ').map(|name| fixture.store(name)).collect::<Vec<_>>(), true);
    assert_eq!(run("a/b a a/ a/missing c").unwrap().len(), 2);
    for names in ["missing", "a a/out", "a alias", "a/..", "loop", "fifo", "/var/lib"] {
        assert!(run(names).is_err(), "{names}");
    }
}

#[test]
fn nested_and_missing_mounts_are_refused() {
    let mounts = "a / ext4 rw\nb /srv/my\\040data nfs4 rw";
    let locate = |path: &str| Location::among_mounts(path.into(), mounts, "c /disk xfs\n#d /data xfs");
    assert!(locate("/srv").is_err() && locate("/disk/db").is_err());
    assert!(locate("/srv/my data/db").unwrap().may_be_shared);
    assert!(!locate("/data").unwrap().may_be_shared);
}

#[test]
fn unsuitable_targets_are_refused() {
    let fixture = Fixture::new("echo new >from; echo old >to");
    let mut sources = inspect(&[fixture.store("from")], true).unwrap();
    sources[0].user_mapping = Some("0.0".into());
    let error = |change: &dyn Fn(&mut Facts)| {
        let mut targets = inspect(&[fixture.store("to")], false).unwrap();
        change(&mut targets[0]);
        format!("{:#}", checks::compare(&sources, &targets, "host-2").unwrap_err())
    };
    assert!(error(&|target| target.free.bytes = 1).contains("enough space"));
    assert!(error(&|target| target.free.inodes = 1).contains("inodes"));
    assert!(error(&|target| target.may_be_shared = true).contains("shared storage"));
    assert!(error(&|target| target.identity.clone_from(&sources[0].identity)).contains("shared storage"));
    assert!(error(&|target| target.user_mapping = Some("1.1".into())).contains("userns-remap"));
    assert!(error(&|target| target.ancestors.clear()).contains("separate disk"));
}

#[test]
fn open_file_counts_as_use() {
    let fixture = Fixture::new("mkdir to; touch to/file");
    assert_eq!(users::process_using(&fixture.path("to"), users::Access::Any).unwrap(), None);
    let _file = File::open(fixture.path("to/file")).unwrap();
    assert!(users::process_using(&fixture.path("to"), users::Access::Any).unwrap().is_some());
}

#[test]
fn only_a_writer_on_the_source_prevents_the_copy() {
    let fixture = Fixture::new("mkdir from; touch from/file");
    let _reader = File::open(fixture.path("from/file")).unwrap();
    users::check_no_writer(&fixture.path("from")).unwrap();
    let _writer = File::create(fixture.path("from/file")).unwrap();
    users::check_no_writer(&fixture.path("from")).unwrap_err();
}

#[test]
fn writer_that_opened_the_file_under_another_path_prevents_the_copy() {
    let fixture = Fixture::new("mkdir from; touch from/file; ln from/file other");
    let _writer = File::create(fixture.path("other")).unwrap();
    users::check_no_writer(&fixture.path("from")).unwrap_err();
}

#[test]
fn files_in_an_anonymous_volume_are_found() {
    let (fixture, anonymous) = (Fixture::new("mkdir empty full; touch full/file"), "a1".repeat(32));
    let has_data = |name: &str, source: &str, destination: &str| {
        let mount = serde_json::json!({
            "Name": name, "Source": fixture.path(source), "Destination": destination, "RW": true
        });
        users::has_anonymous_data(&serde_json::from_value::<Mount>(mount).unwrap())
    };
    assert!(has_data(&anonymous, "full", "/db/data"));
    assert!(!has_data(&anonymous, "empty", "/db/data"));
    assert!(!has_data(&anonymous, "full", "/tmp"));
    assert!(!has_data("db", "full", "/db"));
}
