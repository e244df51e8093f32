//! Templates keep secrets from a real Vault valid.

use std::collections::BTreeSet;
use std::fs::File;

use serde_json::json;

use super::isolated::{Cluster, MANAGEMENT};
use super::vault::Vault;
use crate::migrate::write;
use crate::support::machine::TIMEOUT;
use crate::support::{Running, eventually};

const TEMPLATE: &str = r#"{{ with secret "v2/db" "password=second" }}{{ end -}}
{{ (secret "v1/db").Data.password }} {{ (secret "v2/db").Data.data.password }} {{ secrets "v1" }} {{ secrets "v2/" }}
{{ (secret "consul/creds/app").Data.token }}
{{ with pkiCert "pki/issue/web" "common_name=web" }}{{ .Cert }}{{ .Key }}{{ end }}"#;

#[test]
fn token_leases_and_certificates_outlast_their_ttl_and_the_file_outlasts_vault() {
    let cluster = Cluster::start();
    let mut vault = Vault::start(MANAGEMENT);
    vault.initialise();
    for (path, body) in [
        ("sys/mounts/v2", json!({ "type": "kv-v2" })),
        ("sys/mounts/v1", json!({ "type": "kv" })),
        ("v1/db", json!({ "password": "first" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" })),
        ("pki/roles/web", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "10s" })),
        ("sys/mounts/consul", json!({ "type": "consul" })),
        ("consul/config/access", json!({ "address": cluster.server.socket(8500), "token": MANAGEMENT })),
        (
            "consul/roles/app",
            json!({ "consul_policies": ["global-management"], "ttl": "10s", "max_ttl": "25s" }),
        ),
    ] {
        vault.write(path, body);
    }
    let login = vault.write("auth/token/create", json!({ "ttl": "10s" }));
    let token = login["auth"]["client_token"].as_str().unwrap();
    let path = |name: &str| cluster.client.home().join(name);
    write(&path("in"), TEMPLATE);
    let mut command = cluster.client.shell("exec corediscover template -template in:out -log-level trace");
    command.env("VAULT_ADDR", format!("http://{}:8200", vault.address)).env("VAULT_TOKEN", token);
    let mut template = Running::start("template", command.stderr(File::create(path("errors")).unwrap()));
    let read = |name| std::fs::read_to_string(path(name)).ok();

    let (mut credentials, mut certificates) = (BTreeSet::new(), BTreeSet::new());
    eventually(TIMEOUT, "the lease is replaced at its maximum TTL", || {
        assert!(template.is_alive(), "{:?}", read("errors"));
        let text = read("out")?;
        let [values, credential, certificate] = text.splitn(3, '\n').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        assert_eq!(values, "first second [db] [db]");
        assert_eq!(cluster.status(credential, "GET", "/v1/acl/token/self"), 200);
        credentials.insert(credential.to_owned());
        certificates.insert(certificate.to_owned());
        (credentials.len() == 2).then_some(())
    });
    assert!(certificates.len() >= 3, "the lease lasted only for {} certificates", certificates.len());

    drop(vault);
    let log = eventually(TIMEOUT, "a certificate is due", || {
        read("errors").filter(|log| log.contains("pkiCert(pki/issue/web): cannot reach"))
    });
    assert!(template.is_alive() && read("out").unwrap().contains("PRIVATE KEY"));
    for secret in credentials.iter().map(String::as_str).chain([token, "PRIVATE KEY", "password"]) {
        assert!(!log.contains(secret), "{log}");
    }
}
