//! Vault stores its data in the KV store, elects its active server with a lock, and issues ACL tokens.

use std::fs::File;
use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::conda_program;
use super::isolated::{Cluster, Daemon, fixture, fixture_path};
use crate::support::machine::{TIMEOUT, exchange};
use crate::support::{eventually, loopback};

const PORT: u16 = 8200;
const ACTIVE: &str = "active.vault.service.consul";
const STANDBY: &str = "standby.vault.service.consul";

pub(super) struct Vault {
    pub(super) address: Ipv4Addr,
    pub(super) root_token: String,
    _daemon: Daemon,
}

impl Vault {
    /// Starts a sealed server that uses this Consul token.
    pub(super) fn start(token: &str) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), loopback());
        let settings = json!({
            "api_addr": format!("http://{address}:{PORT}"),
            "disable_mlock": true,
            "listener": [{ "tcp": { "address": format!("{address}:{PORT}"), "tls_disable": true } }],
        });
        serde_json::to_writer(File::create(dir.path().join("server.json")).unwrap(), &settings).unwrap();
        let storage = format!("-config={}", fixture_path("vault/storage.hcl"));
        let daemon =
            Daemon::start(dir, token, &[&conda_program("vault"), "server", "-config=server.json", &storage]);
        let vault = Self { address, root_token: String::new(), _daemon: daemon };
        eventually(TIMEOUT, "Vault listens", || vault.send("GET", "sys/seal-status", ""));
        vault
    }

    /// Initialises and unseals the first server, and returns the keys.
    pub(super) fn initialise(&mut self) -> Value {
        let keys = self.write("sys/init", json!({ "secret_shares": 1, "secret_threshold": 1 }));
        self.unseal(&keys);
        self.await_active();
        keys
    }

    pub(super) fn unseal(&mut self, keys: &Value) {
        assert_eq!(self.write("sys/unseal", json!({ "key": keys["keys"][0] }))["sealed"], false);
        keys["root_token"].as_str().unwrap().clone_into(&mut self.root_token);
    }

    #[track_caller]
    pub(super) fn await_active(&self) {
        eventually(TIMEOUT, "Vault is active", || {
            (self.send("GET", "sys/health", "")?.0 == 200).then_some(())
        });
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Option<(u16, Value)> {
        let (path, token) = (format!("/v1/{path}"), format!("X-Vault-Token: {}\r\n", self.root_token));
        let (status, _, body) =
            exchange((self.address, PORT).into(), method, &path, &token, body.as_bytes(), TIMEOUT)?;
        Some((status, serde_json::from_slice(&body).unwrap_or_default()))
    }

    #[track_caller]
    pub(super) fn call(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, response) = self.send(method, path, body).unwrap();
        assert!(status < 300, "{method} {path}: {status} {response}");
        response
    }

    #[track_caller]
    pub(super) fn read(&self, path: &str) -> Value {
        self.call("GET", path, "")
    }

    #[track_caller]
    pub(super) fn write(&self, path: &str, body: Value) -> Value {
        self.call("PUT", path, &body.to_string())
    }
}

#[test]
fn vault_standby_takes_over_the_stored_secrets_when_the_active_server_is_killed() {
    let cluster = Cluster::start();
    let token = cluster.token("vault", &fixture("vault/policy.hcl"));
    let (mut first, mut second) = (Vault::start(&token), Vault::start(&token));
    let keys = first.initialise();
    second.unseal(&keys);
    cluster.resolves(ACTIVE, &[first.address]);
    cluster.resolves(STANDBY, &[second.address]);

    first.write("sys/mounts/secret", json!({ "type": "kv" }));
    let secret = json!({ "password": "x".repeat(300_000) });
    for name in ["db", "deleted", "team/web"] {
        first.write(&format!("secret/{name}"), secret.clone());
    }
    first.call("DELETE", "secret/deleted", "");
    assert_eq!(cluster.status(&token, "GET", "/v1/kv/vault/core/keyring"), 200);
    assert_eq!(cluster.status("", "GET", "/v1/kv/vault/core/keyring"), 403);

    drop(first);
    second.await_active();
    cluster.resolves(ACTIVE, &[second.address]);
    cluster.resolves(STANDBY, &[]);
    assert_eq!(second.read("secret/db")["data"], secret);
    second.write("secret/new", json!({ "password": "y" }));
    assert_eq!(second.read("secret/?list=true")["data"]["keys"], json!(["db", "new", "team/"]));
}

#[test]
fn vault_issues_tokens_that_stop_working_when_their_lease_is_revoked() {
    let cluster = Cluster::start();
    let mut vault = Vault::start(&cluster.token("vault", &fixture("vault/policy.hcl")));
    vault.initialise();
    let policy = json!({ "Name": "app", "Rules": r#"key_prefix "app/" { policy = "write" }"# });
    cluster.manage("PUT", "/v1/acl/policy", &policy.to_string());
    cluster.manage("PUT", "/v1/acl/role", r#"{"Name":"app","Policies":[{"Name":"app"}]}"#);
    vault.write("sys/mounts/consul", json!({ "type": "consul" }));
    // Vault revokes at the server, and the tokens are used at the client.
    let issuer = cluster.token("vault-issuer", r#"acl = "write""#);
    vault.write("consul/config/access", json!({ "address": cluster.server.socket(8500), "token": issuer }));

    for grant in ["consul_policies", "consul_roles"] {
        vault.write(&format!("consul/roles/{grant}"), json!({ grant: ["app"] }));
        let lease = vault.read(&format!("consul/creds/{grant}"));
        let token = lease["data"]["token"].as_str().unwrap();
        assert_eq!(cluster.status(token, "PUT", "/v1/kv/app/a"), 200);
        assert_eq!(cluster.status(token, "PUT", "/v1/kv/other"), 403);
        vault.write("sys/leases/revoke", json!({ "lease_id": lease["lease_id"], "sync": true }));
        assert_eq!(cluster.status(token, "PUT", "/v1/kv/app/a"), 403);
        assert_eq!(cluster.status(token, "GET", "/v1/kv/app/a"), 403);
    }

    // Vault retries a revocation forever unless it recognises the response for a token that is already gone.
    let lease = vault.read("consul/creds/consul_roles");
    cluster.manage("DELETE", &format!("/v1/acl/token/{}", lease["data"]["accessor"].as_str().unwrap()), "");
    vault.write("sys/leases/revoke", json!({ "lease_id": lease["lease_id"], "sync": true }));
}
