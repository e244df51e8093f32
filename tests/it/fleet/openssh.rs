//! What people have set up for `ssh`: certificates, `~/.ssh/config`, and servers with unusual settings.

use std::fs;
use std::path::{Path, PathBuf};

use super::machine::{Machine, User, key};
use crate::support::bare_command;

/// Signs a public key; `words` are more arguments of ssh-keygen(1). Returns the certificate's path.
fn sign(authority: &Path, public: &Path, words: &[&str]) -> PathBuf {
    let mut command = bare_command("ssh-keygen");
    command.args(["-q", "-I", "a test", "-s"]).arg(authority).args(words).arg(public);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(public.display().to_string().replace(".pub", "-cert.pub"))
}

fn put(path: &Path, text: &str) {
    corediscover::host::files::write_atomic(path, text.as_bytes(), 0o600).unwrap();
}

/// A user with an authority, whose key is at the returned path.
fn with_authority() -> (User, PathBuf) {
    let user = User::new();
    let authority = user.home.path().join("authority");
    key(&authority, "ed25519", "");
    (user, authority)
}

#[test]
fn a_host_certificate_is_checked_against_its_authority_or_not_asked_for() {
    let (user, authority) = with_authority();
    let machine = Machine::new("host-1").let_in(&user.key());
    let ip = machine.address.ip().to_string();
    let certificate = sign(&authority, &machine.path("host_ed25519.pub"), &["-h", "-n", &ip]);
    machine.configure(&format!("HostCertificate {}", certificate.display()));
    let machine = machine.start();
    let spoken = machine.spoken();
    let ask = || user.fleet(&["--machines", &spoken, "list-machines"]);
    let public = fs::read_to_string(authority.with_extension("pub")).unwrap();
    // The authority vouches for the host, whose own key nobody knows.
    put(&user.known_hosts(), &format!("@cert-authority 127.* {public}"));
    let (code, _, stderr) = ask();
    assert_eq!(code, 0, "{stderr}");
    // For other hosts it does not count.
    put(&user.known_hosts(), &format!("@cert-authority 10.* {public}"));
    let (code, _, stderr) = ask();
    assert!(code == 1 && stderr.contains("is not known: ssh-ed25519 SHA256:"), "{stderr}");
    // Without an authority the plain key is compared, as before there was a certificate.
    put(&user.known_hosts(), "");
    user.fine(&[&machine], &["list-machines"]);
    let known = fs::read_to_string(user.known_hosts()).unwrap();
    assert!(known.contains("]:2222 ssh-ed25519 AAAA"), "{known}");
    let (code, _, stderr) = ask();
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn a_users_certificate_beside_the_key_is_used() {
    let (user, authority) = with_authority();
    let machine = Machine::new("host-1");
    machine.configure(&format!("TrustedUserCAKeys {}", machine.path("authority.pub").display()));
    let public = fs::read_to_string(authority.with_extension("pub")).unwrap();
    machine.put("authority.pub", &public, 0o644);
    let machine = machine.start();
    let own = user.key().with_extension("pub");
    sign(&authority, &own, &["-n", "root"]);
    user.fine(&[&machine], &["list-machines"]);
    for (words, said) in [
        (&["-n", "root", "-V", "20200101:20210101"][..], "(it has expired)"),
        (&["-n", "core"], "(it is for core)"),
    ] {
        let certificate = sign(&authority, &own, words);
        let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
        let said = format!("{} {said}, {}\n", certificate.display(), user.key().display());
        assert!(code == 1 && stderr.contains(&said), "{stderr}");
    }
}

#[test]
fn hosts_of_the_ssh_configuration_are_reached_also_through_others() {
    let user = User::without_key();
    let own = user.home.path().join("a key");
    key(&own, "ed25519", "");
    let [gate, inner] = ["gate", "inner"].map(|name| Machine::new(name).let_in(&own).start());
    let folder = user.home.path().join(".ssh");
    fs::create_dir(folder.join("config.d")).unwrap();
    put(
        &folder.join("config"),
        "Include config.d/*\nHost *\n  User root\n  Port 2222\n  IdentityFile \"~/a key\"\n",
    );
    let ssh = format!(
        "ssh -i '{}' -p 2222 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -W %h:%p root@{}",
        own.display(),
        gate.address.ip()
    );
    put(
        &folder.join("config.d/farm"),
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
    // Its own command, and the two that went through it.
    assert_eq!(gate.sshd_log().matches("Accepted publickey").count(), 3);
    let (code, _, stderr) = run("circle");
    assert!(code == 255 && stderr.contains("reaches it through itself"), "{stderr}");
    let big = "head -c 20000000 /dev/zero | tr '\\0' x";
    let (code, stdout, stderr) = user.fleet(&["--machines", "inner", "ssh", "inner", big]);
    assert_eq!((code, stdout.len()), (0, 20_000_000), "{stderr}");
    // The jump host's thread still uses OpenSSL while the program exits. That is a race, so one run proves little.
    for _ in 0..10 {
        let (code, _, stderr) = run("inner");
        assert_eq!(code, 0, "{stderr}");
    }
}

#[test]
fn a_host_that_is_known_without_its_port_is_known() {
    let user = User::new();
    let machine = Machine::new("host-1").let_in(&user.key()).start();
    let public = fs::read_to_string(machine.path("host_ed25519.pub")).unwrap();
    put(&user.known_hosts(), &format!("{} {public}", machine.address.ip()));
    let (code, _, stderr) = user.fleet(&["--machines", &machine.spoken(), "list-machines"]);
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn one_word_is_a_command_line_for_the_remote_shell() {
    let user = User::new();
    let machine = Machine::new("host-1").let_in(&user.key()).start();
    let name = machine.address.to_string();
    let line = "echo \"$(hostname) b c\" | wc -w";
    assert_eq!(user.fine(&[&machine], &["ssh", &name, line]).trim(), "3");
}

#[test]
fn a_machine_that_allows_one_session_at_a_time_is_served() {
    let user = User::new();
    let machine = Machine::new("host-1").let_in(&user.key());
    machine.configure("MaxSessions 1");
    let machine = machine.start();
    for number in 0..5 {
        let file = user.home.path().join(format!("{number}.service"));
        put(&file, "[Service]\nExecStart=/bin/sleep 1000\n");
        user.fine(&[&machine], &["start", &file.display().to_string()]);
    }
}

#[test]
fn settings_of_sshd_that_keep_us_out_are_named() {
    let user = User::new();
    for (settings, said) in [
        (
            "KexAlgorithms sntrup761x25519-sha512@openssh.com",
            "the machine has only key exchanges that `fleet` lacks: sntrup761x25519-sha512@openssh.com;",
        ),
        (
            "PasswordAuthentication yes\nAuthenticationMethods publickey,password",
            "for root, and then wants a second factor (password)",
        ),
        ("MaxSessions 0", "the machine refuses to run anything"),
    ] {
        let machine = Machine::new("host-1").let_in(&user.key());
        machine.configure(settings);
        let machine = machine.start();
        let (code, _, stderr) = user.on(&[&machine], &["list-machines"]);
        assert!(code == 1 && stderr.contains(said), "{settings}: {stderr}");
    }
}

#[test]
fn a_user_whose_shell_is_tcsh_is_served() {
    let user = User::new();
    let machine = Machine::new("host-1").with_user(&user.key());
    let users = machine.read("passwd").replace(":/:/bin/sh\n", ":/:/usr/local/bin/tcsh\n");
    machine.put("passwd", &users, 0o644);
    // What matters of tcsh: in quotes, it allows no line breaks and replaces `!`.
    let shell = "#!/bin/sh\ncase $2 in\n*'\n'*) echo \"Unmatched '''.\" >&2; exit 1 ;;\n\
                 *!*) echo 'Event not found.' >&2; exit 1 ;;\nesac\nexec /bin/sh \"$@\"\n";
    machine.put("bin/tcsh", shell, 0o755);
    let machine = machine.start();
    let core = machine.spoken().replace("root@", "core@");
    let (code, _, stderr) = user.fleet(&["--accept-new", "--machines", &core, "list-units"]);
    assert_eq!(code, 0, "{stderr}");
}
