//! Locks on a cluster of real processes.

use std::time::{Duration, Instant};

use crate::support::etcd::Etcd;
use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::{eventually, soak};

/// The shortest TTL that Consul allows.
const TTL: Duration = Duration::from_secs(10);
/// Bound of `make soak` for the end of a session: twice the TTL, and a margin.
const OVER: Duration = Duration::from_secs(40);

/// Sends a PUT; returns its answer if it succeeded.
fn put(machine: &Machine, path: &str, body: &str) -> Option<String> {
    let (status, _, body) = machine.request("PUT", path, body.as_bytes())?;
    (status == 200).then(|| String::from_utf8(body).unwrap())
}

fn session(machine: &Machine) -> String {
    let body = r#"{"TTL": "10s", "LockDelay": "0s", "Checks": []}"#;
    let answer = eventually(PATIENCE, "a session", || put(machine, "/v1/session/create", body));
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    answer["ID"].as_str().unwrap().to_owned()
}

#[test]
fn a_lock_outlives_its_leader_and_ends_when_its_session_is_not_renewed() {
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
        eventually(PATIENCE, "the new leader renews the sessions", || {
            let sent = Instant::now();
            put(&machines[2], &format!("/v1/session/renew/{id}"), "").map(|_| sent)
        })
    });
    eventually(PATIENCE, "the lock is free", || {
        put(&machines[1], &format!("/v1/session/renew/{two}"), "")?;
        (acquire(&machines[1], &two)? == "true").then_some(())
    });
    assert!(renewed.elapsed() > TTL, "the session had its full time: {:?}", renewed.elapsed());
    soak::at_most("the end of the session", renewed.elapsed(), OVER);
    let held = machines[2].get("/v1/kv/lock").unwrap();
    assert_eq!(held[0]["Session"], two);
    assert_eq!(held[0]["LockIndex"], 2);
}
