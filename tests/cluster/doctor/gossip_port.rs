//! A firewall on one machine blocks the gossip port but not RPC.

use super::{INSTALLED, expect_finding, run_fix, sh, until_healthy};
use crate::machines::{Machine, TIMEOUT};
use crate::wait::eventually;

/// Each blocked direction, with the iptables chains that block it.
const DIRECTIONS: [(&str, &[&str]); 3] =
    [("incoming", &["INPUT"]), ("outgoing", &["OUTPUT"]), ("incoming and outgoing", &["INPUT", "OUTPUT"])];

/// Adds (`-I`) or removes (`-D`) the rules.
fn firewall(machine: &Machine, action: &str, chains: &[&str]) {
    for chain in chains {
        for protocol in ["udp", "tcp"] {
            sh(machine, &format!("iptables -w {action} {chain} -p {protocol} --dport 8301 -j DROP"));
        }
    }
}

/// On the blocked machine, `doctor` prints firewall rules that fix the problem. On another machine, it names
/// the blocked machine, port and direction. Both exclude the blocked machine from the fault tolerance.
pub(super) fn blocked_in_each_direction(machine: &Machine, other: &Machine) {
    for (direction, chains) in DIRECTIONS {
        firewall(machine, "-I", chains);
        let symptom = format!(
            "{} is cut off from gossip: its firewall drops {direction} packets for port 8301 (UDP and TCP)",
            machine.name
        );
        let there = expect_finding(other, "cluster", "error", &symptom);
        assert!(there.starts_with(&format!("{INSTALLED} doctor # on {}", machine.name)), "{there}");
        for observer in [machine, other] {
            eventually(TIMEOUT, &format!("{} reports a fault tolerance of 0", observer.name), || {
                let status = String::from_utf8(observer.try_run(&[INSTALLED, "status"]).stdout).unwrap();
                status.contains(" 3 voters, 0 may fail\n").then_some(())
            });
        }
        let fix = expect_finding(machine, "cluster", "error", &symptom);
        run_fix(machine, &fix);
        until_healthy(machine);
        until_healthy(other);
        firewall(machine, "-D", chains);
        sh(machine, &fix.replace(" -I ", " -D "));
    }
    until_healthy(machine);
}
