//! `doctor` finds faults of the container network that are really caused, and nothing once they are repaired.

use serde_json::Value;

use super::UNIT;
use super::outages::FLUSH_RULES;
use crate::doctor::run_doctor;
use crate::host::Host as _;
use crate::machines::{Machine, TIMEOUT};
use crate::wait::until_ok;

const BLOCKED_PORT: &str = "INPUT -p udp --dport 8303 -j DROP";
/// A route to a part of the range that no network uses yet.
const OVERLAPPING_ROUTE: &str = "10.191.7.0/24 dev eth0";

pub(super) fn finds_each_fault(machine: &Machine) {
    until_findings(machine, "no finding", <[Value]>::is_empty);

    machine.shell(&format!("iptables -w -I {BLOCKED_PORT}"));
    for finding in until_reported(machine, &["UDP port 8303"]) {
        machine.shell(finding["fix"].as_str().unwrap());
    }

    // A running unit would repair the MTU and the rules before `doctor` finds them.
    machine.shell(&format!("systemctl stop {UNIT}"));
    machine.shell("ip link set wg-corediscover mtu 1500");
    machine.shell(&format!("ip route add {OVERLAPPING_ROUTE}"));
    machine.shell(FLUSH_RULES);
    until_reported(machine, &["MTU", "overlaps", "firewall rules"]);

    machine.shell(&format!("ip route delete {OVERLAPPING_ROUTE} && systemctl start {UNIT}"));
    until_findings(machine, "no finding", <[Value]>::is_empty);
}

/// Waits until each phrase is in the symptom of a finding that has a fix.
#[track_caller]
fn until_reported(machine: &Machine, phrases: &[&str]) -> Vec<Value> {
    until_findings(machine, &format!("{phrases:?}"), |findings| {
        phrases.iter().all(|phrase| {
            findings.iter().any(|finding| {
                finding["symptom"].as_str().unwrap().contains(phrase)
                    && !finding["fix"].as_str().unwrap().is_empty()
            })
        })
    })
}

/// Waits until `wanted` accepts the findings of the network's checks, and returns them.
#[track_caller]
fn until_findings(machine: &Machine, expected: &str, wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    until_ok(TIMEOUT, || {
        let (_, all) = run_doctor(machine, &["corediscover", "doctor", "--json"]);
        let findings: Vec<Value> = all
            .into_iter()
            .filter(|(check, _)| check.starts_with("network"))
            .map(|(_, finding)| finding)
            .collect();
        wanted(&findings)
            .then(|| findings.clone())
            .ok_or_else(|| format!("{}: expected {expected}: {findings:#?}", machine.name))
    })
}
