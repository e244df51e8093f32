//! Remote commands that are killed by a signal or lose their connection.

use std::process::Stdio;

use super::machine::{Machine, TIMEOUT, User};
use crate::support::{Running, eventually};

/// The error message for an unknown exit code.
const LOST: &str = "the connection ended before the command's exit code arrived\n";

/// Kills the sshd process of the script's own connection.
const KILL_SSHD: &str =
    "p=$$; until grep -q ^sshd /proc/$p/comm; do p=$(cut -d' ' -f4 /proc/$p/stat); done; kill -9 $p";

fn setup(configuration: &str) -> (User, Machine, String) {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key());
    machine.configure(configuration);
    let machine = machine.start();
    let name = machine.address.to_string();
    (user, machine, name)
}

#[test]
fn command_that_kills_its_own_connection_exits_with_255() {
    let (user, machine, name) = setup("");
    let script = format!("echo begun; {KILL_SSHD}; sleep 1000");
    let (code, stdout, stderr) = user.on(&[&machine], &["ssh", &name, "sh", "-c", &script]);
    assert_eq!(code, 255, "{stdout}{stderr}");
    assert!(stderr.contains(&format!("error: {name}: {LOST}")), "{stderr}");
    assert!(stderr.contains("hint: this is normal after a reboot or power-off"), "{stderr}");
    let (code, help, _) = user.fleet(&["ssh", "--help"]);
    assert!(code == 0 && help.contains("255") && help.contains("`reboot`"), "{help}");
}

#[test]
fn a_connection_lost_before_the_exit_code_is_an_error() {
    // Only the session's first process can close the outputs before it exits.
    let script = "exec >&- 2>&-; until [ -e /opt/end ]; do sleep 0.1; done; kill -9 $PPID";
    let (user, machine, name) = setup(&format!(
        "LogLevel DEBUG2\nForceCommand case $SSH_ORIGINAL_COMMAND in *linger*) {script};; esac; eval \"$SSH_ORIGINAL_COMMAND\""
    ));
    let output = user.home.path().join("output");
    let mut command =
        user.command(&["--accept-new", "--machines", &machine.target(), "ssh", &name, "linger"]);
    command.stderr(std::fs::File::create(&output).unwrap()).stdout(Stdio::null());
    let mut process = Running::start("fleet ssh", &mut command);
    // The first connection reads the machine's state.
    eventually(TIMEOUT, "sshd sends EOF", || {
        (machine.sshd_log().matches("send eof").count() > 1).then_some(())
    });
    machine.put("opt/end", "", 0o644);
    assert_eq!(process.exit_code(TIMEOUT), Some(255));
    let stderr = std::fs::read_to_string(output).unwrap();
    assert!(stderr.contains(LOST), "{stderr}");
}

#[test]
fn session_that_sshd_closes_is_not_a_success() {
    let (user, machine, name) = setup("ChannelTimeout session:*=10s");
    let (code, stdout, stderr) = user.on(&[&machine], &["ssh", &name, "echo begun; sleep 1000"]);
    assert_eq!((code, stdout.as_str()), (255, "begun\n"), "{stderr}");
    assert!(stderr.contains(LOST) && stderr.contains("ChannelTimeout"), "{stderr}");
}

#[test]
fn command_killed_by_a_signal_exits_with_128_plus_its_number() {
    let (user, machine, name) = setup("");
    for (signal, want) in [("KILL", 137), ("TERM", 143), ("VTALRM", 154)] {
        let script = format!("kill -{signal} $$");
        let (code, _, stderr) = user.on(&[&machine], &["ssh", &name, "sh", "-c", &script]);
        assert_eq!(code, want, "{stderr}");
    }
}

#[test]
fn a_unit_start_with_unknown_result_is_not_reported_as_started() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key());
    machine.put("systemctl", &format!("#!/bin/sh\n{KILL_SSHD}\n"), 0o755);
    let machine = machine.start();
    let file = user.home.path().join("hello.service");
    let text = b"[Service]\nExecStart=/bin/sleep 1000\n";
    corediscover_host::files::write_atomic(&file, text, 0o644).unwrap();
    let (code, stdout, stderr) = user.on(&[&machine], &["start", &file.display().to_string()]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    assert!(stderr.contains(LOST), "{stderr}");
}
