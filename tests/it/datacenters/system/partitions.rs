//! Tests datacenters in network namespaces, with delay, loss and a partition between them.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::datacenters::{
    ENCRYPT, assert_contains, await_dns, await_route, register_web, response_code, run, send, until,
};
use crate::manual::lines;
use crate::support::machine::Machine;
use crate::support::netns::{Network, beside};
use crate::support::{Link, soak};

const ROUND_TRIP: Duration = Duration::from_millis(200);

#[test]
fn partition_keeps_local_requests_and_remote_names_working_and_heals_by_itself() {
    let [report, explain] = lines("When a datacenter is unreachable");
    let (_turn, network) = (beside(), Network::new(4, 1));
    // Machine 1 is the distant datacenter.
    let set_wan = |link: Link| [0, 2, 3].map(|other| network.links().set_both(1, other, link));
    let distant = Link { delay: ROUND_TRIP / 2, ..Link::default() };
    set_wan(distant);
    let join = network.address(0).to_string();
    let start = |number: usize, flags: &[&str]| {
        Machine::agent_at(
            &format!("m{number}"),
            network.address(number),
            network.launcher(number),
            &[&ENCRYPT, flags].concat(),
        )
        .started()
    };
    let [first, far, near] = [0, 1, 2].map(|number| {
        let datacenter = format!("dc{}", number + 1);
        start(
            number,
            &[
                "-server",
                "-bootstrap",
                "-datacenter",
                &datacenter,
                "-retry-join-wan",
                &join,
                "-hcl",
                r#"dns_config { max_stale = "1s" }"#,
            ],
        )
    });
    let client = start(3, &["-retry-join", &join]);
    let _inside = network.enter();
    register_web(&far, "10.2.0.1");
    register_web(&near, "10.3.0.1");
    for machine in [&client, &first] {
        await_dns(machine, "web.service.dc2.consul", &["10.2.0.1"]);
    }
    until("the nearer datacenter comes first", || {
        client.get("/v1/catalog/datacenters") == Some(json!(["dc1", "dc3", "dc2"]))
    });
    send(
        &client,
        "POST",
        "/v1/query",
        r#"{"Name": "shop", "Service": {"Service": "web", "Failover": {"NearestN": 2}}}"#,
    );
    await_dns(&client, "shop.query.consul", &["10.3.0.1"]);
    let timed = |method: &str, path: &str, bound: Duration| {
        let begin = Instant::now();
        let response = send(&client, method, path, "");
        soak::at_most(path, begin.elapsed(), bound);
        response
    };
    assert_eq!(timed("GET", "/v1/health/service/web?dc=dc2", ROUND_TRIP * 5 / 4).0, 200);

    set_wan(Link { cut: true, ..distant });
    register_web(&far, "10.2.0.2");
    let unreachable = (500, "Remote DC has no server currently reachable".to_owned());
    for bound in [Duration::from_secs(7), ROUND_TRIP] {
        assert_eq!(timed("PUT", "/v1/kv/local", ROUND_TRIP).0, 200);
        assert_eq!(timed("PUT", "/v1/kv/near?dc=dc3", ROUND_TRIP).0, 200);
        assert_eq!(client.dig(&["web.service.dc2.consul"]), ["10.2.0.1"]);
        assert_eq!(timed("GET", "/v1/catalog/nodes?dc=dc2", bound), unreachable);
    }
    assert_eq!(response_code(&client, "unused.service.dc2.consul"), "SERVFAIL");
    until("max_stale ends the stale answers", || {
        response_code(&first, "web.service.dc2.consul") == "SERVFAIL"
    });
    assert_eq!(client.dig(&["web.service.dc2.consul"]), ["10.2.0.1"]);
    assert_contains(&run(&client, &report, 1), "m0 cannot reach m1.dc2 at 10.77.0.2:8302");
    assert_contains(&run(&client, &explain, 1), "no server of dc2 is reachable");
    assert_contains(&run(&client, "corediscover members -wan -status failed", 0), "m1.dc2");
    assert_contains(&client.types("corediscover doctor").1, "allow TCP to the WAN port");

    set_wan(Link { loss: 0.05, ..distant });
    await_route(&far, "dc1");
    for machine in [&client, &first] {
        await_dns(machine, "web.service.dc2.consul", &["10.2.0.2"]);
    }
    assert!(client.put("/v1/kv/large?dc=dc2", &"x".repeat(70_000)));
    assert_eq!(far.read("/v1/kv/large?raw").1.len(), 70_000);
}
