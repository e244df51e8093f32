//! Tests of `/v1/operator/keyring`: listing and changing the cluster's encryption keys.

use std::sync::Arc;

use corediscover_agent_core::handle::Keys;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::{KeyRing, PlainText};
use corediscover_gossip::{Member, MemberStatus, ROLE_SERVER, TAG_KEYS, TAG_ROLE};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::TestApi;

const PATH: &str = "/v1/operator/keyring";

fn key(byte: u8) -> ClusterKey {
    ClusterKey::new(&[byte; 16]).unwrap()
}

fn body(key: &ClusterKey) -> String {
    json!({"Key": key.to_base64()}).to_string()
}

fn member(name: &str, role: &str, status: MemberStatus, ring: &KeyRing) -> Member {
    let tags =
        [(TAG_ROLE.to_owned(), role.to_owned()), (TAG_KEYS.to_owned(), ring.state().to_string())].into();
    Member { name: name.to_owned(), address: [10, 0, 0, 1].into(), port: 8301, tags, status, incarnation: 1 }
}

/// Starts a cluster with two alive members (a server and a client), which apply each keyring immediately, and
/// one failed server, which keeps the initial keyring.
async fn cluster() -> (TestApi, JoinSet<()>) {
    let subject = TestApi::start().await;
    let first = KeyRing::new(key(1));
    let (keys, members, asleep) = (subject.keys.clone(), subject.members.clone(), first.clone());
    let take = move |ring: &KeyRing| {
        members.set(vec![
            member("n1", ROLE_SERVER, MemberStatus::Alive, ring),
            member("n2", "node", MemberStatus::Alive, ring),
            member("n3", ROLE_SERVER, MemberStatus::Failed, &asleep),
        ]);
        keys.set(Keys { ring: Some(Arc::new(ring.clone())), demanded: true });
    };
    take(&first);
    let mut offers = subject.keys.offers();
    let mut running = JoinSet::new();
    running.spawn(async move {
        while offers.changed().await.is_ok() {
            if let Some(ring) = offers.borrow_and_update().as_deref() {
                take(ring);
            }
        }
    });
    (subject, running)
}

#[tokio::test]
async fn keys_are_listed_and_changed_as_in_consul() {
    let (subject, _running) = cluster().await;
    let mut client = subject.connect().await;
    assert_eq!(client.send("POST", PATH, &body(&key(2))).await.status, 200);
    let listed: Value = serde_json::from_str(subject.get(PATH).await.text()).unwrap();
    let (one, two) = (key(1).to_base64(), key(2).to_base64());
    let pool = |wan: bool, count: usize| {
        let (keys, primary) = (json!({&one: count, &two: count}), json!({&one: count}));
        json!({"WAN": wan, "Datacenter": "dc1", "Segment": "", "Keys": keys, "PrimaryKeys": primary,
            "NumNodes": count})
    };
    assert_eq!(listed, json!([pool(true, 1), pool(false, 2)]));
    let reply = client.send("DELETE", PATH, &body(&key(1))).await;
    assert!(reply.text().contains("\t* n2: Removing the primary key is not allowed\n"), "{}", reply.text());
    let reply = client.send("PUT", PATH, &body(&key(3))).await;
    assert!(reply.text().contains("\t* n1.dc1: Requested key is not in the keyring\n"), "{}", reply.text());
    assert_eq!(client.send("PUT", PATH, &body(&key(2))).await.status, 200);
    let reply = client.send("POST", PATH, r#"{"Key": "short"}"#).await;
    assert!(reply.text().contains("WAN error: illegal base64 data at input byte 4\n"), "{}", reply.text());
}

#[tokio::test]
async fn removing_the_last_key_of_a_failed_server_requires_force() {
    let (subject, _running) = cluster().await;
    let mut client = subject.connect().await;
    client.send("POST", PATH, &body(&key(2))).await;
    client.send("PUT", PATH, &body(&key(2))).await;
    let reply = client.send("DELETE", PATH, &body(&key(1))).await;
    assert!(
        reply.status == 500 && reply.text().contains("n3 has none of the remaining keys"),
        "{}",
        reply.text()
    );
    assert_eq!(client.send("DELETE", &format!("{PATH}?force"), &body(&key(1))).await.status, 200);
    let ring = subject.keys.current().ring.unwrap();
    assert_eq!(ring.keys().collect::<Vec<_>>(), [&key(2)]);
}

#[tokio::test]
async fn plain_text_can_be_allowed_and_refused() {
    let (subject, _running) = cluster().await;
    for (word, wanted) in [("allow", PlainText::Allowed), ("refuse", PlainText::Refused)] {
        subject.expect_put(&format!("{PATH}/plain-text/{word}"), "", 200, "").await;
        assert_eq!(subject.keys.current().ring.unwrap().plain(), wanted);
    }
    assert_eq!(subject.put(&format!("{PATH}/plain-text/x"), "").await.status, 400);
}

#[tokio::test]
async fn begin_installs_the_first_encryption_key() {
    let subject = TestApi::start().await;
    let (keys, mut offers) = (subject.keys.clone(), subject.keys.offers());
    let mut running = JoinSet::new();
    running.spawn(async move {
        offers.changed().await.unwrap();
        let ring = offers.borrow().clone();
        keys.set(Keys { ring, demanded: false });
    });
    let path = format!("{PATH}/begin");
    assert_eq!(subject.put(&path, r#"{"Key": "short"}"#).await.status, 400);
    subject.expect_put(&path, &body(&key(1)), 200, "").await;
    let ring = subject.keys.current().ring.unwrap();
    assert_eq!((ring.primary(), ring.plain()), (&key(1), PlainText::Ending));
    subject.expect_put(&path, &body(&key(1)), 200, "").await;
    let reply = subject.put(&path, &body(&key(2))).await;
    assert!(reply.status == 400 && reply.text().contains("`keyring --install`"), "{}", reply.text());
}
