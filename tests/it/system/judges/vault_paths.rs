//! Templates read and write the less common paths of a real Vault, and share its certificates.

use serde_json::json;

use super::isolated::{Cluster, MANAGEMENT};
use super::vault::Vault;
use crate::migrate::write;
use crate::support::machine::TIMEOUT;
use crate::support::replay::recorded;
use crate::support::{Running, decode_output, eventually};

/// Templates, and their output in Vault Agent 2.0.1, which contains consul-template.
const CASES: [(&str, &str); 5] = [
    (r#"{{ with secret "sys/health" }}{{ .Data.initialized }}{{ end }}"#, "true"),
    (r#"{{ with secret "v1/n" }}{{ .Data.a }}{{ end }}"#, "1.10"),
    (r#"{{ with secret "v1/w/a%20b?c" "x=1" }}content{{ else }}none{{ end }}"#, "none"),
    (
        r#"{{ with secret "sys/wrapping/wrap" "a=b" }}{{ .WrapInfo.TTL }} {{ toJSON .Data }}{{ end }}"#,
        "300 null",
    ),
    (
        r#"{{ with secret "v2/x" " a = b=c " }}{{ with secret "v2/x?version=1" }}{{ .Data.data }}{{ end }}{{ end }}"#,
        "map[a:b=c]",
    ),
];

/// Enables the secrets engines. Returns a user's token, because only an entity gets identity tokens.
fn configure(vault: &Vault) -> String {
    let policy = r#"path "*" { capabilities = ["create", "read", "update", "list"] }"#;
    for (path, body) in [
        ("sys/mounts/v2", json!({ "type": "kv-v2" })),
        ("sys/mounts/v1", json!({ "type": "kv" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" })),
        ("pki/roles/web", json!({ "allow_any_name": true, "ttl": "1h", "no_store": true })),
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("sys/policies/acl/all", json!({ "policy": policy })),
        ("auth/userpass/users/u", json!({ "password": "p", "token_policies": "all" })),
        ("identity/oidc/key/k", json!({ "allowed_client_ids": "*", "algorithm": "ES256" })),
        ("identity/oidc/role/r", json!({ "key": "k", "ttl": "2s" })),
    ] {
        vault.write(path, body);
    }
    vault.call("PUT", "v1/n", r#"{"a": 1.10}"#);
    let login = vault.write("auth/userpass/login/u", json!({ "password": "p" }));
    login["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[test]
fn plain_responses_writes_shared_certificates_and_identity_tokens_work() {
    let cluster = Cluster::start();
    let mut vault = Vault::start(MANAGEMENT);
    vault.initialise();
    let token = configure(&vault);
    let path = |name: &str| cluster.client.home().join(name);
    let read = |name: &str| std::fs::read_to_string(path(name)).ok();
    let command = |flags: &str| {
        let mut command = cluster.client.shell(&format!("exec corediscover template {flags}"));
        command.env("VAULT_ADDR", format!("http://{}:8200", vault.address)).env("VAULT_TOKEN", &token);
        command
    };
    let render = |template: &str, flags: &str| {
        write(&path("in"), template);
        let (code, _, errors) =
            decode_output(&command(&format!("-once -template in:out {flags}")).output().unwrap());
        assert!(code == 0 && !errors.contains("cannot be checked"), "{template}: {errors}");
        read("out").unwrap()
    };
    for (template, wanted) in CASES {
        assert_eq!(render(template, ""), wanted);
    }
    assert_eq!(vault.read("v1/w?list=true")["data"]["keys"][0], "a%20b?c");
    render(r#"{{ secret "v2/metadata/x" "max_versions=3" }}"#, "");
    assert_eq!(vault.read("v2/metadata/x")["data"]["max_versions"], 3);

    let foreign = String::from_utf8(recorded("vault/foreign.pem")).unwrap();
    let template = r#"{{ with pkiCert "pki/issue/web" "common_name=web" }}{{ .Cert }}{{ end }}"#;
    write(&path("out"), &foreign);
    write(&path("key.in"), template.replace(".Cert", ".Key"));
    let [first, second] = [(); 2].map(|()| render(template, "-template key.in:key"));
    assert!(!foreign.contains(&first));
    assert_eq!(first, second, "only a certificate with its own key is reused");

    write(&path("in"), r#"{{ (secret "identity/oidc/token/r").Data.token }}"#);
    let _running =
        Running::start("template", &mut command("-template in:jwt -vault-default-lease-duration 24h"));
    let old = eventually(TIMEOUT, "the token is rendered", || read("jwt"));
    eventually(TIMEOUT, "the token is replaced", || read("jwt").filter(|new| *new != old));
}
