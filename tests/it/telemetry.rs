//! Tests that Prometheus and statsd metrics have the names that Consul dashboards use.

use std::net::UdpSocket;

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// The value of a metric in the Prometheus text format.
fn value(page: &str, metric: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn exports_server_metrics_to_prometheus_and_statsd() {
    let statsd = UdpSocket::bind("127.0.0.1:0").unwrap();
    statsd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let text = format!(
        r#"telemetry {{ prometheus_retention_time = "60s" statsd_address = "{}" metrics_prefix = "consul" }}"#,
        statsd.local_addr().unwrap()
    );
    let machine = Machine::agent("measured", &["-server", "-bootstrap", "-hcl", &text]).started();
    formed(&[&machine], 1);
    for number in 0..5 {
        assert!(machine.put(&format!("/v1/kv/key-{number}"), "x"));
    }
    assert_eq!(machine.dig(&["measured.node.consul"]), [machine.address.to_string()]);
    assert!(
        machine.get("/v1/catalog/service/web").is_some() && machine.get("/v1/health/service/web").is_some()
    );

    let page = || {
        let (status, _, body) = machine.request("GET", "/v1/agent/metrics?format=prometheus", b"")?;
        assert_eq!(status, 200);
        Some(String::from_utf8(body).unwrap())
    };
    let page = eventually(TIMEOUT, "autopilot reports the server as healthy", || {
        page().filter(|page| value(page, "consul_autopilot_healthy") == Some(1.0))
    });
    for (metric, wanted) in [
        ("consul_server_isLeader", 1.0),
        ("consul_raft_state_leader", 1.0),
        ("consul_kvs_apply_count", 5.0),
        ("consul_state_kv_entries{datacenter=\"dc1\"}", 5.0),
        ("consul_members_servers{datacenter=\"dc1\"}", 1.0),
        ("consul_api_http_count{method=\"PUT\",path=\"v1_kv_\"}", 5.0),
        ("consul_dns_domain_query_count", 1.0),
        ("consul_catalog_service_query", 1.0),
        ("consul_health_service_query", 1.0),
    ] {
        assert_eq!(value(&page, metric), Some(wanted), "{metric}\n{page}");
    }
    let median = value(&page, "consul_raft_commitTime{quantile=\"0.5\"}").unwrap();
    assert!(median > 0.0 && median < 60_000.0, "{median} ms");

    let mut datagram = [0; 2048];
    eventually(TIMEOUT, "statsd receives this machine's gauges", || {
        let length = statsd.recv(&mut datagram).unwrap();
        let text = std::str::from_utf8(&datagram[..length]).unwrap();
        text.lines().any(|line| line.ends_with(".server.isLeader:1|g")).then_some(())
    });
}
