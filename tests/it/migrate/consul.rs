//! A machine that runs the real Consul, and later our agent with the same configuration.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{MANAGEMENT, write};
use crate::support::machine::{TIMEOUT, request};
use crate::support::{Running, decode_output, eventually, shell};

pub(crate) struct Host {
    pub(super) name: String,
    pub(crate) address: Ipv4Addr,
    agent: Option<Running>,
    dir: tempfile::TempDir,
}

impl Host {
    /// Starts Consul. `servers` is `bootstrap_expect`, or 0 for a client. The caller must be in a network namespace.
    pub(crate) fn start(name: &str, address: Ipv4Addr, servers: usize, join: Ipv4Addr) -> Self {
        Self::start_with(name, address, servers, join, &json!({}))
    }

    /// Like [`Host::start`], with a second configuration file.
    pub(super) fn start_with(
        name: &str,
        address: Ipv4Addr,
        servers: usize,
        join: Ipv4Addr,
        more: &Value,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let settings = json!({
            "node_name": name, "bind_addr": address, "client_addr": address, "data_dir": dir.path().join("data"),
            "server": servers > 0, "bootstrap_expect": servers, "retry_join": [join], "retry_interval": "1s",
            "disable_update_check": true, "primary_datacenter": "dc1",
            "acl": { "enabled": true, "default_policy": "deny", "tokens": { "master": MANAGEMENT, "agent": MANAGEMENT } },
        });
        std::fs::create_dir(dir.path().join("consul.d")).unwrap();
        write(&dir.path().join("consul.d/agent.json"), settings.to_string());
        write(&dir.path().join("consul.d/more.json"), more.to_string());
        write(&dir.path().join("consul.token"), MANAGEMENT);
        let mut host = Self { name: name.to_owned(), address, agent: None, dir };
        host.start_agent("consul agent -config-dir /etc/consul.d");
        host
    }

    fn command(&self, line: &str) -> Command {
        let programs = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/consul/bin");
        assert!(programs.exists(), "Consul is missing: `make test-all` installs it and runs this test");
        let line =
            format!("PATH=$PATH:{}; {}", programs.display(), line.replace("/etc/consul.d", "consul.d"));
        let mut command = shell(self.dir.path(), &line);
        command
            .env("CONSUL_HTTP_ADDR", format!("{}:8500", self.address))
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT);
        command
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        let (code, stdout, stderr) = decode_output(&self.command(line).output().unwrap());
        assert_eq!(code, 0, "{line}: {stdout}{stderr}");
        stdout
    }

    /// Starts an agent as soon as the previous one has exited.
    pub(super) fn start_agent(&mut self, line: &str) {
        if let Some(mut previous) = self.agent.take() {
            previous.exit_code(TIMEOUT);
        }
        let log = File::options().append(true).create(true).open(self.dir.path().join("log")).unwrap();
        let mut command = self.command(&format!("exec {line}"));
        self.agent = Some(Running::start(&self.name, command.stdout(log.try_clone().unwrap()).stderr(log)));
    }

    /// Repeats a request until it succeeds.
    #[track_caller]
    pub(crate) fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        eventually(TIMEOUT, &format!("{} serves {path}", self.name), || {
            let path = format!("/v1/{path}?token={MANAGEMENT}");
            let (status, _, body) =
                request((self.address, 8500).into(), method, &path, body.to_string().as_bytes())?;
            (status == 200).then(|| serde_json::from_slice(&body).unwrap_or_default())
        })
    }
}

impl Drop for Host {
    #[allow(clippy::print_stdout, reason = "`cargo test` captures it and shows it on failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "---- {}:\n{}",
                self.name,
                decode_output(&self.command("tail -n 30 log").output().unwrap()).1
            );
        }
    }
}
