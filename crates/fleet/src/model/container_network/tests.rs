//! Tests the plan for the container network.

use corediscover_provision::model::spec_file;

use super::{NetworkFacts, NetworkOptions, Settings, Step, plan};
use crate::model::probe::output_of;

const READY: &str = "iproute2 iptables module";

fn machine(flags: &str, routes: &str) -> NetworkFacts {
    let fields: Vec<_> = flags.split(' ').map(|flag| (flag, "")).chain([("routes", routes)]).collect();
    NetworkFacts::read("host-1", &output_of(&fields))
}

fn member(settings: &str) -> NetworkFacts {
    NetworkFacts { options: options(settings), ..machine(&format!("{READY} enabled state"), "") }
}

fn options(text: &str) -> NetworkOptions {
    spec_file::read(text).unwrap().network
}

#[test]
fn new_machines_inherit_the_network_and_members_change_only_with_a_flag() {
    let settings = "network_port: 9000\nnetwork_mtu: 1300";
    let machines =
        [member(settings), machine(READY, ""), NetworkFacts { is_new: true, ..machine(READY, "") }];
    let running = Some(Settings { port: 9000, ..Settings::default() });
    let steps = |flags: &str| plan(options(flags), running, &machines).unwrap().steps;
    assert_eq!(steps(""), [Step::Keep, Step::Skip, Step::Install(options(settings))]);
    assert_eq!(steps("network: true"), [Step::Install(options("network: true").over(options(settings))); 3]);
    assert_eq!(steps("network: false"), [Step::Remove, Step::Skip, Step::Skip]);
}

#[test]
fn new_machines_inherit_the_network_of_unlisted_members() {
    let machines = [machine(READY, ""), NetworkFacts { is_new: true, ..machine(READY, "") }];
    let steps = |running| plan(options(""), running, &machines).unwrap().steps;
    assert_eq!(steps(Some(Settings::default())), [Step::Skip, Step::Install(options(""))]);
    assert_eq!(steps(None), [Step::Skip; 2]);
}

#[test]
fn settings_of_a_running_network_cannot_change() {
    let refusal = plan(options("network_port: 9000"), Some(Settings::default()), &[member("")]).unwrap_err();
    assert!(refusal.to_string().contains("--network-port 8303"), "{refusal}");
}

#[test]
fn missing_prerequisites_are_named() {
    for (present, instead, reason) in [
        ("module", "module podman", "Podman"),
        ("module", "none", "the kernel has no WireGuard, and wireguard-go needs /dev/net/tun"),
    ] {
        let machines = [machine(&READY.replace(present, instead), "")];
        let refusal = plan(options("network: true"), None, &machines).unwrap_err();
        assert!(refusal.to_string().contains(&format!("host-1: {reason}")), "{refusal}");
    }
}

#[test]
fn only_foreign_routes_that_overlap_the_range_are_refused() {
    for (route, is_refused) in [
        ("10.0.0.0/8 via 192.168.0.1 dev eth0", true),
        ("10.189.0.7 dev tun0 table 52", true),
        ("blackhole 10.190.0.0/24", true),
        ("10.192.0.0/14 dev eth0", false),
        ("0.0.0.0/1 dev tun0", false),
        ("default via 10.188.0.1 dev eth0", false),
        ("unreachable 10.188.0.0/14 proto 83", false),
        ("local 10.188.0.1 dev br-core0abc0000 table local proto kernel", false),
    ] {
        assert_eq!(
            plan(options("network: true"), None, &[machine(READY, route)]).is_err(),
            is_refused,
            "{route}"
        );
    }
}
