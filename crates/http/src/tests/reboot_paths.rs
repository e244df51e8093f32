//! Tests of the FleetLock protocol, using the requests that airlock and Zincati document, and of the
//! operator's view of the lock.

use corediscover_catalog::state::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
use corediscover_catalog::state::{Command, Reply as Outcome, TableCommand};
use serde_json::Value;

use super::{Reply, TestApi};

const HEADER: &str = "fleet-lock-protocol: true\r\n";
/// A request from Zincati on n1. Its id does not identify the machine.
const ZINCATI: &str = r#"{"client_params": {"group": "default", "id": "c988d2509fdf5cdcbed39037c56406fb"}}"#;

impl TestApi {
    async fn post(&self, path: &str, header: &str, body: &str) -> Reply {
        let mut client = self.connect().await;
        let length = body.len();
        let head = format!("POST {path} HTTP/1.1\r\nHost: test\r\n{header}Content-Length: {length}\r\n\r\n");
        client.write(&(head + body)).await;
        client.read(false).await
    }

    /// Asserts that a request is rejected with this status and kind, and returns the reason.
    async fn refused(&self, path: &str, header: &str, body: &str, status: u16, kind: &str) -> String {
        let reply = self.post(path, header, body).await;
        let error: Value = serde_json::from_slice(&reply.body).unwrap();
        assert_eq!((reply.status, error["kind"].as_str()), (status, Some(kind)), "{path} {body}: {error}");
        error["value"].as_str().unwrap().to_owned()
    }

    async fn granted(&self, path: &str, body: &str) {
        let reply = self.post(path, HEADER, body).await;
        assert_eq!((reply.status, reply.text()), (200, ""), "{path} {body}");
    }

    async fn web(&self, node: &str, status: &str) {
        let body = format!(
            r#"{{"Node":"{node}","Address":"10.0.0.9","Service":{{"Service":"web"}},
                "Check":{{"Name":"up","Status":"{status}","ServiceID":"web"}}}}"#
        );
        self.expect_put("/v1/catalog/register", &body, 200, "true").await;
    }
}

#[tokio::test]
async fn lock_is_exclusive_and_released_only_after_services_recover() {
    let subject = TestApi::start().await;
    subject.consensus.apply(&Command::Protocol { number: 2 }).unwrap();
    let other = r#"{"client_params": {"group": "workers", "node_uuid": "n2"}}"#;
    subject.web("n1", "passing").await;
    subject.web("n2", "critical").await;
    let why = subject.refused("/v1/pre-reboot", HEADER, ZINCATI, 409, "failed_lock_service").await;
    assert_eq!(why, "web has 0 healthy instances on other machines, and 1 must remain");
    subject.expect("/v1/operator/reboot-lock", 200, "null").await;

    subject.web("n2", "passing").await;
    subject.granted("/v1/pre-reboot", ZINCATI).await;
    subject.granted("/v1/pre-reboot", ZINCATI).await;
    let why = subject.refused("/v1/pre-reboot", HEADER, other, 409, "failed_lock_semaphore_full").await;
    assert_eq!(why, "n1 is rebooting, and only one machine may reboot at a time");
    subject.granted("/v1/steady-state", other).await;
    let shown = subject.get("/v1/operator/reboot-lock").await;
    let shown: Value = serde_json::from_slice(&shown.body).unwrap();
    assert!(shown["Node"] == "n1" && shown["Alarm"].is_null(), "{shown}");

    subject.web("n1", "critical").await;
    subject.refused("/v1/steady-state", HEADER, ZINCATI, 409, "failed_unlock_service").await;
    subject.web("n1", "passing").await;
    subject.granted("/v1/steady-state", ZINCATI).await;
    subject.granted("/v1/pre-reboot", other).await;

    for (id, freed) in [("n1", "false"), ("n2", "true")] {
        let path = format!("/v1/operator/reboot-lock?id={id}");
        let reply = subject.connect().await.send("DELETE", &path, "").await;
        assert_eq!((reply.status, reply.text()), (200, freed), "{path}");
    }
    subject.expect("/v1/operator/reboot-lock", 200, "null").await;
}

#[tokio::test]
async fn machine_that_stays_down_keeps_the_lock_and_raises_an_alarm() {
    let subject = TestApi::start().await;
    subject.consensus.apply(&Command::Protocol { number: 2 }).unwrap();
    let services = [("web".to_owned(), 1)].into();
    let grant = Grant { id: "n2".to_owned(), node: "n2".to_owned(), at: 1000, services };
    let take =
        RebootLockCommand::Take { grant, seen: subject.replica.snapshot().table_index::<RebootLock>() };
    let taken = subject.consensus.apply(&Command::Table(TableCommand::RebootLock(take))).unwrap();
    assert_eq!(taken, Outcome::Bool(true));
    let shown = subject.get("/v1/operator/reboot-lock?stale").await;
    let shown: Value = serde_json::from_slice(&shown.body).unwrap();
    let alarm = shown["Alarm"].as_str().unwrap();
    assert!(alarm.starts_with("n2 started rebooting ") && alarm.contains(": web has 0 of the 1 "), "{alarm}");
    subject.refused("/v1/pre-reboot", HEADER, ZINCATI, 409, "failed_lock_semaphore_full").await;
}

#[tokio::test]
async fn rejects_malformed_fleetlock_requests_with_the_reason() {
    let subject = TestApi::start().await;
    for (header, body, part) in [
        ("", ZINCATI, "`fleet-lock-protocol: true` is missing"),
        ("fleet-lock-protocol: yes\r\n", ZINCATI, "`fleet-lock-protocol: true` is missing"),
        (HEADER, "", "the body is not a valid FleetLock request"),
        (HEADER, "{}", "missing field `client_params`"),
        (HEADER, r#"{"client_params": {"group": "default"}}"#, "missing field `id`"),
        (HEADER, r#"{"client_params": {"group": "a b", "id": "1"}}"#, "`group` must"),
        (HEADER, r#"{"client_params": {"group": "a", "id": ""}}"#, "`id` must"),
    ] {
        for path in ["/v1/pre-reboot", "/v1/steady-state"] {
            let why = subject.refused(path, header, body, 400, "invalid_client_identity").await;
            assert!(why.contains(part), "{body}: {why}");
        }
    }
    subject.consensus.has_leader.store(false, std::sync::atomic::Ordering::Relaxed);
    let why = subject.refused("/v1/pre-reboot", HEADER, ZINCATI, 500, "failed_lock").await;
    assert_eq!(why, "No cluster leader");
}
