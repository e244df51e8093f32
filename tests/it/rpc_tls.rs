//! Tests encrypted connections between agents: certificates from a CA created by `corediscover tls`,
//! untrusted and expired certificates, and the cluster's encryption key.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{bare_command, built, corediscover, decode_output, eventually};

/// The first message that an agent of release 0.1 sends.
const OLD_HELLO: &[u8] = include_bytes!("../fixtures/protocol-1/rpc/hello.of-nobody");

/// A directory with a CA and the certificates that it has signed.
pub(crate) struct Authority(tempfile::TempDir);

impl Authority {
    pub(crate) fn new() -> Self {
        let authority = Self(tempfile::tempdir().unwrap());
        let saved = authority.make(&["ca", "create"]);
        assert_eq!(
            saved,
            ["consul-agent-ca.pem", "consul-agent-ca-key.pem"].map(|name| authority.path(name))
        );
        authority
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a `tls` subcommand and returns the files that it saved.
    fn make(&self, words: &[&str]) -> Vec<PathBuf> {
        self.saved_by(corediscover().arg("tls").args(words))
    }

    pub(crate) fn saved_by(&self, command: &mut Command) -> Vec<PathBuf> {
        let (code, printed, errors) = decode_output(&command.current_dir(self.0.path()).output().unwrap());
        assert_eq!(code, 0, "{errors}");
        printed.lines().map(|line| self.path(line.strip_prefix("==> Saved ").unwrap())).collect()
    }

    /// Issues a certificate for this kind of agent. Returns the paths of the certificate and the private key.
    pub(crate) fn sign(&self, kind: &str) -> Vec<PathBuf> {
        self.make(&["cert", "create", kind])
    }

    /// Writes a configuration file that requires mutual TLS between agents, and returns its path.
    pub(crate) fn configuration(&self, files: &[PathBuf]) -> String {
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

pub(crate) fn wait_for_log(machine: &Machine, words: &str) {
    eventually(TIMEOUT, &format!("{} logs `{words}`", machine.name), || {
        machine.log().contains(words).then_some(())
    });
}

#[test]
fn agents_accept_only_certificates_from_their_own_ca() {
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
    wait_for_log(&foreign, "certificate rejected");
    wait_for_log(&bare, "certificate needed");
    assert_eq!((foreign.leader(), bare.leader()), (None, None));
}

#[test]
fn warns_about_expired_or_future_https_certificate_on_start_and_reload() {
    const WARNING: &str = "clients will reject the HTTPS certificate: it ";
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
    wait_for_log(&server, &format!("{WARNING}expired at 2"));

    for days_from_now in ["+0d", "+3d"] {
        install(days_from_now);
        assert_eq!(server.command(&["reload"]).0, 0);
    }
    wait_for_log(&server, &format!("{WARNING}is not valid before 2"));
    assert_eq!(
        server.log().matches(WARNING).count(),
        2,
        "a valid certificate must cause no warning: {}",
        server.log()
    );
}

#[test]
fn logs_expired_certificate_and_loads_its_replacement_on_reload() {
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
    wait_for_log(&client, "other agents do not accept this machine's certificate");
    wait_for_log(&server, "certificate rejected");
    assert_eq!(client.leader(), None);

    install(&ours.sign("-client"));
    let (code, _, errors) = client.command(&["reload"]);
    assert_eq!(code, 0, "{errors}");
    formed(&[&server, &client], 2);
}

#[test]
fn peer_without_the_encryption_key_gets_a_key_needed_error() {
    let dir = tempfile::tempdir().unwrap();
    let (code, key, errors) = decode_output(&corediscover().arg("keygen").output().unwrap());
    assert_eq!(code, 0, "{errors}");
    let file = configuration(&dir.path().join("key.json"), &json!({ "encrypt": key.trim() }));
    let server = Machine::agent("server", &["-server", "-bootstrap", "-config-file", &file]).started();
    let join = server.address.to_string();
    let client = Machine::agent("client", &["-join", &join, "-config-file", &file]).started();
    formed(&[&server, &client], 2);
    assert!(client.put("/v1/kv/a", "1"));

    let mut stream = TcpStream::connect(server.socket(8300)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let length = u32::try_from(OLD_HELLO.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length, OLD_HELLO].concat()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let response = String::from_utf8_lossy(&response).into_owned();
    assert!(response.contains("key needed") && !response.contains("server"), "{response:?}");
}

#[test]
fn private_keys_have_mode_600_and_ca_is_never_overwritten() {
    let ours = Authority::new();
    let again = corediscover().args(["tls", "ca", "create"]).current_dir(ours.0.path()).output().unwrap();
    assert_eq!(decode_output(&again), (1, String::new(), "consul-agent-ca.pem already exists.\n".to_owned()));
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
    let (code, _, errors) = decode_output(&none);
    assert_eq!((code, errors.as_str()), (2, "Please provide either -server, -client, or -cli\n"));
}
