//! Logging in with key files, the SSH agent, and passphrases from a terminal.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::machine::{Machine, TIMEOUT, User, key};
use super::terminal::at_prompt;
use crate::support::{Running, bare_command, decode_output, eventually};

/// A running ssh-agent.
struct Agent {
    _process: Running,
    dir: tempfile::TempDir,
}

impl Agent {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = bare_command("ssh-agent");
        command.arg("-D").arg("-a").arg(dir.path().join("socket")).stdout(Stdio::null());
        let agent = Self { _process: Running::start("ssh-agent", &mut command), dir };
        eventually(TIMEOUT, "ssh-agent listens", || agent.socket().exists().then_some(()));
        agent
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("socket")
    }

    /// Adds a key without a passphrase.
    fn add(&self, key: &std::path::Path) {
        let output =
            bare_command("ssh-add").env("SSH_AUTH_SOCK", self.socket()).arg("-q").arg(key).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_key_in_the_ssh_agent_needs_no_file() {
    let (user, other) = (User::without_key(), User::new());
    let machine = Machine::new("host-1").authorize(&other.key()).start();
    let agent = Agent::new();
    agent.add(&other.key());
    let target = machine.target();
    let words = ["--accept-new", "--machines", &target, "list-machines"];
    let (code, _, stderr) = user.fleet(&words);
    assert_eq!(code, 1);
    assert!(stderr.contains("there is no key to log in with") && stderr.contains("ssh-copy-id"), "{stderr}");
    let (code, _, stderr) =
        decode_output(&user.command(&words).env("SSH_AUTH_SOCK", agent.socket()).output().unwrap());
    assert_eq!(code, 0, "{stderr}");
    // `SSH_AUTH_SOCK` may still point to an ssh-agent that has exited.
    let (code, _, stderr) =
        decode_output(&other.command(&words).env("SSH_AUTH_SOCK", "/nowhere").output().unwrap());
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn common_key_types_work_and_rejected_keys_are_listed() {
    for kind in ["ecdsa", "rsa"] {
        let user = User::without_key();
        let path = user.home.path().join(format!(".ssh/id_{kind}"));
        key(&path, kind, "");
        let machine = Machine::new("host-1").authorize(&path).start();
        user.run_ok(&[&machine], &["list-machines"]);
    }
    let (user, other) = (User::new(), User::new());
    let machine = Machine::new("host-1").authorize(&other.key()).start();
    let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
    assert_eq!(code, 1);
    let tried = format!("the machine accepts none of these keys for root: {}\n", user.key().display());
    assert!(stderr.contains(&tried) && stderr.contains("hint: check the user (--user)"), "{stderr}");
    let named = other.key().display().to_string();
    user.run_ok(&[&machine], &["--identity", &named, "list-machines"]);
    let public = format!("{named}.pub");
    let (code, _, stderr) = user.on(&[&machine], &["--identity", &public, "list-machines"]);
    assert!(code == 1 && stderr.contains("is not a private key"), "{stderr}");
    let (code, _, stderr) = user.on(&[&machine], &["--identity", "/no/key", "list-machines"]);
    assert!(code == 1 && stderr.contains("cannot read the key /no/key"), "{stderr}");
}

#[test]
fn prompts_for_a_passphrase_once_for_all_machines() {
    let user = User::without_key();
    key(&user.key(), "ed25519", "a long secret");
    let machines =
        [1, 2].map(|number| Machine::new(&format!("host-{number}")).authorize(&user.key()).start());
    let list = format!("{},{}", machines[0].target(), machines[1].target());
    let words = ["--accept-new", "--machines", &list, "list-machines", "--no-legend"];
    // Without a terminal, `fleet` cannot prompt for the passphrase.
    let mut alone = Command::new("setsid");
    alone.arg("--wait").arg(crate::support::binary()).env_clear().arg("fleet").args(words);
    let alone = alone.env("HOME", user.home.path()).stdin(Stdio::null()).output().unwrap();
    let (code, _, stderr) = decode_output(&alone);
    assert!(code == 1 && stderr.contains("no terminal") && stderr.contains("ssh-add"), "{stderr}");
    let line = format!("{} fleet {}", crate::support::binary().display(), words.join(" "));
    let at_terminal = |secret: &str| {
        at_prompt(&user, &line, "Passphrase of ", |_, keyboard| {
            keyboard.write_all(format!("{secret}\n").as_bytes()).unwrap();
        })
    };
    let (code, shown) = at_terminal("a long secret");
    assert_eq!((code, shown.matches("Passphrase of ").count()), (Some(0), 1), "{shown}");
    assert!(!shown.contains("a long secret") && shown.contains("127."), "{shown}");
    let (code, shown) = at_terminal("wrong");
    assert!(code == Some(1) && shown.contains("wrong passphrase for"), "{shown}");
}

#[test]
fn reports_when_sshds_limit_of_attempts_is_reached() {
    let (user, owner) = (User::without_key(), User::new());
    let machine = Machine::new("host-1").authorize(&owner.key());
    machine.configure("MaxAuthTries 2");
    let machine = machine.start();
    let agent = Agent::new();
    let others: Vec<PathBuf> =
        (0..3).map(|number| user.home.path().join(format!("other-{number}"))).collect();
    for path in &others {
        key(path, "ed25519", "");
        agent.add(path);
    }
    agent.add(&owner.key());
    let target = machine.target();
    let ask = |more: &[&str]| {
        let words = [&["--accept-new", "--machines", &target], more, &["list-machines"]].concat();
        decode_output(&user.command(&words).env("SSH_AUTH_SOCK", agent.socket()).output().unwrap())
    };
    let (code, _, stderr) = ask(&[]);
    let cut = "the machine closed the connection after 2 keys: a test (agent), a test (agent)\n";
    assert!(code == 1 && stderr.contains(cut), "{stderr}");
    assert!(stderr.contains("Choose the key with --identity") && stderr.contains("MaxAuthTries"), "{stderr}");
    // The suggested option works, because the ssh-agent has the key.
    let (code, _, stderr) = ask(&["--identity", &owner.key().display().to_string()]);
    assert_eq!(code, 0, "{stderr}");
    // The same with key files.
    let other = User::new();
    key(&other.home.path().join(".ssh/id_ecdsa"), "ecdsa", "");
    let (code, _, stderr) = other.on(&[&machine], &["list-machines"]);
    assert!(code == 1 && stderr.contains("the machine closed the connection after 2 keys: "), "{stderr}");
}

#[test]
fn keys_beyond_sshds_default_limit_are_reported_as_untried() {
    let (user, owner) = (User::without_key(), User::new());
    let machine = Machine::new("host-1").authorize(&owner.key()).start();
    let agent = Agent::new();
    for number in 0..7 {
        let path = user.home.path().join(format!("other-{number}"));
        key(&path, "ed25519", "");
        agent.add(&path);
    }
    let target = machine.target();
    let words = ["--accept-new", "--machines", &target, "list-machines"];
    let (code, _, stderr) =
        decode_output(&user.command(&words).env("SSH_AUTH_SOCK", agent.socket()).output().unwrap());
    assert_eq!((code, stderr.matches("a test (agent)").count()), (1, 5), "{stderr}");
    assert!(
        stderr.contains("; 2 more were not tried\n") && stderr.contains("choose the key with --identity"),
        "{stderr}"
    );
}

#[test]
fn reports_a_machine_that_only_accepts_passwords() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key());
    machine.configure("PubkeyAuthentication no\nPasswordAuthentication yes");
    let machine = machine.start();
    let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
    assert_eq!(code, 1);
    assert!(stderr.contains("root cannot log in with a key; the machine allows only"), "{stderr}");
}

#[test]
fn tries_the_next_key_when_a_passphrase_is_unavailable() {
    let user = User::without_key();
    key(&user.key(), "ed25519", "a long secret");
    let second = user.home.path().join(".ssh/id_rsa");
    key(&second, "rsa", "");
    let machine = Machine::new("host-1").authorize(&second).start();
    let target = machine.target();
    let mut alone = Command::new("setsid");
    alone.arg("--wait").arg(crate::support::binary()).env_clear();
    alone.args(["fleet", "--user", "root", "--accept-new", "--machines", &target, "list-machines"]);
    let alone = alone.env("HOME", user.home.path()).stdin(Stdio::null()).output().unwrap();
    let (code, _, stderr) = decode_output(&alone);
    assert_eq!(code, 0, "{stderr}");
}
