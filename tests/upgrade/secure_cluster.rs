//! Tests an upgrade of a secured cluster. Secure mode, tokens, units, routes, logins and the CA must work at every
//! stage, also after a rollback.

use std::fs;
use std::path::Path;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use openssl::x509::X509;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Release};
use crate::load::Load;
use crate::requests::{CHANGING, EVERYWHERE, KEYS, OUTSIDE_NODE};
use crate::rolling::{assert_keys, exchange};
use crate::support::machine::{self, Machine, TIMEOUT};
use crate::support::{bare_command, decode_output, eventually};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/release-0.3");
const FLAGS: [&str; 4] = [
    "-hcl",
    r#"encrypt = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=""#,
    "-hcl",
    "connect { enabled = true }",
];
const ANONYMOUS: &str = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
const SECURITY: &str = "/v1/operator/security";
const CHANGES: &str = "/v1/scheduler/changes";
const CLIENT: usize = 3;

#[test]
fn features_work_at_every_stage_of_an_upgrade_and_a_rollback() {
    let mut cluster = Cluster::formed(1, Release::Old, &FLAGS);
    let mut operator = Operator::secure(&cluster);
    let load = Load::on(&cluster);
    operator.use_features(&cluster, "old");
    exchange(&mut cluster, &load, 0, Release::New);
    for (leader, stage) in [(0, "new-leader"), (1, "old-leader")] {
        transfer_leadership(&cluster, leader, &operator.root);
        operator.use_features(&cluster, stage);
        operator.enable_pins(&cluster.machines[0]);
    }
    operator.define_application(&cluster.machines[0]);
    let stages: [(&[usize], Release, &str); 4] = [
        (&[2, 1], Release::New, "old-client"),
        (&[CLIENT], Release::New, "upgraded"),
        (&[1, 0, 2], Release::Old, "new-client"),
        (&[CLIENT], Release::Old, "rolled-back"),
    ];
    for (numbers, release, stage) in stages {
        for &number in numbers {
            exchange(&mut cluster, &load, number, release);
        }
        operator.use_features(&cluster, stage);
        eventually(TIMEOUT, &format!("{stage}: the application has its route"), || {
            operator.sees_route(&cluster.machines[1]).then_some(())
        });
    }
    assert_keys(&cluster, &load.end());
}

fn transfer_leadership(cluster: &Cluster, to: usize, token: &str) {
    let path = format!("/v1/operator/raft/transfer-leader?id={}&token={token}", cluster.machines[to].name);
    eventually(TIMEOUT, &format!("{} is the leader", cluster.machines[to].name), || {
        let leads = cluster.leader() == to;
        if !leads {
            // If the request is rejected or the response is lost, the next poll retries.
            cluster.machines[to].put_once(&path, "");
        }
        leads.then_some(())
    });
    cluster.wait_until_healthy("the leadership was transferred");
}

/// Uses the features, and remembers the results that later stages must still find.
struct Operator {
    /// The first machine's token for root.
    root: String,
    ca: X509,
    /// Holds the signing key and the unit files.
    dir: tempfile::TempDir,
    fingerprint: String,
    /// The secrets from all logins so far.
    tokens: Vec<String>,
    /// The signed units that were submitted so far.
    units: Vec<Value>,
}

impl Operator {
    /// Secures the cluster through its API, so that restarted agents must take the mode from their data.
    fn secure(cluster: &Cluster) -> Self {
        let first = &cluster.machines[0];
        call(first, "", "PUT", SECURITY, &json!({"Mode": "on"}));
        for machine in &cluster.machines {
            eventually(TIMEOUT, &format!("{} has its tokens", machine.name), || {
                machine.get(SECURITY).filter(|status| status["Mode"] == "on" && status["TokensReady"] == true)
            });
        }
        let root = fs::read_to_string(first.data().join("tokens/root")).unwrap();
        let put = |path: &str, body: Value| call(first, &root, "PUT", path, &body);
        // The load generator sends no tokens.
        let load = format!(
            r#"key_prefix "{KEYS}" {{ policy = "write" }}
            node "{OUTSIDE_NODE}" {{ policy = "write" }}
            service "{EVERYWHERE}" {{ policy = "write" }}
            service "{CHANGING}" {{ policy = "write" }}"#
        );
        put("/v1/acl/policy", json!({"Name": "load", "Rules": load}));
        put(ANONYMOUS, json!({"Policies": [{"Name": "load"}]}));
        put("/v1/acl/policy", json!({"Name": "web", "Rules": r#"key_prefix "web/" { policy = "write" }"#}));
        let config: Value = serde_json::from_str(&fixture("auth-method.json")).unwrap();
        put("/v1/acl/auth-method", json!({"Name": "ci", "Type": "jwt", "Config": config}));
        put(
            "/v1/acl/binding-rule",
            json!({"AuthMethod": "ci", "BindType": "policy", "BindName": "${value.name}"}),
        );
        let roots = eventually(TIMEOUT, "the CA exists", || first.get("/v1/agent/connect/ca/roots"));

        let dir = tempfile::tempdir().unwrap();
        ssh_keygen(dir.path(), &["-t", "ed25519", "-N", "", "-f", "signer"]);
        let fingerprint =
            ssh_keygen(dir.path(), &["-lf", "signer.pub"]).split(' ').nth(1).unwrap().to_owned();
        let ca = certificate(&roots["Roots"][0]["RootCert"]);
        Self { root, ca, dir, fingerprint, tokens: Vec::new(), units: Vec::new() }
    }

    /// Uses each feature through every machine, and checks that the results of all stages so far still exist.
    fn use_features(&mut self, cluster: &Cluster, stage: &str) {
        for (number, machine) in cluster.machines.iter().enumerate() {
            // Agents cache certificates by service name, so a new name is needed to make the leader sign one.
            let name = format!("{stage}-{}", machine.name);
            assert_eq!(call(machine, "", "GET", SECURITY, &Value::Null)["Mode"], "on", "{name}");
            assert_eq!(send(machine, "", "PUT", "/v1/kv/web/a", &json!(1)).0, 403, "{name}");
            let path = format!("/v1/agent/connect/ca/leaf/{name}");
            let leaf = certificate(&call(machine, &self.root, "GET", &path, &Value::Null)["CertPEM"]);
            assert!(leaf.verify(&self.ca.public_key().unwrap()).unwrap(), "{name}: another CA has signed");
            self.log_in(machine);
            self.submit(
                machine,
                cluster.release(number),
                &format!("{name}.service"),
                &fixture("hello.service"),
            );
        }
        for machine in &cluster.machines {
            self.assert_nothing_is_lost(machine, stage);
        }
    }

    fn enable_pins(&self, machine: &Machine) {
        call(machine, &self.root, "PUT", CHANGES, &json!(["EnablePins", "Extend"]));
    }

    /// Stores a service that has a route, and is scaled to zero.
    fn define_application(&mut self, machine: &Machine) {
        let text = "[Service]\nExecStart=/bin/true\n[X-Application]\nTag=80 urlprefix-shop.test/\n";
        self.submit(machine, Release::New, "app.shop.web@v1.service", text);
        let revision = json!({"Outcome": "succeeded", "Services": {"web": {"Version": "v1", "Replicas": 0}}});
        call(machine, &self.root, "PUT", "/v1/kv/corediscover/apps/shop", &json!({"Revisions": [revision]}));
    }

    fn sees_route(&self, machine: &Machine) -> bool {
        !call(machine, &self.root, "GET", "/v1/network/routes", &Value::Null)["Services"]["shop-web"]
            .is_null()
    }

    fn log_in(&mut self, machine: &Machine) {
        let login = json!({"AuthMethod": "ci", "BearerToken": fixture("web.jwt").trim()});
        let token = call(machine, "", "POST", "/v1/acl/login", &login);
        let secret = token["SecretID"].as_str().unwrap();
        call(machine, secret, "PUT", "/v1/kv/web/a", &json!(1));
        assert_eq!(send(machine, secret, "PUT", "/v1/kv/db/a", &json!(1)).0, 403, "{}", machine.name);
        self.tokens.push(secret.to_owned());
    }

    /// Signs and submits a unit with the command of the machine's own release.
    fn submit(&mut self, machine: &Machine, release: Release, name: &str, text: &str) {
        write_atomic(&self.dir.path().join(name), text.as_bytes(), MODE_PUBLIC).unwrap();
        let mut command = bare_command(release.program().to_str().unwrap());
        command.args(["fleet", "submit", "--signing-key", "signer", name]).current_dir(self.dir.path());
        command
            .arg(format!("--endpoint=http://{}", machine.socket(8500)))
            .env("CONSUL_HTTP_TOKEN", &self.root);
        // An executor needs systemd, so the test sends its heartbeat. `fleet` signs only with a reported key.
        let report = json!({"MachineID": machine.name, "Signers": [self.fingerprint]});
        eventually(TIMEOUT, &format!("{name} is submitted"), || {
            call(machine, &self.root, "PUT", "/v1/agent/scheduler", &json!({"Report": report}));
            let (code, _, errors) = decode_output(&command.output().unwrap());
            let is_temporary = ["leader", "no machine"].iter().any(|cause| errors.contains(cause));
            assert!(code == 0 || is_temporary, "{name}: {errors}");
            (code == 0).then_some(())
        });
        let path = format!("/v1/scheduler/units?name={name}");
        let unit = call(machine, &self.root, "GET", &path, &Value::Null)[0].take();
        assert_eq!(unit["Text"], text, "{name}");
        assert!(unit["Signature"].as_str().unwrap().contains("SSH SIGNATURE"), "{unit}");
        self.units.push(unit);
    }

    fn assert_nothing_is_lost(&self, machine: &Machine, stage: &str) {
        for token in &self.tokens {
            let (status, body) = send(machine, token, "GET", "/v1/kv/web/a", &Value::Null);
            assert_eq!(status, 200, "{stage}: {} refuses a token from a login: {body}", machine.name);
        }
        for unit in &self.units {
            let path = format!("/v1/scheduler/units?name={}", unit["Name"].as_str().unwrap());
            let found = call(machine, &self.root, "GET", &path, &Value::Null);
            for field in ["Text", "Version", "Signature"] {
                assert_eq!(found[0][field], unit[field], "{stage}: {}: {path}", machine.name);
            }
        }
    }
}

fn fixture(name: &str) -> String {
    fs::read_to_string(Path::new(FIXTURES).join(name)).unwrap()
}

fn certificate(pem: &Value) -> X509 {
    X509::from_pem(pem.as_str().unwrap().as_bytes()).unwrap()
}

fn ssh_keygen(dir: &Path, arguments: &[&str]) -> String {
    let output = bare_command("ssh-keygen").args(arguments).current_dir(dir).output();
    let (code, output, errors) = decode_output(&output.expect("ssh-keygen is installed (openssh-client)"));
    assert_eq!(code, 0, "ssh-keygen {arguments:?}: {errors}");
    output
}

/// Returns the status and body of a request. Retries while there is no leader.
fn send(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> (u16, String) {
    let header = format!("X-Consul-Token: {token}\r\n");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    eventually(TIMEOUT, &format!("{} serves {method} {path}", machine.name), || {
        let (status, _, body) =
            machine::exchange(machine.socket(8500), method, path, &header, body.as_bytes(), TIMEOUT)?;
        (status < 500).then(|| (status, String::from_utf8(body).unwrap()))
    })
}

/// Sends a request that must succeed, and returns its JSON.
#[track_caller]
fn call(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> Value {
    let (status, text) = send(machine, token, method, path, body);
    assert_eq!(status, 200, "{}: {method} {path}: {text}", machine.name);
    serde_json::from_str(&text).unwrap_or_default()
}
