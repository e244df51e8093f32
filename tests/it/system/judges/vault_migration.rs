//! Vault moves from the real Consul to our cluster.

use std::net::Ipv4Addr;

use serde_json::json;

use super::isolated::fixture;
use super::vault::Vault;
use crate::migrate::consul::Host;
use crate::migrate::{read, run, server};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::Network;

#[test]
fn vault_unseals_on_the_migrated_cluster_and_accepts_its_old_tokens() {
    let network = Network::new(0, 0);
    let _inside = network.enter();
    let consul = Host::start("consul", Ipv4Addr::LOCALHOST, 1, Ipv4Addr::LOCALHOST);
    consul.call("PUT", "acl/policy", &json!({ "Name": "vault", "Rules": fixture("vault/policy.hcl") }));
    let token = consul.call("PUT", "acl/token", &json!({ "Policies": [{ "Name": "vault" }] }));
    let token = token["SecretID"].as_str().unwrap();
    let mut vault = Vault::start(token);
    let keys = vault.initialise();
    vault.write("sys/mounts/secret", json!({ "type": "kv" }));
    let secret = json!({ "password": "x".repeat(300_000) });
    vault.write("secret/db", secret.clone());
    let login = vault.write("auth/token/create", json!({ "ttl": "1h" }));

    let (copied, restored) = (server("copied", &[]), server("restored", &[]));
    let migrate = "corediscover migrate --from 127.0.0.1 --from-token-file consul.token";
    assert!(
        run(&copied, &format!("{migrate} --dry-run"), 0)
            .contains(r#""vault/core/lock": session "Vault Lock""#)
    );
    drop(vault);
    run(&copied, migrate, 0);
    consul.run(&format!("consul snapshot save {}/consul.snap", restored.home().display()));
    run(&restored, "corediscover snapshot restore consul.snap", 0);
    drop(consul);

    for new in [copied, restored] {
        let join = ["-retry-join", &new.address.to_string()];
        let client = Machine::agent_at("vault", Ipv4Addr::LOCALHOST, Vec::new(), &join).started();
        eventually(TIMEOUT, "the client has joined", || read(&client, "health/node/vault")?.get(0).cloned());
        let mut vault = Vault::start(token);
        vault.unseal(&keys);
        vault.await_active();
        login["auth"]["client_token"].as_str().unwrap().clone_into(&mut vault.root_token);
        assert_eq!(vault.read("secret/db")["data"], secret);
    }
}
