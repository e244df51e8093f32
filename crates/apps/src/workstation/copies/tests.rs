//! Tests of the archives of `app cp`, on real directories.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use tar::{Archive, Builder, EntryType, Header};
use tempfile::TempDir;

use super::{Download, Owners, Upload};

#[derive(Clone, Copy)]
enum Item<'a> {
    Directory(&'a str),
    File(&'a str),
    Symlink(&'a str, &'a str),
    HardLink(&'a str, &'a str),
    Pipe(&'a str),
}
use Item::{Directory, File, HardLink, Pipe, Symlink};

/// Writes the names directly, because the library refuses those that leave the archive.
fn archive(items: &[Item<'_>]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for item in items {
        let (kind, name, link, content) = match *item {
            Directory(name) => (EntryType::Directory, name, "", ""),
            File(name) => (EntryType::Regular, name, "", "new"),
            Symlink(name, link) => (EntryType::Symlink, name, link, ""),
            HardLink(name, link) => (EntryType::Link, name, link, ""),
            Pipe(name) => (EntryType::Fifo, name, "", ""),
        };
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(0o4750);
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

/// A directory with `into/old` and `outside/secret`.
fn workspace() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for file in ["into/old", "outside/secret"] {
        let path = root.path().join(file);
        fs::create_dir(path.parent().unwrap()).unwrap();
        corediscover_host::files::write_atomic(&path, b"old", 0o644).unwrap();
    }
    root
}

/// The files and links below a directory, each with its content or target.
fn listing(directory: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if let Ok(target) = fs::read_link(entry.path()) {
            lines.push(format!("{name} -> {}", target.display()));
        } else if entry.path().is_dir() {
            let inner = listing(&entry.path());
            lines.extend(inner.is_empty().then(|| format!("{name}/")));
            lines.extend(inner.iter().map(|line| format!("{name}/{line}")));
        } else {
            lines.push(format!("{name}={}", fs::read_to_string(entry.path()).unwrap()));
        }
    }
    lines.sort();
    lines
}

fn copy(source: &str, bytes: &[u8], destination: &Path) -> anyhow::Result<Vec<String>> {
    let mut download = Download::new(source, destination, Owners::CurrentUser)?;
    download.unpack(bytes)?;
    download.finish()
}

#[test]
fn destination_follows_the_rules_of_docker_cp() {
    let (file, directory, content) =
        ([File("f")], [Directory("d/"), File("d/f")], [Directory("./"), File("./f")]);
    let cases: [(&str, &[Item<'_>], &str, &[&str]); 8] = [
        ("/x/f", &file, "into", &["f=new", "old=old"]),
        ("/x/f", &file, "into/old", &["old=new"]),
        ("/x/f", &file, "into/other", &["old=old", "other=new"]),
        ("/x/link", &file, "into", &["link=new", "old=old"]),
        ("/x/d/", &directory, "into", &["d/f=new", "old=old"]),
        ("/x/d", &directory, "into/other/", &["old=old", "other/f=new"]),
        ("/x/d/.", &content, "into", &["f=new", "old=old"]),
        ("/", &[Directory("/"), File("/f")], "into/other", &["old=old", "other/f=new"]),
    ];
    for (source, items, destination, expected) in cases {
        let root = workspace();
        copy(source, &archive(items), &root.path().join(destination)).unwrap();
        assert_eq!(listing(&root.path().join("into")), expected, "{source} to {destination}");
    }
}

#[test]
fn failed_copy_changes_nothing() {
    let root = workspace();
    let outside = root.path().join("outside");
    let (outside, secret) = (outside.to_str().unwrap(), outside.join("secret"));
    symlink(outside, root.path().join("into/link")).unwrap();
    let before = listing(root.path());
    let cases: [(&str, &[Item<'_>], &str); 12] = [
        ("/d", &[File("d/../../outside/secret")], "into"),
        ("/d", &[File("d/f"), File("old")], "into"),
        ("/d", &[Symlink("d", outside), File("d/secret")], "into"),
        ("/d", &[Symlink("d/a", outside), Directory("d/a"), File("d/a/secret")], "into"),
        ("/d", &[Symlink("d/a", secret.to_str().unwrap()), File("d/a")], "into"),
        ("/d", &[Symlink("d/a", outside), HardLink("d/b", "d/a/secret")], "into"),
        ("/d/.", &[HardLink("b", secret.to_str().unwrap())], "into"),
        ("/d/.", &[File("a"), File("link/secret"), File("z")], "into"),
        ("/d", &[Directory("d")], "into/old"),
        ("/f", &[File("f")], "into/missing/"),
        ("/f", &[File("f")], "into/missing/f"),
        ("/f", &[], "into"),
    ];
    for (number, (source, items, destination)) in cases.into_iter().enumerate() {
        assert!(copy(source, &archive(items), &root.path().join(destination)).is_err(), "case {number}");
        assert_eq!(listing(root.path()), before, "case {number}");
    }
    let truncated = &archive(&[File("old")])[..513];
    assert!(copy("/old", truncated, &root.path().join("into")).is_err());
    assert_eq!(listing(root.path()), before);
}

#[test]
fn links_are_copied_and_replaced_but_never_followed() {
    let root = workspace();
    let into = root.path().join("into");
    symlink("../outside/secret", into.join("a")).unwrap();
    let items = [File("a"), HardLink("b", "a"), Symlink("c", "/etc"), Pipe("p")];
    assert_eq!(copy("/d/.", &archive(&items), &into).unwrap(), ["skipped p, which is a device or a pipe"]);
    assert_eq!(
        listing(root.path()),
        ["into/a=new", "into/b=new", "into/c -> /etc", "into/old=old", "outside/secret=old"]
    );
    assert_eq!(fs::metadata(into.join("a")).unwrap().permissions().mode() & 0o7777, 0o750);
}

#[test]
fn upload_has_the_source_under_its_own_name_and_follows_only_the_named_link() {
    let root = workspace();
    symlink("../outside", root.path().join("into/inner")).unwrap();
    symlink("into", root.path().join("link")).unwrap();
    let cases: [(&str, bool, &str, &[&str]); 4] = [
        ("into/old", false, "source/old", &["source/old=old"]),
        ("into/.", false, "source/.", &["source/inner -> ../outside", "source/old=old"]),
        ("link", false, "source/link", &["source/link -> into"]),
        ("link", true, "source/link", &["source/link/inner -> ../outside", "source/link/old=old"]),
    ];
    for (path, follows_link, source, expected) in cases {
        let (upload, mut bytes) = (Upload::new(&root.path().join(path), follows_link).unwrap(), Vec::new());
        upload.write(&mut bytes).unwrap();
        let unpacked = tempfile::tempdir().unwrap();
        Archive::new(&bytes[..]).unpack(unpacked.path()).unwrap();
        assert_eq!(upload.source(), source);
        assert_eq!(listing(unpacked.path()), expected);
    }
}
