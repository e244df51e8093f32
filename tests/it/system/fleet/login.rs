//! Logging in with key files, the SSH agent, and passphrases from a terminal; and signing with the key that has logged in.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use corediscover_catalog::schedule::signer::{Signer, parse_file};
use corediscover_host::files::write_atomic;
use corediscover_scheduler::signing::signing_keys;
use serde_json::{Value, json};

use super::machine::{Machine, TIMEOUT, User, key};
use super::terminal::at_prompt;
use super::up::Site;
use crate::support::{Running, bare_command, decode_output, eventually};

/// A running ssh-agent.
struct Agent {
    _process: Running,
    dir: tempfile::TempDir,
}

impl Agent {
    fn new() -> Self {
        Self::approving_with("exit 1")
    }

    /// An agent that runs this shell command to ask for the approval of a key that needs one.
    fn approving_with(dialog: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("askpass");
        write_atomic(&program, format!("#!/bin/sh\n{dialog}\n").as_bytes(), 0o755).unwrap();
        let mut command = bare_command("ssh-agent");
        command.env("SSH_ASKPASS", program).env("SSH_ASKPASS_REQUIRE", "force");
        command.arg("-D").arg("-a").arg(dir.path().join("socket")).stdout(Stdio::null());
        let agent = Self { _process: Running::start("ssh-agent", &mut command), dir };
        // The socket exists a moment before the agent listens on it.
        eventually(TIMEOUT, "ssh-agent listens", || UnixStream::connect(agent.socket()).ok().map(drop));
        agent
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("socket")
    }

    /// Adds a key without a passphrase.
    fn add(&self, key: &Path) {
        self.add_with("-q", key);
    }

    fn add_with(&self, flag: &str, key: &Path) {
        let output =
            bare_command("ssh-add").env("SSH_AUTH_SOCK", self.socket()).arg(flag).arg(key).output().unwrap();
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
    assert!(stderr.contains(&tried) && stderr.contains("hint: check the user (--ssh-user)"), "{stderr}");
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
fn as_many_keys_are_tried_as_by_openssh() {
    let (user, owner) = (User::without_key(), User::new());
    let others: Vec<PathBuf> =
        (0..7).map(|number| user.home.path().join(format!("other-{number}"))).collect();
    for path in &others {
        key(path, "ed25519", "");
    }
    for (settings, position, works) in [("", 6, true), ("", 7, false), ("MaxAuthTries 10", 8, true)] {
        let machine = Machine::new("host-1").authorize(&owner.key());
        machine.configure(settings);
        let machine = machine.start();
        let agent = Agent::new();
        others[..position - 1].iter().chain([&owner.key()]).for_each(|path| agent.add(path));
        let target = machine.target();
        let mut fleet = user.command(&["--accept-new", "--machines", &target, "list-machines"]);
        let (code, _, stderr) = decode_output(&fleet.env("SSH_AUTH_SOCK", agent.socket()).output().unwrap());
        assert_eq!(code == 0, works, "{settings}, key {position}: {stderr}");
        assert!(works || stderr.contains("closed the connection after 6 keys"), "{stderr}");
        let mut ssh = bare_command("ssh");
        ssh.args(["-F", "none", "-oBatchMode=yes", "-oIdentityFile=none"]);
        ssh.arg(format!("-oUserKnownHostsFile={}", user.known_hosts().display()));
        let output = ssh
            .arg(format!("ssh://{target}"))
            .arg("true")
            .env("SSH_AUTH_SOCK", agent.socket())
            .output()
            .unwrap();
        assert_eq!(output.status.success(), works, "{output:?}");
    }
}

#[test]
fn rejected_key_of_the_agent_is_not_offered_again_from_its_file() {
    let user = User::new();
    let right = user.home.path().join(".ssh/id_ecdsa");
    key(&right, "ecdsa", "");
    let machine = Machine::new("host-1").authorize(&right);
    machine.configure("MaxAuthTries 2");
    let machine = machine.start();
    let agent = Agent::new();
    agent.add(&user.key());
    let mut fleet = user.command(&["--accept-new", "--machines", &machine.target(), "list-machines"]);
    let (code, _, stderr) = decode_output(&fleet.env("SSH_AUTH_SOCK", agent.socket()).output().unwrap());
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn approval_in_the_agent_may_take_longer_than_the_timeout() {
    let (user, owner) = (User::without_key(), User::new());
    let machine = Machine::new("host-1").authorize(&owner.key()).start();
    let prompts = user.home.path().join("prompts");
    // The default timeout is 10 s.
    let agent = Agent::approving_with(&format!("echo >>{}; sleep 14", prompts.display()));
    agent.add_with("-c", &owner.key());
    let mut fleet = user.command(&["--accept-new", "--machines", &machine.target(), "list-machines"]);
    let (code, _, stderr) = decode_output(&fleet.env("SSH_AUTH_SOCK", agent.socket()).output().unwrap());
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(std::fs::read_to_string(prompts).unwrap(), "\n", "the user approves once");
}

/// A cluster of one machine, on which the test takes the place of the executor. Only the key `~/login` can log in.
struct SigningSite {
    site: Site,
    home: PathBuf,
    login: Signer,
    unrelated: Signer,
}

impl SigningSite {
    fn new() -> Self {
        let site = Site::new(1);
        let (code, _, stderr) = site.up(1, &[]);
        assert_eq!(code, 0, "{stderr}");
        // The loop ends with the machine's PID namespace.
        let heartbeats =
            "while sleep 0.5; do curl -s -T /var/lib/report 127.0.0.1:8500/v1/agent/scheduler; done";
        site.run_shell_on(0, &format!("setsid sh -c '{heartbeats}' </dev/null >/dev/null 2>&1 &"));
        let script = "mv .ssh/id_ed25519 login && mv .ssh/id_ed25519.pub login.pub && \
                      ssh-keygen -q -t ed25519 -N '' -f unrelated && printf %s \"$HOME\"";
        let home = PathBuf::from(site.run_shell(script).1);
        let public = |name: &str| std::fs::read_to_string(home.join(name)).unwrap().parse().unwrap();
        Self { login: public("login.pub"), unrelated: public("unrelated.pub"), site, home }
    }

    /// Runs `fleet` after the shell commands in `setup`, and returns its output.
    #[track_caller]
    fn fleet(&self, setup: &str, arguments: &str) -> String {
        let address = self.site.machines[0].address.ip();
        let (code, stdout, stderr) =
            self.site.run_shell(&format!("{setup}\ncorediscover fleet --machines {address} {arguments}"));
        assert_eq!(code, 0, "{setup}: {arguments}: {stdout}{stderr}");
        stdout
    }

    fn on_machine(&self, line: &str) -> String {
        self.fleet("", &format!("--identity login ssh 0-host {}", corediscover_base::shell::quote(line)))
    }

    /// Lets the heartbeats report these allowed signers, and waits until the cluster has them.
    fn allow(&self, signers: &[&Signer]) {
        let id = self.site.machines[0].read("machine-id");
        let signers: BTreeSet<String> = signers.iter().map(|signer| signer.fingerprint()).collect();
        let report = json!({"Report": {"MachineID": id.trim(), "Signers": signers}});
        self.site.machines[0].put("lib/report", &report.to_string(), 0o644);
        eventually(TIMEOUT, "the leader accepts the heartbeat", || {
            (self.request(&json!("State"))["Machines"]["0-host"]["Signers"] == json!(signers)).then_some(())
        });
    }

    fn request(&self, request: &Value) -> Value {
        let output = self.on_machine(&format!("echo '{request}' | /opt/bin/corediscover scheduler request"));
        serde_json::from_str(&output).unwrap()
    }

    /// Submits a new unit, and returns the key that has signed it.
    fn signer_of(&self, setup: &str, unit: &str) -> Vec<u8> {
        self.site.put(unit, "[Service]\nExecStart=/bin/sleep \\\n  # as systemd allows\n  1000\n");
        self.fleet(setup, &format!("submit {unit}"));
        let stored = serde_json::from_value(self.request(&json!({"Units": [unit]}))[0].take()).unwrap();
        let state = self.request(&json!("State"));
        signing_keys(&stored, state["Cluster"].as_str().unwrap()).unwrap().remove(0)
    }
}

#[test]
fn key_that_has_logged_in_is_the_first_signer_and_signs_units() {
    let cluster = SigningSite::new();
    let agent = Agent::new();
    for name in ["unrelated", "login"] {
        agent.add(&cluster.home.join(name));
    }
    let socket = agent.socket().display().to_string();
    let two_keys = format!(": >.ssh/config; export SSH_AUTH_SOCK={socket}");
    let own_agent = format!("echo IdentityAgent {socket} >.ssh/config");
    let own_file = "echo 'IdentityFile ~/login' >.ssh/config";
    cluster.allow(&[]);
    cluster.fleet(&two_keys, "up --scheduler");
    let installed = parse_file(&cluster.on_machine("cat /etc/corediscover/allowed_signers")).unwrap();
    assert_eq!(installed, std::slice::from_ref(&cluster.login));
    // systemd would create the executor's state directory, by which `fleet` recognises the scheduler.
    cluster.on_machine("mkdir -p /var/lib/corediscover-scheduler");
    cluster.allow(&[&cluster.login, &cluster.unrelated]);
    for (number, setup) in [&two_keys, &own_agent, own_file].into_iter().enumerate() {
        assert_eq!(cluster.signer_of(setup, &format!("{number}.service")), cluster.login.key(), "{setup}");
    }
    // Release 0.4 chose the first key of the agent, or a default file.
    cluster.allow(&[&cluster.unrelated]);
    let default_file = format!("cp unrelated .ssh/id_ed25519; {own_file}");
    for (number, setup) in [&two_keys, &own_agent, &default_file].into_iter().enumerate() {
        assert_eq!(
            cluster.signer_of(setup, &format!("old-{number}.service")),
            cluster.unrelated.key(),
            "{setup}"
        );
    }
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
