//! Tests `fleet apply`, which rolls out settings to running machines one at a time.

use super::machine::{User, unused_address};
use super::up::Site;

/// Asserts that /proc/net/udp on the machine shows a socket on this loopback port.
#[track_caller]
fn assert_listens_on(site: &Site, number: usize, port: u16) {
    let sockets = site.ssh(number, &["cat", "/proc/net/udp"]);
    assert!(sockets.contains(&format!(" 0100007F:{port:04X} ")), "{port}: {sockets}");
}

#[test]
fn rollout_stops_at_the_first_machine_that_does_not_rejoin() {
    let site = Site::new(3);
    let (code, stdout, stderr) = site.up(3, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let file = |number: usize| site.machines[number].read("etc/corediscover/corediscover.yaml");
    let before = file(0);
    assert!(before.contains("dns_port: \"8600\"\n"), "{before}");
    let change = "10.77.0.1: dns_port: 8600 -> 8601\n10.77.0.2: dns_port: 8600 -> 8601\n10.77.0.3: dns_port: 8600 -> 8601\n";
    let (code, stdout, stderr) =
        site.fleet(&["--accept-new", "apply", "--set", "dns-port=8601", "--dry-run"], &[0, 1, 2]);
    assert_eq!((code, stdout.as_str(), file(0)), (0, change, before), "{stderr}");
    // The units that `fleet up` wrote must stay unchanged.
    let unit = |number: usize| site.machines[number].read("system/corediscover-agent.service");
    let units = [0, 1, 2].map(unit);
    let (code, stdout, stderr) = site.fleet(&["--accept-new", "apply", "--set", "dns-port=8601"], &[0, 1, 2]);
    assert_eq!((code, stdout.as_str()), (0, change), "{stderr}{}", site.machines[0].read("lib/agent.log"));
    for number in 0..3 {
        assert_listens_on(&site, number, 8601);
        assert!(file(number).contains("dns_port: \"8601\"\n"), "{}", file(number));
    }
    assert_eq!([0, 1, 2].map(unit), units);
    let (code, stdout, stderr) = site.fleet(&["--accept-new", "apply", "--set", "dns-port=8601"], &[0, 1, 2]);
    assert_eq!((code, stdout.as_str()), (0, ""), "{stderr}");
    assert!(stderr.contains("nothing to change"), "{stderr}");
    // `fleet up` also reads the setting from the settings file.
    let (code, _, stderr) = site.up(3, &["--dns-port", "8600"]);
    assert!(code == 1 && stderr.contains("with --dns-port 8601 instead of 8600"), "{stderr}");
    assert!(stderr.contains("corediscover fleet apply --set dns-port=8600"), "{stderr}");

    // Another process occupies the port on the second machine.
    let other = "setsid /opt/bin/corediscover agent -dev -bind 127.0.0.1 -dns-port 8602 -http-port -1 -server-port 18300 \
                 -serf-lan-port 18301 </dev/null >/dev/null 2>&1 & \
                 until grep -q ':219A ' /proc/net/udp; do sleep 0.1; done";
    site.ssh(1, &["sh", "-c", other]);
    let (code, _, stderr) =
        site.fleet(&["--accept-new", "apply", "--set", "dns-port=8602", "--wait", "60s"], &[0, 1, 2]);
    assert_eq!(code, 1, "{stderr}");
    let expected = "stopped at 10.77.0.2; machines that were not updated: 10.77.0.3";
    assert!(stderr.contains(expected), "{stderr}");
    assert!(stderr.contains("`corediscover fleet apply --set dns_port=8601 10.77.0.2`"), "{stderr}");
    assert_listens_on(&site, 0, 8602);
    assert_listens_on(&site, 2, 8601);
    let (code, _, stderr) = site.fleet(&["--accept-new", "apply", "--set", "dns_port=8601"], &[1]);
    assert_eq!(code, 0, "{stderr}{}", site.machines[1].read("lib/agent.log"));
    assert_listens_on(&site, 1, 8601);
}

#[test]
fn settings_in_release_0_1_units_are_migrated_without_a_restart() {
    let site = Site::new(1);
    let (code, stdout, stderr) = site.up(1, &["--dns-port", "8601"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    // Release 0.1 wrote all settings into the units and had no settings file.
    let old = "cd /etc/systemd/system && sed -i 's/-datacenter dc1/& -dns-port 8601/' corediscover-agent.service && \
               rm -r corediscover-*.service.d /etc/corediscover/corediscover.yaml";
    site.ssh(0, &["sh", "-c", old]);
    let process = || site.machines[0].read("lib/state/corediscover-agent.service.pid");
    let file = || site.machines[0].read("etc/corediscover/corediscover.yaml");
    let before = process();
    let (code, stdout, stderr) = site.fleet(&["--accept-new", "apply", "--set", "dns-port=8601"], &[0]);
    assert_eq!((code, stdout.as_str()), (0, ""), "{stderr}");
    let expected = "10.77.0.1: saved its settings in /etc/corediscover/corediscover.yaml\n";
    assert!(stderr.contains(expected) && file().contains("dns_port: \"8601\"\n"), "{stderr}{}", file());
    assert_eq!(process(), before);
    // From now on the file takes precedence over the unit.
    let (code, stdout, stderr) = site.fleet(&["--accept-new", "apply", "--set", "dns-port=8602"], &[0]);
    assert_eq!((code, stdout.as_str()), (0, "10.77.0.1: dns_port: 8601 -> 8602\n"), "{stderr}");
    assert_listens_on(&site, 0, 8602);
}

#[test]
fn dependent_units_restart_when_the_agents_address_changes() {
    let site = Site::new(1);
    let (code, stdout, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    let unit = "corediscover-proxy.service";
    site.machines[0].put(&format!("system/{unit}"), "[Service]\nExecStart=/bin/sleep 1000\n", 0o644);
    site.ssh(0, &["systemctl", "start", unit]);
    let restarts = || {
        let log = site.machines[0].read("lib/systemctl.log");
        log.matches(&format!("\n--no-block restart -- {unit}\n")).count()
    };
    for (set, change, count) in [
        ("dns-port=8601", "dns_port: 8600 -> 8601", 0),
        ("client=10.77.0.1", "client: 127.0.0.1 -> 10.77.0.1", 1),
    ] {
        let (code, stdout, stderr) = site.fleet(&["--accept-new", "apply", "--set", set], &[0]);
        assert_eq!((code, stdout), (0, format!("10.77.0.1: {change}\n")), "{stderr}");
        assert_eq!(restarts(), count, "{set}");
    }
    let drop_in = site.machines[0].read(&format!("system/{unit}.d/corediscover-settings.conf"));
    assert!(drop_in.contains("=/etc/corediscover/corediscover.yaml\n"), "{drop_in}");
}

#[test]
fn unchangeable_settings_are_rejected_before_contacting_any_machine() {
    let user = User::new();
    let host = unused_address().to_string();
    for (set, expected) in [
        ("servers=5", &*format!("`corediscover operator servers set --machines {host} N`")),
        ("datacenter=b", "needs a separate cluster"),
        ("binary=path=/opt/x", "user-data of new machines"),
        ("dns-port=0", "not a valid port"),
        ("dns-port", "NAME=VALUE"),
        ("port=1", "unknown setting `port`"),
    ] {
        let (code, stdout, stderr) = user.fleet(&["apply", &host, "--set", set]);
        assert_eq!((code, stdout.as_str()), (2, ""), "{stderr}");
        assert!(stderr.contains(expected), "{set}: {stderr}");
    }
    let (code, _, stderr) = user.fleet(&["apply", &host]);
    assert!(code == 2 && stderr.contains("there is nothing to apply"), "{stderr}");
}
