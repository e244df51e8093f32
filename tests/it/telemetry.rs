//! Tests that Prometheus and statsd metrics have the names that Consul dashboards use, and that a real
//! statsd server computes the right values.

use std::fs::File;
use std::io::Write as _;
use std::net::{SocketAddr, UdpSocket};
use std::process::Stdio;
use std::time::Instant;

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, bare_command, eventually, loopback};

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

/// collectd with its statsd plugin. Each second, it appends its results to CSV files.
struct Collectd {
    address: SocketAddr,
    _process: Running,
    dir: tempfile::TempDir,
}

impl Collectd {
    fn start() -> Self {
        // collectd refuses to write below a directory whose name starts with a dot, as the default name does.
        let (host, dir) = (loopback(), tempfile::TempDir::with_prefix("collectd").unwrap());
        let base = dir.path().display();
        let settings = format!(
            r#"Hostname "test"
BaseDir "{base}"
Interval 1
LoadPlugin statsd
LoadPlugin csv
<Plugin statsd>
  Host "{host}"
  Port "8125"
  DeleteTimers true
  TimerPercentile 50
  TimerSum true
  TimerCount true
</Plugin>
<Plugin csv>
  DataDir "{base}"
</Plugin>
"#
        );
        let path = dir.path().join("collectd.conf");
        File::create(&path).unwrap().write_all(settings.as_bytes()).unwrap();
        let mut command = bare_command("/usr/sbin/collectd");
        command.args(["-f", "-C"]).arg(&path).stdout(Stdio::null());
        let process = Running::start("collectd (Debian package `collectd-core`)", &mut command);
        let collectd = Self { address: SocketAddr::from((host, 8125)), _process: process, dir };
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        eventually(TIMEOUT, "collectd receives metrics", || {
            socket.send_to(b"ready:1|g\n", collectd.address).unwrap();
            collectd.values("gauge-ready").pop()
        });
        collectd
    }

    /// All values of a series so far. Durations are in seconds.
    fn values(&self, series: &str) -> Vec<f64> {
        let files = std::fs::read_dir(self.dir.path().join("test/statsd")).into_iter().flatten().flatten();
        // Each day has its own file.
        let files = files.filter(|file| file.file_name().to_string_lossy().starts_with(series));
        let content: String = files.map(|file| std::fs::read_to_string(file.path()).unwrap()).collect();
        content.lines().filter_map(|line| line.split_once(',')?.1.parse().ok()).collect()
    }
}

mod system {
    use super::*;

    #[test]
    fn collectd_computes_the_right_count_mean_and_median_of_a_timer() {
        const QUERIES: u32 = 20;
        let collectd = Collectd::start();
        let settings = format!(
            r#"telemetry {{ prometheus_retention_time = "60s" statsd_address = "{}" }}"#,
            collectd.address
        );
        let machine = Machine::agent("timed", &["-server", "-bootstrap", "-hcl", &settings]).started();
        formed(&[&machine], 1);
        assert!(machine.put("/v1/kv/key", "x"));
        // The index is never reached, so each blocking query lasts at least its wait time.
        let path = "/v1/kv/key?stale&index=1000000&wait=100ms";
        let mut longest = 0.0_f64;
        for _ in 0..QUERIES {
            let start = Instant::now();
            let (status, ..) = machine.request("GET", path, b"").unwrap();
            assert_eq!(status, 200);
            longest = longest.max(start.elapsed().as_secs_f64());
        }

        let series = |kind: &str, statistic: &str| {
            collectd.values(&format!("{kind}-consul.api.http.GET.v1_kv_-{statistic}"))
        };
        let medians = eventually(TIMEOUT, "collectd has the same count and sum as the agent", || {
            let page = String::from_utf8(machine.read("/v1/agent/metrics?format=prometheus").1).unwrap();
            let seconds = value(&page, r#"consul_api_http_sum{method="GET",path="v1_kv_"}"#)? / 1000.0;
            let counts = series("gauge", "count");
            let (count, sum): (f64, f64) = (counts.iter().sum(), series("latency", "sum").iter().sum());
            let medians = series("latency", "percentile-50");
            let is_right = (count - f64::from(QUERIES)).abs() < 0.5 && (sum / seconds - 1.0).abs() < 0.07;
            (is_right && medians.len() == counts.len()).then_some(medians)
        });
        // The agent and collectd each round a value.
        for duration in medians.into_iter().chain(series("latency", "average")) {
            assert!(
                (0.09..longest * 1.1).contains(&duration),
                "{duration} s; the longest query took {longest} s"
            );
        }
    }
}
