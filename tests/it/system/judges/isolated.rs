//! A cluster with default-deny ACLs in a network namespace without outside routes, for Nomad and Vault.

use std::fs::File;
use std::net::Ipv4Addr;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::machine::{Machine, TIMEOUT, exchange};
use crate::support::netns::{Inside, Network};
use crate::support::{Running, bare_command, eventually, loopback};

pub(super) const MANAGEMENT: &str = "aaaaaaaa-1111-4111-8111-111111111111";
/// Lines of a program's log that are shown when its test fails.
const LOG_LINES_SHOWN: usize = 80;

/// A server, and a client on 127.0.0.1. The test's thread and its child processes are in their namespace.
pub(super) struct Cluster {
    pub(super) server: Machine,
    pub(super) client: Machine,
    _inside: Inside,
    _network: Network,
}

impl Cluster {
    pub(super) fn start() -> Self {
        let network = Network::new(0, 0);
        let inside = network.enter();
        let start = |name, address, tokens: Value, flags: &[&str]| {
            let mut machine = Machine::agent_at(name, address, Vec::new(), flags);
            let path = machine.home().join("acl.json");
            let acl = json!({ "acl": { "enabled": true, "default_policy": "deny", "tokens": tokens } });
            serde_json::to_writer(File::create(&path).unwrap(), &acl).unwrap();
            machine.append_flags(&["-config-file", path.to_str().unwrap()]);
            machine.started()
        };
        let tokens = json!({ "initial_management": MANAGEMENT, "dns": MANAGEMENT });
        let server = start("m1", loopback(), tokens, &["-server", "-bootstrap"]);
        let client =
            start("m2", Ipv4Addr::LOCALHOST, json!({}), &["-retry-join", &server.address.to_string()]);
        eventually(TIMEOUT, "both nodes are healthy", || {
            let checks = client.get(&format!("/v1/health/state/passing?token={MANAGEMENT}"))?;
            (checks.as_array()?.len() == 2).then_some(())
        });
        Self { server, client, _inside: inside, _network: network }
    }

    /// Sends a request with the management token, and returns the JSON response.
    #[track_caller]
    pub(super) fn manage(&self, method: &str, path: &str, body: &str) -> Value {
        let token = format!("X-Consul-Token: {MANAGEMENT}\r\n");
        let (status, _, body) =
            exchange(self.server.socket(8500), method, path, &token, body.as_bytes(), TIMEOUT).unwrap();
        assert_eq!(status, 200, "{method} {path}: {}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
    }

    /// Creates a policy and a token with it, and returns the token's secret.
    pub(super) fn token(&self, policy: &str, rules: &str) -> String {
        self.manage("PUT", "/v1/acl/policy", &json!({ "Name": policy, "Rules": rules }).to_string());
        let token =
            self.manage("PUT", "/v1/acl/token", &json!({ "Policies": [{ "Name": policy }] }).to_string());
        token["SecretID"].as_str().unwrap().to_owned()
    }

    /// The status of a request to the client with this token.
    pub(super) fn status(&self, token: &str, method: &str, path: &str) -> u16 {
        self.client.request(method, &format!("{path}?token={token}"), b"").unwrap().0
    }

    /// Waits until a name has exactly these addresses.
    #[track_caller]
    pub(super) fn resolves(&self, name: &str, addresses: &[Ipv4Addr]) {
        let wanted: Vec<String> = addresses.iter().map(Ipv4Addr::to_string).collect();
        eventually(TIMEOUT, &format!("{name} resolves to {wanted:?}"), || {
            (self.server.dig(&[name]) == wanted).then_some(())
        });
    }
}

/// Reads a file in `tests/fixtures`.
pub(super) fn fixture(name: &str) -> String {
    std::fs::read_to_string(fixture_path(name)).unwrap()
}

pub(super) fn fixture_path(name: &str) -> String {
    format!("{}/tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A command that has this Consul token and does not check for updates.
pub(super) fn command(program: &str, token: &str) -> Command {
    let mut command = bare_command(program);
    command.env("CHECKPOINT_DISABLE", "1").env("CONSUL_HTTP_TOKEN", token);
    command
}

/// A program in its own PID and mount namespaces, so that its child processes and mounts end with it.
pub(super) struct Daemon {
    _process: Running,
    dir: TempDir,
}

impl Daemon {
    pub(super) fn start(dir: TempDir, token: &str, words: &[&str]) -> Self {
        let log = File::create(dir.path().join("log")).unwrap();
        let mut unshare = command("unshare", token);
        unshare
            .args(["--pid", "--mount-proc", "--kill-child"])
            .args(words)
            .envs([("HOME", dir.path()), ("TMPDIR", dir.path())])
            // A library in Vault would otherwise look for a session bus, or start one.
            .env("DBUS_SESSION_BUS_ADDRESS", "disabled:")
            .current_dir(dir.path())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self { _process: Running::start(words[0], &mut unshare), dir }
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Daemon {
    #[allow(clippy::print_stdout, reason = "`cargo test` captures it and shows it on failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            println!("---- the last lines of the program:\n{}", last.join("\n"));
        }
    }
}
