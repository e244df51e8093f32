//! Tests locks on a cluster of real processes.

use std::time::{Duration, Instant};

use crate::support::etcd::Etcd;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{eventually, soak};

/// The shortest TTL that Consul allows.
const TTL: Duration = Duration::from_secs(10);
/// The time within which a session must expire under `make soak`: twice the TTL plus a margin.
const EXPIRY_LIMIT: Duration = Duration::from_secs(40);

/// Sends a PUT request, and returns the response body on success.
fn put(machine: &Machine, path: &str, body: &str) -> Option<String> {
    let (status, _, body) = machine.request("PUT", path, body.as_bytes())?;
    (status == 200).then(|| String::from_utf8(body).unwrap())
}

fn session(machine: &Machine) -> String {
    let body = r#"{"TTL": "10s", "LockDelay": "0s", "Checks": []}"#;
    let response = eventually(TIMEOUT, "a session is created", || put(machine, "/v1/session/create", body));
    let response: serde_json::Value = serde_json::from_str(&response).unwrap();
    response["ID"].as_str().unwrap().to_owned()
}

#[test]
fn lock_survives_a_leader_failure_and_is_released_when_its_session_expires() {
    let etcd = Etcd::start();
    let mut machines: Vec<Machine> = (1..=4)
        .map(|number| Machine::bootstrap(&format!("machine-{number}"), &etcd.url(), 3).started())
        .collect();
    let leader = formed(&machines.iter().collect::<Vec<_>>(), 4);
    let position =
        machines.iter().position(|machine| leader.starts_with(&machine.address.to_string())).unwrap();
    let mut leader = machines.remove(position);
    let (one, two) = (session(&machines[0]), session(&machines[1]));
    let acquire =
        |machine: &Machine, session: &str| put(machine, &format!("/v1/kv/lock?acquire={session}"), "");
    assert_eq!(acquire(&machines[0], &one).as_deref(), Some("true"));
    assert_eq!(acquire(&machines[1], &two).as_deref(), Some("false"));
    leader.kill();
    let [renewed, _] = [&one, &two].map(|id| {
        eventually(TIMEOUT, "the new leader renews the sessions", || {
            let sent = Instant::now();
            put(&machines[2], &format!("/v1/session/renew/{id}"), "").map(|_| sent)
        })
    });
    eventually(TIMEOUT, "the lock is free", || {
        put(&machines[1], &format!("/v1/session/renew/{two}"), "")?;
        (acquire(&machines[1], &two)? == "true").then_some(())
    });
    assert!(renewed.elapsed() > TTL, "the session expired before its TTL: {:?}", renewed.elapsed());
    soak::at_most("session expiry", renewed.elapsed(), EXPIRY_LIMIT);
    let held = machines[2].get("/v1/kv/lock").unwrap();
    assert_eq!(held[0]["Session"], two);
    assert_eq!(held[0]["LockIndex"], 2);
}
