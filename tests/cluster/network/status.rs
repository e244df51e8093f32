//! Reads the state of the container network on a machine, and prints it when a test fails.

use std::collections::BTreeSet;
use std::io::Write as _;

use serde_json::Value;

use super::API;
use crate::host::Host;
use crate::machines::TIMEOUT;
use crate::wait::until_ok;

/// Not every provisioning method puts the binary on the `PATH`, and the Debian package has none in `/opt/bin`.
const STATUS: &str = "PATH=$PATH:/opt/bin corediscover network status";
const STATE: &str = "ip -brief address; ip route; iptables-save -c
    timeout 10 docker network ls; timeout 10 docker ps -a
    journalctl --no-pager -o short-monotonic -n 40 -u corediscover-network -u corediscover-wireguard
    journalctl --no-pager -o short-monotonic -n 10 -u docker";
/// Prints everything that the container network creates. It fails if a listing fails.
const LEFTOVERS: &str = r#"set -e
    state=$(ip -brief link && ip route show table all && iptables-save)
    echo "$state" | grep -e wg-corediscover -e br-core -e 'proto 83' -e COREDISCOVER -e ' 10\.188\.' || true
    docker network ls --filter label=corediscover.network --format '{{.Name}}'
    systemctl list-units --no-legend 'corediscover-network*' 'corediscover-wireguard*'
    ss -Hlun 'sport = 8303'
    test ! -e /var/lib/corediscover-network || ls -A /var/lib/corediscover-network"#;

/// Prints the network's state on these machines if it is dropped during a panic.
pub(crate) struct Diagnostics<'a>(pub(crate) &'a [&'a dyn Host]);

impl Drop for Diagnostics<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for host in self.0 {
            let output = host.try_shell(&format!("exec 2>&1; set -x; {STATUS}; {STATE}"));
            let state = String::from_utf8_lossy(&output.stdout);
            // There is no other place to report that this failed.
            drop(writeln!(std::io::stderr().lock(), "--- {}: container network\n{state}", host.name()));
        }
    }
}

/// Returns the output of `network status --json`.
#[track_caller]
pub(crate) fn status(host: &dyn Host) -> Value {
    until_status(host, "a status", |_| true)
}

#[track_caller]
fn until_status(host: &dyn Host, expected: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    until_ok(TIMEOUT, || {
        let output = host.try_shell(&format!("{STATUS} --json"));
        let status = serde_json::from_slice(&output.stdout).ok().filter(&wanted);
        status.ok_or_else(|| format!("{}: expected {expected}: {output:?}", host.name()))
    })
}

/// Waits until each machine has no problem, has exactly the others as peers, and has had a handshake with each.
#[track_caller]
pub(crate) fn until_connected(hosts: &[&dyn Host]) {
    for host in hosts {
        let others: BTreeSet<&str> =
            hosts.iter().map(|other| other.name()).filter(|name| *name != host.name()).collect();
        until_status(*host, &format!("no problem, and handshakes with {others:?}"), |status| {
            let peers = status["peers"].as_array().unwrap();
            let names: BTreeSet<&str> = peers.iter().map(|peer| peer["node"].as_str().unwrap()).collect();
            status["problems"].as_array().unwrap().is_empty()
                && status["networks"][0]["containers"].is_u64()
                && names == others
                && peers.iter().all(|peer| peer["seconds_since_handshake"].is_u64())
        });
    }
}

/// Waits for a problem of this kind that has a fix, and whose message or fix contains `phrase`.
#[track_caller]
pub(super) fn until_problem(host: &dyn Host, kind: &str, phrase: &str) {
    until_status(host, &format!("a problem of the kind {kind} with `{phrase}`"), |status| {
        status["problems"].as_array().unwrap().iter().any(|problem| {
            problem["kind"] == kind && problem["fix"] != "" && problem.to_string().contains(phrase)
        })
    });
}

/// Reads the topology of a secured cluster with root's token.
#[track_caller]
pub(super) fn topology(host: &dyn Host) -> Value {
    let request =
        format!(r#"curl -fsS -H "X-Consul-Token: $(corediscover acl local-token)" {API}/network/topology"#);
    serde_json::from_str(&host.shell_until(&request, &|_| true)).unwrap()
}

/// Asserts that the machine has no device, route, rule, Docker network, process or key of the container network.
#[track_caller]
pub(crate) fn assert_removed(host: &dyn Host) {
    // The script fails while Docker restarts with new DNS settings.
    let leftovers = host.shell_until(LEFTOVERS, &|_| true);
    assert_eq!(leftovers, "", "{} has parts of the container network", host.name());
}
