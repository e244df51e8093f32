//! Tests of which changes wake blocking queries, and of their timeouts.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Settings, TestApi};
use crate::{BlockingLimits, Limits};

/// Longer than any test should take. A query that blocks this long was not woken.
const DEADLINE: Duration = Duration::from_mins(1);

pub(super) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::task::yield_now().await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, waiting).await.is_ok(), "{what}");
}

async fn wakes(subject: &TestApi, path: &str, write: (&str, &str)) {
    let index = subject.get(path).await.index();
    let separator = if path.contains('?') { '&' } else { '?' };
    let blocked =
        subject.get(&format!("{path}{separator}index={index}&wait=10m")).await_in(subject, write).await;
    assert!(blocked.index() > index, "{path}");
}

trait AwaitIn: Future<Output = super::Reply> + Sized {
    /// Polls the query until it blocks, performs the write, and returns the query's response.
    async fn await_in(self, subject: &TestApi, write: (&str, &str)) -> super::Reply {
        let writing = async {
            until("the query waits", || subject.replica.watched_topics() > 0).await;
            assert_eq!(subject.put(write.0, write.1).await.status, 200);
        };
        let both = async { tokio::join!(self, writing).0 };
        tokio::time::timeout(DEADLINE, both).await.expect("the query is woken")
    }
}

impl<F: Future<Output = super::Reply>> AwaitIn for F {}

#[tokio::test]
async fn query_wait_is_capped_by_the_configured_limits() {
    let waits = BlockingLimits { usual: Duration::from_millis(20), longest: Duration::from_millis(40) };
    let limits = Limits { waits, ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    subject.expect_put("/v1/kv/a", "", 200, "true").await;
    let index = subject.get("/v1/kv/a").await.index();
    for wait in ["", "&wait=10m"] {
        let path = format!("/v1/kv/a?index={index}{wait}");
        let responded = tokio::time::timeout(DEADLINE, subject.get(&path)).await;
        assert_eq!(responded.expect("the query times out").index(), index, "{wait}");
    }
}

#[tokio::test]
async fn a_change_wakes_the_queries_for_that_resource() {
    let subject = TestApi::start().await;
    let node = r#"{"Node":"n1","Address":"10.0.0.1"}"#;
    let service = r#"{"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web"}}"#;
    let check = r#"{"Node":"n1","Address":"10.0.0.1","Check":{"Name":"c"}}"#;
    let moved = r#"{"Node":"n1","Address":"10.0.0.2"}"#;
    let register = "/v1/catalog/register";
    subject.expect_put("/v1/kv/raise-the-index", "", 200, "true").await;
    wakes(&subject, "/v1/catalog/nodes", (register, node)).await;
    wakes(&subject, "/v1/health/service/web", (register, service)).await;
    wakes(&subject, "/v1/catalog/service/web", (register, moved)).await;
    wakes(&subject, "/v1/health/node/n1", (register, check)).await;
    let gone = r#"{"Node":"n1","ServiceID":"web"}"#;
    wakes(&subject, "/v1/catalog/services", ("/v1/catalog/deregister", gone)).await;
    wakes(&subject, "/v1/catalog/node/n1", (register, service)).await;
    wakes(&subject, "/v1/kv/a", ("/v1/kv/a", "x")).await;
    wakes(&subject, "/v1/kv/p/?recurse", ("/v1/kv/p/q", "x")).await;
    until("no query waits any more", || subject.replica.watched_topics() == 0).await;
}

#[tokio::test]
async fn query_returns_after_its_wait_if_nothing_changes() {
    let subject = TestApi::start().await;
    for path in ["/v1/kv/a?index=999&wait=20ms", "/v1/catalog/services?index=999&wait=20ms"] {
        let reply = tokio::time::timeout(DEADLINE, subject.get(path)).await.expect("the wait is over");
        assert_eq!(reply.index(), 1, "{path}");
    }
}

#[tokio::test]
async fn no_op_write_wakes_no_query() {
    let subject = TestApi::start().await;
    let node = r#"{"Node":"n1","Address":"10.0.0.1"}"#;
    subject.expect_put("/v1/catalog/register", node, 200, "true").await;
    let index = subject.get("/v1/catalog/nodes").await.index();
    subject.expect_put("/v1/catalog/register", node, 200, "true").await;
    subject.expect_put("/v1/kv/a", "x", 200, "true").await;
    let reply = subject.get(&format!("/v1/catalog/nodes?index={index}&wait=20ms")).await;
    assert_eq!(reply.index(), index);
}

#[tokio::test]
async fn blocking_query_fails_if_the_leader_is_lost_during_the_wait() {
    let subject = TestApi::start().await;
    let reading = subject.get("/v1/catalog/nodes?index=1&wait=10m");
    let writing = async {
        until("the query waits", || subject.replica.watched_topics() > 0).await;
        subject.consensus.has_leader.store(false, Ordering::Relaxed);
        let command = corediscover_catalog::state::Registration {
            node: corediscover_catalog::state::NodeRegistration { node: "n1".into(), ..Default::default() },
            ..Default::default()
        };
        subject.consensus.apply(&corediscover_catalog::state::Command::KvReap { before: 0 }).unwrap();
        subject.consensus.apply(&corediscover_catalog::state::Command::Register(command.into())).unwrap();
    };
    let (reply, ()) = tokio::join!(reading, writing);
    assert_eq!((reply.status, reply.text()), (500, "No cluster leader"));
}

#[tokio::test]
async fn a_closed_connection_ends_its_blocking_query() {
    let subject = TestApi::start().await;
    let mut client = subject.connect().await;
    client.write("GET /v1/kv/a?index=1 HTTP/1.1\r\nHost: t\r\n\r\n").await;
    until("the query waits", || subject.replica.watched_topics() > 0).await;
    drop(client);
    until("the query has ended", || subject.replica.watched_topics() == 0).await;
}

#[tokio::test]
async fn pipelined_requests_are_served_in_order_after_a_blocking_query() {
    let subject = TestApi::start().await;
    subject.expect_put("/v1/kv/other", "behind", 200, "true").await;
    let behind = "GET /v1/kv/other?raw HTTP/1.1\r\nHost: t\r\n\r\n";
    let mut client = subject.connect().await;
    // `together` bytes of the next request are sent with the query, and the rest while the query blocks.
    for (round, together) in [0, 1, 20, behind.len()].into_iter().enumerate() {
        let index = subject.get("/v1/kv/a").await.index();
        let (first, rest) = behind.split_at(together);
        client.write(&format!("GET /v1/kv/a?raw&index={index} HTTP/1.1\r\nHost: t\r\n\r\n{first}")).await;
        until("the query waits", || subject.replica.watched_topics() > 0).await;
        client.write(rest).await;
        subject.expect_put("/v1/kv/a", &round.to_string(), 200, "true").await;
        assert_eq!(client.read(false).await.text(), round.to_string());
        assert_eq!(client.read(false).await.text(), "behind");
    }
}

#[tokio::test]
async fn blocking_query_preserves_the_requested_keep_alive_behaviour() {
    let subject = TestApi::start().await;
    subject.expect_put("/v1/kv/a", "", 200, "true").await;
    for (round, (version, field, is_kept)) in [
        ("HTTP/1.1", "", true),
        ("HTTP/1.1", "Connection: close\r\n", false),
        ("HTTP/1.0", "", false),
        ("HTTP/1.0", "Connection: Keep-Alive\r\n", true),
    ]
    .into_iter()
    .enumerate()
    {
        let index = subject.get("/v1/kv/a").await.index();
        let mut client = subject.connect().await;
        client.write(&format!("GET /v1/kv/a?raw&index={index} {version}\r\nHost: t\r\n{field}\r\n")).await;
        let reply = client.read(false).await_in(&subject, ("/v1/kv/a", &round.to_string())).await;
        assert!(reply.head.starts_with(version), "{}", reply.head);
        assert_eq!(reply.text(), round.to_string());
        if is_kept {
            assert_eq!(client.send("GET", "/v1/kv/a?raw", "").await.text(), round.to_string());
        } else {
            let rest = tokio::time::timeout(DEADLINE, client.read_to_end()).await;
            assert_eq!(rest.as_deref(), Ok(""), "{version} {field}");
        }
    }
}
