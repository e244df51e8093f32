//! Tests for destinations whose path contains symlinks. They need root, to give files to another user.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};

use crate::template::Fixture;

const USER: u32 = 4321;

/// Creates `in.ctmpl`, root's file `real/file`, and directories that others can write to.
fn fixture() -> Fixture {
    let fixture = Fixture::without_agent();
    for (name, owner, mode) in [
        ("", 0, 0o755),
        ("real", 0, 0o755),
        ("home", USER, 0o755),
        ("home/sub", 0, 0o755),
        ("home/v5", USER, 0o755),
        ("tmp", 0, 0o1777),
        ("group", 0, 0o775),
    ] {
        fs::create_dir_all(fixture.path(name)).unwrap();
        lchown(fixture.path(name), Some(owner), None).expect("this test needs root");
        fs::set_permissions(fixture.path(name), Permissions::from_mode(mode)).unwrap();
    }
    fixture.write("in.ctmpl", "new");
    fixture.write("real/file", "old");
    fixture
}

fn link(fixture: &Fixture, name: &str, target: &str, owner: u32) {
    symlink(target, fixture.path(name)).unwrap();
    lchown(fixture.path(name), Some(owner), None).unwrap();
}

fn render_to(fixture: &Fixture, destination: &str) -> (i32, String, String) {
    fixture.run(&["-once", "-template", &format!("in.ctmpl:{destination}")])
}

#[test]
fn the_target_of_a_symlink_is_replaced_atomically() {
    let fixture = fixture();
    link(&fixture, "out", fixture.path("real/next").to_str().unwrap(), 0);
    link(&fixture, "real/next", "../real/file", 0);
    link(&fixture, "dangling", "made/file", 0);
    link(&fixture, "home/current", "v5", USER);
    link(&fixture, "group/current", "v6", USER);
    let reader = File::open(fixture.path("real/file")).unwrap();
    reader.set_permissions(Permissions::from_mode(0o640)).unwrap();
    for (destination, target) in [
        ("out", "real/file"),
        ("dangling", "made/file"),
        ("home/current/file", "home/v5/file"),
        ("home/current/made/file", "home/v5/made/file"),
        ("group/current/file", "group/v6/file"),
    ] {
        let (code, _, errors) = render_to(&fixture, destination);
        assert_eq!((code, fixture.read(target).as_deref()), (0, Some("new")), "{destination}: {errors}");
    }
    assert!(fixture.path("out").is_symlink() && fixture.path("dangling").is_symlink());
    assert_eq!(std::io::read_to_string(reader).unwrap(), "old");
    assert_eq!(fs::metadata(fixture.path("real/file")).unwrap().mode() & 0o777, 0o640);
    link(&fixture, "cycle", "cycle", 0);
    assert!(render_to(&fixture, "cycle").2.contains("levels of symbolic links"));
}

#[test]
fn symlinks_that_another_user_controls_are_refused() {
    for (name, target, owner, destination) in [
        ("out", "real/file", USER, "out"),
        ("home/out", "../real/file", USER, "home/out"),
        ("home/out", "../real/file", 0, "home/out"),
        ("home/sub/out", "../../real/file", 0, "home/sub/out"),
        ("tmp/out", "../real/file", 0, "tmp/out"),
        ("group/out", "../real/file", 0, "group/out"),
        ("home/dir", "../real", USER, "home/dir/file"),
        ("home/dir", "../real", USER, "home/dir/made/file"),
    ] {
        let fixture = fixture();
        link(&fixture, name, target, owner);
        link(&fixture, "trusted", destination, 0);
        fixture.write("side.ctmpl", r#"{{ writeToFile "trusted" "" "" "0644" "new" }}"#);
        for (code, _, errors) in
            [render_to(&fixture, destination), fixture.run(&["-once", "-template=side.ctmpl:side"])]
        {
            assert!(
                code == 14 && errors.contains(&format!("{name} is not followed")),
                "{destination}: {errors}"
            );
        }
        assert_eq!(fixture.read("real/file").as_deref(), Some("old"));
        assert_eq!(fs::read_dir(fixture.path("real")).unwrap().count(), 1);
    }
}

#[test]
fn links_at_the_temporary_file_and_the_backup_or_made_during_the_check_are_not_followed() {
    let fixture = fixture();
    fixture.write("home/v5/file", "before");
    link(&fixture, "home/v5/file.bak", "../../real/file", USER);
    // `plugin` runs before the write, and its parent's PID is part of the temporary file's name.
    fixture.write("in.ctmpl", r#"{{ plugin "sh" "-c" "ln -s ../../real/file home/v5/.$PPID.file" }}new"#);
    fixture.write(
        "config.hcl",
        r#"template {
          source = "in.ctmpl"
          destination = "home/v5/file"
          backup = true
          check_command = "grep new %s && mv home/v5 home/moved && ln -s ../real home/v5"
        }"#,
    );
    let (code, _, errors) = fixture.run(&["-once", "-config", "config.hcl"]);
    assert_eq!(code, 0, "{errors}");
    let contents =
        ["real/file", "home/moved/file", "home/moved/file.bak"].map(|name| fixture.read(name).unwrap());
    assert_eq!(contents, ["old", "new", "before"]);
}

#[test]
fn a_link_to_standard_output_is_appended_to() {
    let fixture = fixture();
    link(&fixture, "stdout", "/proc/self/fd/1", 0);
    assert_eq!(render_to(&fixture, "stdout"), (0, "new".to_owned(), String::new()));
    let file = File::options().append(true).open(fixture.path("real/file")).unwrap();
    assert!(
        fixture.command(&["-once", "-template=in.ctmpl:stdout"]).stdout(file).status().unwrap().success()
    );
    assert_eq!(fixture.read("real/file").as_deref(), Some("oldnew"));
}
