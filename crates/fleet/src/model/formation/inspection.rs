//! The probe that collects a machine's [`Facts`], and the interpretation of its fields.

use std::net::{IpAddr, SocketAddr};

use corediscover_base::names::ClusterId;
use corediscover_base::version::own_version;
use corediscover_catalog::acl::SecurityStatus;
use corediscover_doctor::model::docker::make_group;
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::tokens::TOKENS;
use corediscover_provision::model::{spec_file, units};
use corediscover_resolver::model::version;
use serde_json::Value;

use super::facts::{Facts, MemberView};
use super::prerequisites::DOCKER_SOCKET;
use crate::model::networks::Networks;
use crate::model::probe::{self, Report, property};
use crate::model::release::parse_version;

/// Shell script that runs as root on a machine and prints its state for [`Facts::read`].
pub const SCRIPT: &str = probe::script!("formation.sh");

impl Facts {
    /// Adds the output of [`SCRIPT`].
    pub fn read(&mut self, output: &str) {
        let report = Report::parse(output.as_bytes());
        self.read_system(&report);
        self.read_container_engine(&report);
        self.read_configuration(&report);
        self.read_cluster(&report);
        self.read_agent(&report);
        self.read_units(&report);
    }

    fn read_system(&mut self, report: &Report<'_>) {
        self.networks = Networks::parse(&report.text("addresses"), &report.text("routes"));
        report.text("boot-id").trim().clone_into(&mut self.boot_id);
        self.systemd = version(&report.text("systemd"));
        self.selinux = report.has("selinux");
        self.haproxy = report.has("haproxy");
        self.resolved = report.has("resolved");
    }

    fn read_container_engine(&mut self, report: &Report<'_>) {
        self.docker = report.has("docker");
        self.podman = report.has("podman");
        self.group_fix = report
            .has("lacks-docker-group")
            .then(|| make_group(DOCKER_SOCKET, report.has("engine-is-podman")));
        self.podman_lacks_dns = report.has("podman-lacks-dns");
    }

    fn read_configuration(&mut self, report: &Report<'_>) {
        // An edited file may have Windows line endings, or lack the last one.
        let file = |name: &str| format!("{}\n", report.text(name)).replace("\r\n", "\n");
        self.unit = Some(file("unit")).filter(|unit| !unit.trim().is_empty());
        // A damaged file is reported by the agent, which does not start with it.
        self.settings = spec_file::read(&file("settings")).unwrap_or_default();
        self.wan = spec_file::read(&file("wan")).unwrap_or_default().wan;
    }

    fn read_cluster(&mut self, report: &Report<'_>) {
        // A damaged file counts as empty, as it does for the agent.
        let [bootstrap, peers, members] = ["bootstrap", "peers", "members"]
            .map(|name| serde_json::from_str::<Value>(&report.text(name)).unwrap_or_default());
        // A member keeps its node name when its host name changes, but a clone with another machine-id does not.
        let is_own = report.text("node-name-owner").split_whitespace().all(|id| id == self.machine_id);
        if let Some(name) = report.text("node-name").lines().find(|line| is_own && !line.is_empty()) {
            name.clone_into(&mut self.hostname);
        }
        let own = elements(&members).find(|member| member["name"] == self.hostname);
        let own_tag = |name: &str| own?["tags"][name].as_str();
        self.agent_version = own_tag("build").map(|build| own_version(build).to_owned());
        self.cluster =
            own_tag("cluster").and_then(|id| id.parse().ok()).or_else(|| saved_cluster(&bootstrap));
        self.remembers = elements(&peers["data"]).filter_map(ip_of).collect();
        self.members = elements(&members).filter_map(live_member).collect();
    }

    fn read_agent(&mut self, report: &Report<'_>) {
        let security = serde_json::from_str::<SecurityStatus>(&report.text("security"));
        self.security = security.ok().map(|status| status.mode);
        self.version = parse_version(&report.text("version")).map(str::to_owned);
        self.runs = report.has("agent");
        self.denies = report.has("denies");
        self.stale = report.has("stale-agent") || !report.text("stale-units").is_empty();
    }

    fn read_units(&mut self, report: &Report<'_>) {
        let installed = report.text("installed-units");
        let is_installed = |unit: &&str| installed.lines().any(|name| name == *unit);
        // The proxy's unit is left out, so that it is written and enabled again whenever it is requested.
        self.units = units::ALL.into_iter().chain([TOKENS]).filter(is_installed).collect();
        self.enabled = enabled_units(report, |_| true);
        self.down = enabled_units(report, is_down);
        self.starting = enabled_units(report, is_starting);
        self.restarting = enabled_units(report, is_restarting);
    }
}

/// Our enabled units whose systemd properties satisfy `predicate`.
fn enabled_units(report: &Report<'_>, predicate: fn(&str) -> bool) -> Vec<&'static str> {
    let matches = |unit: &&str| {
        report.all("enabled-unit").any(|value| {
            value.split_once('\n').is_some_and(|(name, properties)| name == *unit && predicate(properties))
        })
    };
    units::ALL.into_iter().chain([PROXY, TOKENS]).filter(matches).collect()
}

fn is_starting(properties: &str) -> bool {
    let has_job = property(properties, "Job").starts_with(|digit| matches!(digit, '1'..='9'));
    has_job || property(properties, "ActiveState") == "activating"
}

fn is_restarting(properties: &str) -> bool {
    property(properties, "SubState").starts_with("auto-restart")
}

fn is_down(properties: &str) -> bool {
    // The result is also `no` if systemd has never evaluated the unit's conditions.
    let was_skipped = property(properties, "ConditionResult") == "no"
        && property(properties, "ConditionTimestampMonotonic") != "0";
    match property(properties, "ActiveState") {
        _ if is_starting(properties) => false,
        "failed" => true,
        "inactive" => !was_skipped,
        _ => false,
    }
}

/// The cluster in the agent's bootstrap record. An accepted proposal applies only once its cluster has formed.
fn saved_cluster(record: &Value) -> Option<ClusterId> {
    let formed = record["accepted"]["cluster_id"].as_str().filter(|_| record["born"] == true);
    record["cluster"].as_str().or(formed)?.parse().ok()
}

fn live_member(row: &Value) -> Option<MemberView> {
    let member = MemberView { hostname: row["name"].as_str()?.to_owned(), address: ip_of(&row["address"])? };
    (row["status"] == "alive").then_some(member)
}

fn ip_of(socket_address: &Value) -> Option<IpAddr> {
    Some(socket_address.as_str()?.parse::<SocketAddr>().ok()?.ip())
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
