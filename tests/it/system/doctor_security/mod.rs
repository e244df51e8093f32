//! Tests `doctor`, `status` and `explain` against real agents with ACLs and certificates.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

mod certificates;
mod coverage;
mod tokens;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, manage};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::{Inside, Network};
use crate::support::{bare_command, binary, decode_output, eventually};

const ENTER: &str = r#"mount --bind "$0/etc" /etc && mount --bind "$0/run" /run && exec "$@""#;

/// A network namespace for the test's thread, and private `/etc` and `/run` directories for `doctor`.
struct Host {
    root: tempfile::TempDir,
    _inside: Inside,
    _network: Network,
}

impl Host {
    fn new() -> Self {
        let network = Network::new(0, 1);
        let host = Self { root: tempfile::tempdir().unwrap(), _inside: network.enter(), _network: network };
        host.write("etc/machine-id", "0123456789abcdef0123456789abcdef\n", 0o444);
        host.write("etc/group", "root:x:0:\n", 0o644);
        // systemd does not run here, so a file replaces the journal.
        host.write("run/journal", "", 0o600);
        host.write("run/bin/journalctl", "#!/bin/sh\ncat /run/journal\n", 0o755);
        host.write("run/bin/systemctl", "#!/bin/sh\n", 0o755);
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn write(&self, name: &str, content: &str, mode: u32) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::set_permissions(path.parent().unwrap(), fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn unit(&self, name: &str, options: &str) {
        self.write(
            &format!("etc/systemd/system/corediscover-{name}"),
            &format!("[Service]\n{options}\n"),
            0o644,
        );
    }

    /// Runs `doctor` for an agent until its output contains all of `parts`, and returns the output.
    #[track_caller]
    fn reports(&self, machine: &Machine, token: &str, parts: &[&str]) -> String {
        let mut command = bare_command("unshare");
        command.args(["--mount", "sh", "-c", ENTER]).arg(self.root.path()).arg(binary());
        command
            .args(["doctor", "--http-addr", &machine.socket(8500).to_string(), "--data-dir"])
            .arg(machine.data());
        command.env("CONSUL_HTTP_TOKEN", token).env("PATH", "/run/bin:/usr/bin:/bin");
        let mut last = String::new();
        let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            eventually(TIMEOUT, "the report is as expected", || {
                let (_, output, errors) = decode_output(&command.output().unwrap());
                last = output + &errors;
                parts.iter().all(|part| last.contains(part)).then_some(())
            });
        }));
        assert!(waited.is_ok(), "{parts:#?} are not all in:\n{last}");
        last
    }
}

fn agent(name: &str, configuration: &Value) -> Machine {
    let mut machine = Machine::agent(name, &[]);
    let file = machine.home().join("agent.json");
    fs::write(&file, configuration.to_string()).unwrap();
    machine.append_flags(&["-config-file", file.to_str().unwrap()]);
    machine.started()
}

fn server_with_acls() -> Machine {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT}});
    let server = agent("s1", &json!({"server": true, "bootstrap": true, "acl": acl}));
    manage(&server, "PUT", "/v1/kv/ready", &Value::Null);
    server
}

/// Creates a token with a new policy, and returns its secret and its API path.
fn token_with(server: &Machine, policy: &str, rules: &str) -> (String, String) {
    manage(server, "PUT", "/v1/acl/policy", &json!({"Name": policy, "Rules": rules}));
    let token = manage(server, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": policy}]}));
    let token: Value = serde_json::from_str(&token).unwrap();
    (
        token["SecretID"].as_str().unwrap().to_owned(),
        format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()),
    )
}
