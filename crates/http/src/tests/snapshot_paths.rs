//! Tests of `/v1/snapshot`.

use std::time::Duration;

use corediscover_catalog::state::Command;
use tokio::io::AsyncWriteExt as _;

use super::{Reply, TestApi};

async fn restore(subject: &TestApi, path: &str, file: &[u8]) -> Reply {
    let mut client = subject.connect().await;
    let length = file.len();
    client.write(&format!("PUT {path} HTTP/1.1\r\nHost: test\r\nContent-Length: {length}\r\n\r\n")).await;
    client.stream.write_all(file).await.unwrap();
    client.read(false).await
}

#[tokio::test]
async fn restore_replaces_all_rows_and_wakes_blocking_queries() {
    let subject = TestApi::start().await;
    subject.consensus.apply(&Command::Protocol { number: 2 }).unwrap();
    subject.expect_put("/v1/kv/a", "1", 200, "true").await;
    let saved = subject.get("/v1/snapshot").await;
    assert_eq!((saved.status, saved.index()), (200, 2));
    assert_eq!(saved.header("Content-Type"), Some("application/x-gzip"));
    subject.expect_put("/v1/kv/a", "2", 200, "true").await;
    subject.expect_put("/v1/kv/b", "2", 200, "true").await;
    let restored = async {
        while subject.replica.watched_topics() == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        restore(&subject, "/v1/snapshot", &saved.body).await
    };
    // The key's index drops from 3 to 2.
    let (woken, restored) = tokio::join!(subject.get("/v1/kv/a?index=3&wait=60s"), restored);
    assert_eq!((restored.status, restored.text(), restored.header("Content-Type")), (200, "", None));
    assert_eq!(woken.index(), 2);
    subject.expect("/v1/kv/a?raw", 200, "1").await;
    subject.expect("/v1/kv/b", 404, "").await;
}

#[tokio::test]
async fn invalid_snapshot_gets_the_consul_error_and_changes_nothing() {
    let subject = TestApi::start().await;
    subject.expect_put("/v1/kv/a", "1", 200, "true").await;
    for (path, body, want) in [
        ("/v1/snapshot", "garbage", "failed to decompress snapshot: unexpected EOF"),
        ("/v1/snapshot", "", "failed to decompress snapshot: EOF"),
        ("/v1/snapshot?stale", "garbage", "stale not allowed for restore"),
        ("/v1/snapshot?dc=nope", "x", "No path to datacenter"),
    ] {
        let refused = restore(&subject, path, body.as_bytes()).await;
        assert_eq!((refused.status, refused.text()), (500, want), "{path} {body}");
        assert_eq!(refused.header("X-Consul-Index"), None);
    }
    subject.expect("/v1/kv/a?raw", 200, "1").await;
}
