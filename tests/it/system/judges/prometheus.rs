//! Prometheus discovers changing targets through DNS and the catalog, and scrapes the agent's metrics.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::conda_program;
use crate::manual::page;
use crate::support::machine::{Machine, TIMEOUT, formed, request};
use crate::support::{Running, bare_command, eventually};

/// Not Prometheus' default port, which an instance started by its package may be using.
const PORT: u16 = 19090;

/// The Prometheus configuration as JSON, which is valid YAML.
fn settings(agent: &str) -> Value {
    json!({
        "global": { "scrape_interval": "1s" },
        "scrape_configs": [
            {
                "job_name": "services",
                "dns_sd_configs": [{
                    "names": ["scraped.web.service.consul", "scraped.shop.service.consul"], "refresh_interval": "1s",
                }],
            },
            {
                "job_name": "agents",
                "metrics_path": "/v1/agent/metrics",
                "params": { "format": ["prometheus"] },
                "static_configs": [{ "targets": [agent] }],
            },
        ],
    })
}

/// A Prometheus process on an agent's machine.
struct Prometheus<'a> {
    machine: &'a Machine,
    _process: Running,
    _folder: TempDir,
}

impl<'a> Prometheus<'a> {
    fn start(machine: &'a Machine, mut command: Command, settings: &Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("prometheus.yml");
        serde_json::to_writer(File::create(&path).unwrap(), settings).unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        command
            .arg(format!("--config.file={}", path.display()))
            .arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()))
            .arg(format!("--web.listen-address={}", machine.socket(PORT)))
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self { machine, _process: Running::start("prometheus", &mut command), _folder: dir }
    }

    fn ask(&self, path: &str) -> Option<Value> {
        let (status, _, body) = request(self.machine.socket(PORT), "GET", path, b"")?;
        let response: Value = serde_json::from_slice(&body).ok()?;
        (status == 200).then(|| response["data"].clone())
    }

    /// Waits until the targets of the job `services` have these ports; returns the targets.
    #[track_caller]
    fn watches(&self, ports: &[&str]) -> Vec<Value> {
        eventually(TIMEOUT, &format!("Prometheus has targets on the ports {ports:?}"), || {
            let mut targets = self.ask("/api/v1/targets?state=active")?["activeTargets"].as_array()?.clone();
            targets.retain(|target| target["labels"]["job"] == "services");
            let instances: BTreeSet<&str> = targets
                .iter()
                .filter_map(|target| target["labels"]["instance"].as_str()?.split(':').next_back())
                .collect();
            instances.iter().eq(ports).then(|| targets.clone())
        })
    }
}

fn register(machine: &Machine, name: &str, port: u16, tag: &str) {
    let service = json!({
        "Name": name, "Address": machine.address.to_string(), "Port": port, "Tags": [tag], "Meta": { "team": "shop" },
    });
    assert!(machine.put("/v1/agent/service/register", &service.to_string()));
}

/// Debian's Prometheus is built without `consul_sd_configs`.
#[test]
fn prometheus_follows_the_catalog_by_consul_sd_configs() {
    let server = Machine::agent("m1", &["-server", "-bootstrap", "-node-meta", "rack:a"]).started();
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    let settings = json!({
        "scrape_configs": [{
            "job_name": "services",
            "consul_sd_configs": [{
                "server": client.socket(8500).to_string(), "tags": ["scraped"], "node_meta": { "rack": "a" },
                "refresh_interval": "100ms",
            }],
            "relabel_configs": [{ "source_labels": ["__meta_consul_health"], "regex": "passing", "action": "keep" }],
        }],
    });
    let prometheus = Prometheus::start(&client, bare_command(&conda_program("prometheus")), &settings);

    register(&server, "web", 8001, "scraped");
    let found = &prometheus.watches(&["8001"])[0]["discoveredLabels"];
    for (label, value) in [
        ("address", server.address.to_string().as_str()),
        ("dc", "dc1"),
        ("metadata_rack", "a"),
        ("node", "m1"),
        ("service", "web"),
        ("service_id", "web"),
        ("service_metadata_team", "shop"),
        ("service_port", "8001"),
        ("tags", ",scraped,"),
    ] {
        assert_eq!(found[format!("__meta_consul_{label}")], value, "{label}: {found}");
    }

    register(&server, "other-tag", 8002, "other");
    register(&client, "other-rack", 8003, "scraped");
    register(&server, "shop", 8004, "scraped");
    prometheus.watches(&["8001", "8004"]);
    assert!(server.put("/v1/agent/service/maintenance/shop?enable=true", ""));
    prometheus.watches(&["8001"]);
    assert!(server.put("/v1/agent/service/maintenance/shop?enable=false", ""));
    assert!(server.put("/v1/agent/service/deregister/web", ""));
    prometheus.watches(&["8004"]);
}

#[test]
fn prometheus_follows_services_and_reads_the_agents_metrics() {
    let settings_of_agent = "telemetry { prometheus_retention_time = \"60s\" }\nports { dns = 53 }";
    let machine = Machine::agent("m1", &["-server", "-bootstrap", "-hcl", settings_of_agent]).started();
    formed(&[&machine], 1);
    let mut resolver = tempfile::NamedTempFile::new().unwrap();
    writeln!(resolver, "nameserver {}", machine.address).unwrap();
    let mut command = bare_command("unshare");
    command
        .args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/resolv.conf && exec prometheus \"$@\""])
        .arg(resolver.path());
    let prometheus = Prometheus::start(&machine, command, &settings(&machine.socket(8500).to_string()));

    register(&machine, "web", 8001, "scraped");
    prometheus.watches(&["8001"]);
    register(&machine, "hidden", 8002, "other");
    register(&machine, "shop", 8003, "scraped");
    prometheus.watches(&["8001", "8003"]);
    assert!(machine.put("/v1/agent/service/deregister/web", ""));
    prometheus.watches(&["8003"]);

    eventually(TIMEOUT, "Prometheus has scraped that this server is the leader", || {
        let found = prometheus.ask("/api/v1/query?query=consul_server_isLeader")?;
        (found["result"][0]["value"][1] == "1").then_some(())
    });

    let manual = page("monitoring");
    let (_, table) = manual.split_once("The five graphs that matter:\n\n").unwrap();
    let rows = table.lines().take_while(|line| line.starts_with('|')).skip(2);
    let graphs: Vec<&str> = rows.map(|row| row.split('`').nth(1).unwrap()).collect();
    assert_eq!(graphs.len(), 5, "{graphs:?}");
    for graph in graphs {
        let encoded: String = graph.bytes().map(|byte| format!("%{byte:02X}")).collect();
        eventually(TIMEOUT, &format!("Prometheus has a value for {graph}"), || {
            // Timings cover only the last minute, so cause a new write.
            assert!(machine.put("/v1/kv/drawn", "x"));
            let found = prometheus.ask(&format!("/api/v1/query?query={encoded}"))?;
            let value: f64 = found["result"][0]["value"][1].as_str()?.parse().ok()?;
            value.is_finite().then_some(())
        });
    }
}
