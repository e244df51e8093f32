//! Host key verification: known, unknown, hashed and changed keys, and hosts with several key types.

use std::fs;
use std::process::Command;

use super::machine::{Machine, User};
use crate::support::etc::Etc;
use crate::support::{bare_command, decode_output};

fn setup() -> (User, Machine) {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    user.run_ok(&[&machine], &["list-machines"]);
    (user, machine)
}

#[test]
fn unknown_host_is_rejected_with_a_working_command_to_add_it() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let target = machine.target();
    let ask = || user.fleet(&["--machines", &target, "list-machines"]);
    let (code, stdout, stderr) = ask();
    assert_eq!((code, stdout.as_str()), (1, "MACHINE\tIP\tMETADATA\n"), "{stderr}");
    let print = Command::new("ssh-keygen").arg("-lf").arg(machine.path("host_ed25519.pub")).output().unwrap();
    let print = String::from_utf8(print.stdout).unwrap().split(' ').nth(1).unwrap().to_owned();
    assert!(stderr.contains(&format!("is not known: ssh-ed25519 {print}\n")), "{stderr}");
    assert!(!user.known_hosts().exists());
    let advised =
        stderr.split('`').find(|part| part.starts_with("echo ")).expect("the hint suggests a command");
    assert!(bare_command("sh").args(["-c", advised]).status().unwrap().success(), "{advised}");
    let (code, _, stderr) = ask();
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn accept_new_adds_unknown_hosts_but_rejects_changed_keys() {
    let (user, mut machine) = setup();
    user.run_ok(&[&machine], &["list-machines"]);
    let known = fs::read_to_string(user.known_hosts()).unwrap();
    let name = format!("[{}]:2222 ssh-ed25519 ", machine.address.ip());
    assert!(known.starts_with(&name) && known.lines().count() == 1, "{known}");
    machine.power_off();
    machine.new_host_key("ed25519");
    machine.power_on();
    let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
    assert_eq!(code, 1, "{stderr}");
    assert!(stderr.contains("HAS CHANGED") && stderr.contains("line 1 of "), "{stderr}");
    assert_eq!(fs::read_to_string(user.known_hosts()).unwrap(), known);
    // The suggested command removes the old key.
    let advised = stderr
        .split('`')
        .find(|part| part.starts_with("ssh-keygen -R"))
        .expect("the hint suggests a command");
    assert!(bare_command("sh").args(["-c", advised]).output().unwrap().status.success(), "{advised}");
    user.run_ok(&[&machine], &["list-machines"]);
}

#[test]
fn hashed_host_names_are_supported() {
    let (user, machine) = setup();
    let hashed = Command::new("ssh-keygen").arg("-H").arg("-f").arg(user.known_hosts()).output().unwrap();
    assert!(hashed.status.success());
    assert!(fs::read_to_string(user.known_hosts()).unwrap().starts_with("|1|"));
    let (code, _, stderr) = user.fleet(&["--machines", &machine.target(), "list-machines"]);
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn prefers_the_host_key_type_that_is_in_known_hosts() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key());
    machine.new_host_key("rsa");
    machine.configure("");
    let machine = machine.start();
    let public = fs::read_to_string(machine.path("host_rsa.pub")).unwrap();
    let line = format!("[{}]:2222 {public}", machine.address.ip());
    let file = user.home.path().join("elsewhere");
    corediscover_host::files::write_atomic(&file, line.as_bytes(), 0o600).unwrap();
    let file = file.display().to_string();
    let (code, _, stderr) =
        user.fleet(&["--known-hosts", &file, "--machines", &machine.target(), "list-machines"]);
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn connects_by_host_name_and_records_it_in_known_hosts() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let etc = Etc::new();
    etc.write("hosts", &format!("{} host-1\n", machine.address.ip()));
    let mut command = etc.command();
    command.env("HOME", user.home.path());
    command.args(["fleet", "--accept-new", "--machines", "root@host-1:2222", "list-machines"]);
    let (code, _, stderr) = decode_output(&command.output().unwrap());
    assert_eq!(code, 0, "{stderr}");
    assert!(fs::read_to_string(user.known_hosts()).unwrap().starts_with("[host-1]:2222 "));
}
