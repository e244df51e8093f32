//! Nomad logs its workloads in with their identities, registers their services and renders their templates.

use std::fs::Permissions;
use std::net::Ipv4Addr;
use std::os::unix::fs::{PermissionsExt as _, chown};

use serde_json::{Value, json};

use super::conda_program;
use super::isolated::{Cluster, Daemon, MANAGEMENT, command, fixture, fixture_path};
use crate::manual::lines;
use crate::support::machine::{TIMEOUT, request};
use crate::support::{decode_output, eventually};

const NOBODY: u32 = 65534;

/// Starts Nomad as an unprivileged user, because as root it would create cgroups on the host.
fn start(token: &str) -> Daemon {
    let dir = tempfile::tempdir().unwrap();
    chown(dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    // The repository may be in a home directory that this user cannot enter.
    for (name, source) in [
        ("nomad", conda_program("nomad")),
        ("agent.hcl", fixture_path("nomad/agent.hcl")),
        ("consul.hcl", fixture_path("nomad/consul.hcl")),
    ] {
        std::fs::copy(source, dir.path().join(name)).unwrap();
        std::fs::set_permissions(dir.path().join(name), Permissions::from_mode(0o755)).unwrap();
    }
    let line = format!(
        "exec setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups --pdeathsig=keep \
         ./nomad agent -config=agent.hcl -config=consul.hcl -data-dir=\"$PWD/data\""
    );
    Daemon::start(dir, token, &["sh", "-c", &line])
}

#[track_caller]
fn nomad(token: &str, arguments: &[&str]) {
    let (code, stdout, stderr) =
        decode_output(&command(&conda_program("nomad"), token).args(arguments).output().unwrap());
    assert_eq!(code, 0, "nomad {arguments:?}: {stdout}{stderr}");
}

#[track_caller]
fn create_auth_method() {
    let [setup] = lines("Nomad workloads");
    nomad(MANAGEMENT, &setup.split_whitespace().skip(1).collect::<Vec<_>>());
}

#[track_caller]
fn run_job(file: &str) {
    eventually(TIMEOUT, "Nomad has a key to sign identities", || {
        let (_, _, body) = request((Ipv4Addr::LOCALHOST, 4646).into(), "GET", "/.well-known/jwks.json", b"")?;
        serde_json::from_slice::<Value>(&body).ok()?.pointer("/keys/0").cloned()
    });
    nomad("", &["job", "run", "-detach", &fixture_path(file)]);
}

#[track_caller]
fn job_serves(page: &str) {
    eventually(TIMEOUT, &format!("the job serves {page:?}"), || {
        let (_, _, body) = request((Ipv4Addr::LOCALHOST, 8080).into(), "GET", "/", b"")?;
        (body == page.as_bytes()).then_some(())
    });
}

/// The tokens that Nomad has obtained by logging in.
fn workload_tokens(cluster: &Cluster) -> Vec<Value> {
    let tokens = cluster.manage("GET", "/v1/acl/tokens", "");
    tokens
        .as_array()
        .unwrap()
        .iter()
        .filter(|token| token["AuthMethod"] == "nomad-workloads")
        .cloned()
        .collect()
}

#[test]
fn nomad_runs_a_job_with_a_service_and_a_template_under_workload_identity() {
    let cluster = Cluster::start();
    cluster.manage("PUT", "/v1/kv/web/greeting", "hello");
    let own_token = cluster.token("nomad-agents", &fixture("nomad/policy.hcl"));
    assert_eq!(cluster.status(&own_token, "GET", "/v1/kv/web/greeting"), 403);
    let agent = start(&own_token);
    cluster.resolves("http.nomad.service.consul", &[Ipv4Addr::LOCALHOST]);
    cluster.resolves("nomad-client.service.consul", &[Ipv4Addr::LOCALHOST]);

    // The second run must find the objects that the first one has created.
    for _ in 0..2 {
        create_auth_method();
        assert_eq!(cluster.manage("GET", "/v1/acl/binding-rules", "").as_array().unwrap().len(), 2);
    }

    run_job("nomad/web.hcl");
    cluster.resolves("web.service.consul", &[Ipv4Addr::LOCALHOST]);
    job_serves("hello 127.0.0.1:8080");
    cluster.manage("PUT", "/v1/kv/web/greeting", "goodbye");
    job_serves("goodbye 127.0.0.1:8080");

    let tokens = workload_tokens(&cluster);
    let secret_with = |field: &str, name: &str| {
        let token = tokens.iter().find(|token| token.pointer(field) == Some(&json!(name)));
        token.unwrap_or_else(|| panic!("no token has {name}: {tokens:?}"))["SecretID"].as_str().unwrap()
    };
    let service = secret_with("/ServiceIdentities/0/ServiceName", "web");
    let task = secret_with("/Roles/0/Name", "nomad-default-tasks");
    for (token, method, status) in [(service, "GET", 403), (task, "GET", 200), (task, "PUT", 403)] {
        assert_eq!(cluster.status(token, method, "/v1/kv/web/greeting"), status);
    }
    assert!(!agent.log().contains("Unexpected response code: 4"), "a request of Nomad was rejected");

    nomad("", &["job", "stop", "-detach", "web"]);
    eventually(TIMEOUT, "Nomad deregisters the service", || {
        (cluster.manage("GET", "/v1/catalog/service/web", "") == json!([])).then_some(())
    });
    eventually(TIMEOUT, "Nomad logs the workloads out", || {
        workload_tokens(&cluster).is_empty().then_some(())
    });

    nomad(MANAGEMENT, &["setup", "consul", "-y", "-destroy"]);
    assert_eq!(cluster.manage("GET", "/v1/acl/auth-methods", ""), json!([]));
}

#[test]
fn nomad_registers_a_native_service_whose_task_obtains_its_certificate() {
    let cluster = Cluster::start();
    let _agent = start(&cluster.token("nomad-agents", &fixture("nomad/policy.hcl")));
    cluster.resolves("nomad-client.service.consul", &[Ipv4Addr::LOCALHOST]);
    create_auth_method();
    run_job("nomad/native.hcl");
    cluster.resolves("native.connect.consul", &[Ipv4Addr::LOCALHOST]);
    job_serves("/ns/default/dc/dc1/svc/native\n");
    nomad("", &["job", "stop", "-detach", "native"]);
    cluster.resolves("native.connect.consul", &[]);
}
