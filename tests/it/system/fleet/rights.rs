//! Machines without the necessary permissions, disk space or readable files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::machine::{Machine, User};

const SLEEPS: &str = "[Service]\nExecStart=/bin/sleep 1000\n";

/// Writes a unit file and returns its path.
fn unit(user: &User, name: &str) -> String {
    let path = user.home.path().join(name);
    corediscover_host::files::write_atomic(&path, SLEEPS.as_bytes(), 0o644).unwrap();
    path.display().to_string()
}

#[test]
fn a_user_without_sudo_gets_a_hint_and_can_still_list_units() {
    let user = User::new();
    let machine = Machine::new("host-1").with_user(&user.key()).start();
    user.run_ok(&[&machine], &["submit", &unit(&user, "hello.service")]);
    let core = machine.target().replace("root@", "core@");
    let (code, _, stderr) = user.fleet(&["--machines", &core, "start", "hello.service"]);
    let expected = "core is not root, and sudo requires a password: sudo: a password is required\n";
    assert!(code == 1 && stderr.contains(expected), "{stderr}");
    let rule = "`printf '%s\\n' 'core ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers.d/corediscover`";
    assert!(stderr.contains(rule), "{stderr}");
    let (code, stdout, stderr) = user.fleet(&["--machines", &core, "list-unit-files", "--no-legend"]);
    assert_eq!((code, stdout.as_str()), (0, "hello.service\t2d432f4\tinactive\tinactive\t-\n"), "{stderr}");
}

#[test]
fn unreadable_units_are_an_error_instead_of_an_empty_list() {
    let user = User::new();
    let machine = Machine::new("host-1").with_user(&user.key()).start();
    user.run_ok(&[&machine], &["submit", &unit(&user, "hello.service")]);
    let core = machine.target().replace("root@", "core@");
    for (name, mode) in [
        ("lib/corediscover-fleet", 0o700),
        ("lib/corediscover-fleet/units", 0o700),
        ("lib/corediscover-fleet/units/hello.service", 0o600),
    ] {
        let path = machine.path(name);
        let before = fs::metadata(&path).unwrap().permissions();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let (code, stdout, stderr) = user.fleet(&["--machines", &core, "list-unit-files", "--no-legend"]);
        assert_eq!((code, stdout.as_str()), (1, ""), "{name}: {stderr}");
        let expected = "this user may not read /var/lib/corediscover-fleet or its contents\n";
        assert!(
            stderr.contains(expected) && stderr.contains("hint: make fleet's files readable"),
            "{stderr}"
        );
        fs::set_permissions(&path, before).unwrap();
    }
}

#[test]
fn stray_files_in_the_unit_directory_are_ignored() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    user.run_ok(&[&machine], &["submit", &unit(&user, "hello.service")]);
    let units = machine.path("lib/corediscover-fleet/units");
    fs::create_dir(units.join("folder.service")).unwrap();
    for (name, text) in
        [("a note.txt", &b"unit x\n"[..]), ("new\nline", b""), ("latin.service", b"# \xe9\n[Service]\n")]
    {
        corediscover_host::files::write_atomic(&units.join(name), text, 0o644).unwrap();
    }
    let list = user.run_ok(&[&machine], &["list-unit-files", "--no-legend", "--fields", "unit"]);
    assert_eq!(list, "hello.service\nlatin.service\n");
}

#[test]
fn failed_write_on_a_full_disk_leaves_no_partial_files() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key());
    machine.put(
        "more",
        "mount -t tmpfs -o size=1m none /opt\nmount -t tmpfs -o size=4k none /var/lib\n\
         head -c 4096 /dev/zero >/var/lib/full\n",
        0o644,
    );
    let machine = machine.start();
    let file = user.home.path().join("machines");
    let line = format!("{} advertise=10.77.0.1\n", machine.target());
    corediscover_host::files::write_atomic(&file, line.as_bytes(), 0o600).unwrap();
    let file = file.display().to_string();
    let (code, stdout, stderr) = user.fleet(&["--accept-new", "--machines", &file, "up"]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    assert!(stderr.contains("cannot write /opt/bin/.corediscover.new\n"), "{stderr}");
    assert!(
        stderr.contains("No space left on device")
            && stderr.contains("hint: check that the file system is writable and not full"),
        "{stderr}"
    );
    let name = machine.address.to_string();
    assert_eq!(user.run_ok(&[&machine], &["ssh", &name, "ls", "-A", "/opt/bin"]), "");
    assert_eq!(machine.read("system/corediscover-agent.service"), "");
    let (code, stdout, stderr) = user.on(&[&machine], &["start", &unit(&user, "hello.service")]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    let expected = "cannot write /var/lib/corediscover-fleet/units/hello.service\n";
    assert!(stderr.contains(expected) && stderr.contains("No space left on device"), "{stderr}");
    assert_eq!(machine.read("system/hello.service"), "");
}

#[test]
fn a_login_shell_that_runs_no_commands_is_reported() {
    let user = User::new();
    let machine = Machine::new("host-1").with_user(&user.key());
    let users = machine.read("passwd").replace(":/:/bin/sh\n", ":/:/usr/sbin/nologin\n");
    machine.put("passwd", &users, 0o644);
    let machine = machine.start();
    let core = machine.target().replace("root@", "core@");
    let (code, _, stderr) = user.fleet(&["--accept-new", "--machines", &core, "list-units"]);
    assert!(code == 1 && stderr.contains("This account is currently not available."), "{stderr}");
    assert!(
        stderr.contains("hint: log in by hand and check that this user's shell runs commands"),
        "{stderr}"
    );
}
