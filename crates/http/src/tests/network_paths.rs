//! Tests of `/v1/network` and of the release of peers by `force-leave`.

use corediscover_catalog::network::{ContainerNetwork, Join, JoinRequest, NetworkCommand, Settings};
use corediscover_catalog::state::{Command, TableCommand};

use super::TestApi;
use super::permissions::MANAGEMENT;

fn join_request(letter: char) -> JoinRequest {
    JoinRequest {
        public_key: format!("{letter}{}=", "A".repeat(42)),
        settings: Settings::default(),
        previous_slot: None,
    }
}

#[tokio::test]
async fn requests_without_an_effect_write_no_log_entry() {
    let subject = TestApi::guarded().await;
    let before = subject.replica.load().index();
    subject.manage("DELETE", "/v1/network/peer", "").await;
    let unknown = subject.send_as(MANAGEMENT, "PUT", "/v1/agent/force-leave/unknown", "").await;
    assert!(unknown.text().contains("No node found"), "{}", unknown.text());
    assert_eq!(subject.replica.load().index(), before);
    let body = serde_json::to_string(&join_request('B')).unwrap();
    for _ in 0..2 {
        subject.manage("PUT", "/v1/network/peer", &body).await;
        let topology = subject.manage("GET", "/v1/network/topology?index=1", "").await;
        assert_eq!(topology.header("X-Consul-Index").unwrap(), (before + 1).to_string());
        assert_eq!(subject.replica.load().index(), before + 1);
    }
}

#[tokio::test]
async fn force_leave_releases_all_peers_of_a_name_that_gossip_has_forgotten() {
    let subject = TestApi::guarded().await;
    for (letter, node) in [('B', "gone"), ('C', "gone"), ('D', "gone.example.com")] {
        let endpoint = ([192, 0, 2, 1], 8303).into();
        let join =
            Join { incarnation: letter.into(), node: node.into(), endpoint, request: join_request(letter) };
        let command = TableCommand::ContainerNetwork(NetworkCommand::Join(Box::new(join)));
        subject.consensus.apply(&Command::Table(command)).unwrap();
    }
    for (node, remaining) in [("gone", 1), ("gone.example.com", 0)] {
        subject.manage("PUT", &format!("/v1/agent/force-leave/{node}"), "").await;
        assert_eq!(subject.replica.load().table::<ContainerNetwork>().peers().count(), remaining);
    }
}
