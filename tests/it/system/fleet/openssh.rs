//! Compatibility with existing OpenSSH setups: certificates, `~/.ssh/config`, and servers with unusual
//! settings.

use std::fs;
use std::path::{Path, PathBuf};

use super::machine::{Machine, User, key};
use crate::support::bare_command;

/// Signs a public key and returns the certificate's path. `words` are extra arguments for ssh-keygen(1).
fn sign(authority: &Path, public: &Path, words: &[&str]) -> PathBuf {
    let mut command = bare_command("ssh-keygen");
    command.args(["-q", "-I", "a test", "-s"]).arg(authority).args(words).arg(public);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(public.display().to_string().replace(".pub", "-cert.pub"))
}

fn put(path: &Path, text: &str) {
    corediscover_host::files::write_atomic(path, text.as_bytes(), 0o600).unwrap();
}

/// Creates a user and a certificate authority. Returns the user and the path of the authority's key.
fn with_authority() -> (User, PathBuf) {
    let user = User::new();
    let authority = user.home.path().join("authority");
    key(&authority, "ed25519", "");
    (user, authority)
}

/// Starts a machine whose host key the authority has signed. `words` are as for [`sign`].
fn certified_machine(user: &User, authority: &Path, words: &[&str]) -> Machine {
    let machine = Machine::new("host-1").authorize(&user.key());
    let certificate = sign(authority, &machine.path("host_ed25519.pub"), words);
    machine.configure(&format!("HostCertificate {}", certificate.display()));
    machine.start()
}

#[test]
fn host_certificate_is_used_only_if_its_authority_is_trusted() {
    let (user, authority) = with_authority();
    let machine = Machine::new("host-1").authorize(&user.key());
    let ip = machine.address.ip().to_string();
    let certificate = sign(&authority, &machine.path("host_ed25519.pub"), &["-h", "-n", &ip]);
    machine.configure(&format!("HostCertificate {}", certificate.display()));
    let machine = machine.start();
    let target = machine.target();
    let ask = || user.fleet(&["--machines", &target, "list-machines"]);
    let public = fs::read_to_string(authority.with_extension("pub")).unwrap();
    // The authority is trusted for this host, whose own key is not in known_hosts.
    put(&user.known_hosts(), &format!("@cert-authority 127.* {public}"));
    let (code, _, stderr) = ask();
    assert_eq!(code, 0, "{stderr}");
    // An authority that is trusted only for other hosts does not apply.
    put(&user.known_hosts(), &format!("@cert-authority 10.* {public}"));
    let (code, _, stderr) = ask();
    assert!(code == 1 && stderr.contains("is not known: ssh-ed25519 SHA256:"), "{stderr}");
    // Without an authority, the plain host key is compared as if there were no certificate.
    put(&user.known_hosts(), "");
    user.run_ok(&[&machine], &["list-machines"]);
    let known = fs::read_to_string(user.known_hosts()).unwrap();
    assert!(known.contains("]:2222 ssh-ed25519 AAAA"), "{known}");
    let (code, _, stderr) = ask();
    assert_eq!(code, 0, "{stderr}");
}

/// The expected results were observed with the client of OpenSSH 10.6p1.
#[test]
fn host_certificate_needs_a_principal_that_matches_the_host() {
    let (user, authority) = with_authority();
    let public = fs::read_to_string(authority.with_extension("pub")).unwrap();
    put(&user.known_hosts(), &format!("@cert-authority * {public}"));
    put(&user.home.path().join(".ssh/config"), "HostKeyAlias web.example.com\n");
    for (principals, refusal) in [
        (None, Some("it has no principals")),
        (Some("*.example.com"), None),
        (Some("db,we?.*"), None),
        (Some("*,!web.example.com"), None),
        (Some("*.org"), Some("it is for *.org")),
        (Some("!db"), Some("it is for !db")),
        (Some("[w]eb.example.com"), Some("it is for [w]eb.example.com")),
    ] {
        let mut words = vec!["-h"];
        words.extend(principals.into_iter().flat_map(|principals| ["-n", principals]));
        let machine = certified_machine(&user, &authority, &words);
        let (code, _, stderr) = user.fleet(&["--machines", &machine.target(), "list-machines"]);
        assert_eq!(code, i32::from(refusal.is_some()), "{principals:?}: {stderr}");
        if let Some(reason) = refusal {
            assert!(stderr.contains(&format!("its certificate is not accepted: {reason}")), "{stderr}");
        }
    }
}

#[test]
fn host_certificate_of_a_p521_authority_is_accepted() {
    let user = User::new();
    let authority = user.home.path().join("authority");
    let mut generate = bare_command("ssh-keygen");
    generate.args(["-q", "-t", "ecdsa", "-b", "521", "-N", "", "-f"]).arg(&authority);
    assert!(generate.status().unwrap().success());
    let public = fs::read_to_string(authority.with_extension("pub")).unwrap();
    put(&user.known_hosts(), &format!("@cert-authority * {public}"));
    let machine = certified_machine(&user, &authority, &["-h", "-n", "127.*"]);
    let (code, _, stderr) = user.fleet(&["--machines", &machine.target(), "list-machines"]);
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn user_certificate_next_to_the_key_is_used() {
    let (user, authority) = with_authority();
    let machine = Machine::new("host-1");
    machine.configure(&format!("TrustedUserCAKeys {}", machine.path("authority.pub").display()));
    let public = fs::read_to_string(authority.with_extension("pub")).unwrap();
    machine.put("authority.pub", &public, 0o644);
    let machine = machine.start();
    let own = user.key().with_extension("pub");
    sign(&authority, &own, &["-n", "root"]);
    user.run_ok(&[&machine], &["list-machines"]);
    for (words, expected) in [
        (&["-n", "root", "-V", "20200101:20210101"][..], "(it has expired)"),
        (&["-n", "core"], "(it is for core)"),
    ] {
        let certificate = sign(&authority, &own, words);
        let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
        let expected = format!("{} {expected}, {}\n", certificate.display(), user.key().display());
        assert!(code == 1 && stderr.contains(&expected), "{stderr}");
    }
}

#[test]
fn ssh_config_hosts_are_reached_directly_and_through_proxies() {
    let user = User::without_key();
    let own = user.home.path().join("a key");
    key(&own, "ed25519", "");
    let [gate, inner] = ["gate", "inner"].map(|name| Machine::new(name).authorize(&own).start());
    let dir = user.home.path().join(".ssh");
    fs::create_dir(dir.join("config.d")).unwrap();
    put(
        &dir.join("config"),
        "Include config.d/*\nHost *\n  User root\n  Port 2222\n  IdentityFile \"~/a key\"\n",
    );
    let ssh = format!(
        "ssh -i '{}' -p 2222 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -W %h:%p root@{}",
        own.display(),
        gate.address.ip()
    );
    put(
        &dir.join("config.d/farm"),
        &format!(
            "Host gate\n  HostName {}\nHost inner direct piped\n  HostName {}\nHost inner\n  ProxyJump gate\n\
             Host piped\n  ProxyCommand {ssh}\nHost circle\n  ProxyJump circle\n",
            gate.address.ip(),
            inner.address.ip()
        ),
    );
    let run =
        |machine: &str| user.fleet(&["--accept-new", "--machines", machine, "ssh", machine, "hostname"]);
    for (machine, hostname) in
        [("gate", "gate\n"), ("direct", "inner\n"), ("inner", "inner\n"), ("piped", "inner\n")]
    {
        let (code, stdout, stderr) = run(machine);
        assert_eq!((code, stdout.as_str()), (0, hostname), "{machine}: {stderr}");
    }
    // One login for the gate's own command, and two for the connections that it forwarded.
    assert_eq!(gate.sshd_log().matches("Accepted publickey").count(), 3);
    let (code, _, stderr) = run("circle");
    assert!(code == 255 && stderr.contains("makes this host its own jump host"), "{stderr}");
    let big = "head -c 20000000 /dev/zero | tr '\\0' x";
    let (code, stdout, stderr) = user.fleet(&["--machines", "inner", "ssh", "inner", big]);
    assert_eq!((code, stdout.len()), (0, 20_000_000), "{stderr}");
    // The jump host's thread still uses OpenSSL while the process exits. This is a race, so repeat the command.
    for _ in 0..10 {
        let (code, _, stderr) = run("inner");
        assert_eq!(code, 0, "{stderr}");
    }
}

#[test]
fn match_blocks_select_the_port_and_the_user() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let address = machine.address.ip().to_string();
    let alias = address.strip_prefix("127.").unwrap();
    let config = format!(
        "Host {alias}\n  HostName 127.%h\nMatch host {address}\n  Port 2222\n\
         Match exec \"test %h:%p = {address}:2222\"\n  User root\nHost *\n  User nobody\n"
    );
    put(&user.home.path().join(".ssh/config"), &config);
    let (code, stdout, stderr) = user.fleet(&["--accept-new", "--machines", alias, "ssh", alias, "whoami"]);
    assert_eq!((code, stdout.as_str()), (0, "root\n"), "{stderr}");
}

#[test]
fn known_hosts_entry_without_a_port_matches() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let public = fs::read_to_string(machine.path("host_ed25519.pub")).unwrap();
    put(&user.known_hosts(), &format!("{} {public}", machine.address.ip()));
    let (code, _, stderr) = user.fleet(&["--machines", &machine.target(), "list-machines"]);
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn single_argument_is_run_by_the_remote_shell() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let name = machine.address.to_string();
    let line = "echo \"$(hostname) b c\" | wc -w";
    assert_eq!(user.run_ok(&[&machine], &["ssh", &name, line]).trim(), "3");
}

#[test]
fn works_when_sshd_allows_only_one_session() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key());
    machine.configure("MaxSessions 1");
    let machine = machine.start();
    for number in 0..5 {
        let file = user.home.path().join(format!("{number}.service"));
        put(&file, "[Service]\nExecStart=/bin/sleep 1000\n");
        user.run_ok(&[&machine], &["start", &file.display().to_string()]);
    }
}

#[test]
fn idle_connection_outlives_the_client_alive_interval() {
    let user = User::new();
    let [strict, slow] = ["host-1", "host-2"].map(|name| Machine::new(name).authorize(&user.key()));
    // This machine closes a connection after 30 seconds of silence at the latest, while the command waits for the other one.
    strict.configure("ClientAliveInterval 5\nClientAliveCountMax 2");
    slow.configure(r#"ForceCommand mkdir /run/slept 2>/dev/null && sleep 35; eval "$SSH_ORIGINAL_COMMAND""#);
    let [strict, slow] = [strict, slow].map(Machine::start);
    let file = user.home.path().join("all.service");
    put(&file, "[Service]\nExecStart=/bin/sleep 1000\n[X-Fleet]\nGlobal=true\n");
    user.run_ok(&[&strict, &slow], &["--timeout", "1m", "start", &file.display().to_string()]);
    assert_eq!(strict.read("lib/state/all.service").trim(), "active");
}

#[test]
fn busy_machine_has_the_whole_timeout_to_open_a_session() {
    let user = User::new();
    let [busy, slow] = ["host-1", "host-2"].map(|name| Machine::new(name).authorize(&user.key()));
    // This machine's sshd stops for a while, and the command waits for the other machine until that has begun.
    busy.configure(
        r#"ForceCommand (mkdir /run/paused && sleep 2 && kill -STOP $PPID && sleep 9 && kill -CONT $PPID) >/dev/null 2>&1 & eval "$SSH_ORIGINAL_COMMAND""#,
    );
    slow.configure(r#"ForceCommand mkdir /run/slept 2>/dev/null && sleep 4; eval "$SSH_ORIGINAL_COMMAND""#);
    let [busy, slow] = [busy, slow].map(Machine::start);
    let file = user.home.path().join("all.service");
    put(&file, "[Service]\nExecStart=/bin/sleep 1000\n[X-Fleet]\nGlobal=true\n");
    user.run_ok(&[&busy, &slow], &["--timeout", "1m", "start", &file.display().to_string()]);
    assert_eq!(busy.read("lib/state/all.service").trim(), "active");
}

#[test]
fn errors_explain_sshd_settings_that_prevent_access() {
    let user = User::new();
    for (settings, expected) in [
        (
            "KexAlgorithms sntrup761x25519-sha512@openssh.com",
            "the machine offers only key exchanges that `fleet` does not support: \
             sntrup761x25519-sha512@openssh.com;",
        ),
        (
            "MACs umac-128-etm@openssh.com",
            "the machine offers only MACs that `fleet` does not support: umac-128-etm@openssh.com;",
        ),
        (
            "PasswordAuthentication yes\nAuthenticationMethods publickey,password",
            "for root, but requires a second factor (password)",
        ),
        ("MaxSessions 0", "the machine refuses to open a session"),
    ] {
        let machine = Machine::new("host-1").authorize(&user.key());
        machine.configure(settings);
        let machine = machine.start();
        let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
        assert!(code == 1 && stderr.contains(expected), "{settings}: {stderr}");
    }
}

#[test]
fn works_when_the_login_shell_is_tcsh_or_fish() {
    for shell in ["/usr/bin/tcsh", "/usr/bin/fish"] {
        let user = User::new();
        let machine = Machine::new("host-1").with_user(&user.key());
        let users = machine.read("passwd").replace(":/:/bin/sh\n", &format!(":/:{shell}\n"));
        machine.put("passwd", &users, 0o644);
        let machine = machine.start();
        let core = machine.target().replace("root@", "core@");
        let fleet = |words: &[&str]| user.fleet(&[&["--accept-new", "--machines", &core], words].concat());
        let (code, _, stderr) = fleet(&["list-units"]);
        assert_eq!(code, 0, "{shell}: {stderr}");
        // Inside quotes, tcsh rejects line breaks and expands `!`, and fish removes backslashes.
        let (code, stdout, stderr) =
            fleet(&["ssh", "host-1", "printf", "%s|", "a\nb", "it's!", r"\\", "$HOME"]);
        assert_eq!((code, stdout.as_str()), (0, "a\nb|it's!|\\\\|$HOME|"), "{shell}: {stderr}");
        let (code, _, stderr) = fleet(&["ssh", "host-1", "exit 7"]);
        assert_eq!(code, 7, "{shell}: {stderr}");
    }
}
