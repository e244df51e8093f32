//! Encrypted connections between agents: certificates of an authority that `tls` makes, foreign and expired ones, and the
//! cluster's key.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use corediscover::host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::{bare_command, built, corediscover, eventually, said};

/// What an agent of release 0.1 sends first.
const OLD_HELLO: &[u8] = include_bytes!("../fixtures/protocol-1/rpc/hello.of-nobody");

/// A folder with an authority and what it has signed.
struct Authority(tempfile::TempDir);

impl Authority {
    fn new() -> Self {
        let authority = Self(tempfile::tempdir().unwrap());
        let saved = authority.make(&["ca", "create"]);
        assert_eq!(
            saved,
            ["consul-agent-ca.pem", "consul-agent-ca-key.pem"].map(|name| authority.path(name))
        );
        authority
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a command of `tls`; returns the files that it has saved.
    fn make(&self, words: &[&str]) -> Vec<PathBuf> {
        self.saved_by(corediscover().arg("tls").args(words))
    }

    fn saved_by(&self, command: &mut Command) -> Vec<PathBuf> {
        let (code, printed, errors) = said(&command.current_dir(self.0.path()).output().unwrap());
        assert_eq!(code, 0, "{errors}");
        printed.lines().map(|line| self.path(line.strip_prefix("==> Saved ").unwrap())).collect()
    }

    /// A certificate for this kind of agent; certificate and private key.
    fn sign(&self, kind: &str) -> Vec<PathBuf> {
        self.make(&["cert", "create", kind])
    }

    /// A configuration by which agents talk only to those that have a certificate too.
    fn configuration(&self, files: &[PathBuf]) -> String {
        let text = json!({
            "tls": {
                "defaults": {
                    "ca_file": self.path("consul-agent-ca.pem"), "cert_file": files[0], "key_file": files[1],
                    "verify_incoming": true, "verify_outgoing": true,
                },
                "internal_rpc": { "verify_server_hostname": true },
            },
        });
        configuration(&files[0].with_extension("json"), &text)
    }
}

fn configuration(path: &Path, text: &Value) -> String {
    write_atomic(path, text.to_string().as_bytes(), MODE_PRIVATE).unwrap();
    path.display().to_string()
}

fn until_told(machine: &Machine, words: &str) {
    eventually(PATIENCE, &format!("{} logs `{words}`", machine.name), || {
        machine.log().contains(words).then_some(())
    });
}

#[test]
fn agents_with_certificates_serve_those_of_the_same_authority_alone() {
    let ours = Authority::new();
    let mut machines: Vec<Machine> = Vec::new();
    for name in ["s1", "s2", "s3"] {
        let file = ours.configuration(&ours.sign("-server"));
        let mut machine = Machine::agent(name, &["-server", "-bootstrap-expect", "3", "-config-file", &file]);
        if let Some(first) = machines.first() {
            machine.append_flags(&["-join", &first.address.to_string()]);
        }
        machines.push(machine.started());
    }
    let join = machines[0].address.to_string();
    let file = ours.configuration(&ours.sign("-client"));
    machines.push(Machine::agent("client", &["-join", &join, "-config-file", &file]).started());
    formed(&machines.iter().collect::<Vec<_>>(), 4);
    assert!(machines[3].put("/v1/kv/a", "1"));
    assert_eq!(machines[0].read("/v1/kv/a?raw"), (200, b"1".to_vec()));

    let other = Authority::new();
    let file = other.configuration(&other.sign("-client"));
    let foreign = Machine::agent("foreign", &["-join", &join, "-config-file", &file]).started();
    let bare = Machine::agent("bare", &["-join", &join]).started();
    until_told(&foreign, "a certificate is not accepted");
    until_told(&bare, "certificate needed");
    assert_eq!((foreign.leader(), bare.leader()), (None, None));
}

#[test]
fn a_certificate_for_https_that_is_not_valid_now_is_told_at_the_start_and_at_a_reload() {
    const WARNING: &str = "clients refuse the certificate for HTTPS: it ";
    let ours = Authority::new();
    let used = [ours.path("https.pem"), ours.path("https-key.pem")];
    let install = |days_from_now: &str| {
        let mut then = bare_command("faketime");
        then.args(["-f", days_from_now])
            .arg(built())
            .args(["tls", "cert", "create", "-server", "-days", "1"]);
        for (from, to) in ours.saved_by(&mut then).iter().zip(&used) {
            write_atomic(to, &std::fs::read(from).unwrap(), MODE_PRIVATE).unwrap();
        }
    };
    install("-3d");
    let (file, text) = (ours.path("https.json"), json!({ "cert_file": used[0], "key_file": used[1] }));
    write_atomic(&file, text.to_string().as_bytes(), MODE_PRIVATE).unwrap();
    let flags = ["-server", "-bootstrap", "-https-port", "8501", "-config-file", file.to_str().unwrap()];
    let server = Machine::agent("server", &flags).started();
    formed(&[&server], 1);
    until_told(&server, &format!("{WARNING}expired at 2"));

    for days_from_now in ["+0d", "+3d"] {
        install(days_from_now);
        assert_eq!(server.command(&["reload"]).0, 0);
    }
    until_told(&server, &format!("{WARNING}is not valid before 2"));
    assert_eq!(server.log().matches(WARNING).count(), 2, "none for the valid one: {}", server.log());
}

#[test]
fn an_expired_certificate_is_told_and_a_reload_takes_the_next_one() {
    let ours = Authority::new();
    let file = ours.configuration(&ours.sign("-server"));
    let server = Machine::agent("server", &["-server", "-bootstrap", "-config-file", &file]).started();
    formed(&[&server], 1);
    let mut past = bare_command("faketime");
    past.args(["-f", "-3d"]).arg(built()).args(["tls", "cert", "create", "-client", "-days", "1"]);
    let expired = ours.saved_by(&mut past);
    let used = [ours.path("agent.pem"), ours.path("agent-key.pem")];
    let install = |files: &[PathBuf]| {
        for (from, to) in files.iter().zip(&used) {
            write_atomic(to, &std::fs::read(from).unwrap(), MODE_PRIVATE).unwrap();
        }
    };
    install(&expired);
    let (join, file) = (server.address.to_string(), ours.configuration(&used));
    let client = Machine::agent("client", &["-join", &join, "-config-file", &file]).started();
    until_told(&client, "other agents do not accept this machine's certificate");
    until_told(&server, "a certificate is not accepted");
    assert_eq!(client.leader(), None);

    install(&ours.sign("-client"));
    let (code, _, errors) = client.command(&["reload"]);
    assert_eq!(code, 0, "{errors}");
    formed(&[&server, &client], 2);
}

#[test]
fn without_the_clusters_key_a_machine_hears_that_it_needs_one() {
    let folder = tempfile::tempdir().unwrap();
    let (code, key, errors) = said(&corediscover().arg("keygen").output().unwrap());
    assert_eq!(code, 0, "{errors}");
    let file = configuration(&folder.path().join("key.json"), &json!({ "encrypt": key.trim() }));
    let server = Machine::agent("server", &["-server", "-bootstrap", "-config-file", &file]).started();
    let join = server.address.to_string();
    let client = Machine::agent("client", &["-join", &join, "-config-file", &file]).started();
    formed(&[&server, &client], 2);
    assert!(client.put("/v1/kv/a", "1"));

    let mut stream = TcpStream::connect(server.socket(8300)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let length = u32::try_from(OLD_HELLO.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length, OLD_HELLO].concat()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8_lossy(&answer).into_owned();
    assert!(answer.contains("key needed") && !answer.contains("server"), "{answer:?}");
}

#[test]
fn private_keys_are_for_their_owner_and_an_authority_is_never_replaced() {
    let ours = Authority::new();
    let again = corediscover().args(["tls", "ca", "create"]).current_dir(ours.0.path()).output().unwrap();
    assert_eq!(said(&again), (1, String::new(), "consul-agent-ca.pem already exists.\n".to_owned()));
    let files = ours.make(&["cert", "create", "-server", "-dc", "ams", "-node", "s1"]);
    assert_eq!(files, ["ams-server-consul-0.pem", "ams-server-consul-0-key.pem"].map(|name| ours.path(name)));
    assert_eq!(
        ours.sign("-cli"),
        ["dc1-cli-consul-0.pem", "dc1-cli-consul-0-key.pem"].map(|name| ours.path(name))
    );
    assert_eq!(ours.sign("-cli")[0], ours.path("dc1-cli-consul-1.pem"));
    for entry in std::fs::read_dir(ours.0.path()).unwrap() {
        let entry = entry.unwrap();
        let is_key = entry.file_name().to_string_lossy().ends_with("-key.pem");
        let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, if is_key { 0o600 } else { 0o644 }, "{}", entry.path().display());
    }
    let none = corediscover().args(["tls", "cert", "create"]).current_dir(ours.0.path()).output().unwrap();
    let (code, _, errors) = said(&none);
    assert_eq!((code, errors.as_str()), (2, "Please provide either -server, -client, or -cli\n"));
}
