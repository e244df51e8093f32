//! Tests `corediscover resolved` with the real systemd-resolved and a real agent.

mod engines;
mod firewall;
mod machine;
mod old_units;
mod units;

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use serde_json::Value;

use crate::support::machine::TIMEOUT;
use crate::support::{Running, corediscover, eventually};
use machine::{ELSEWHERE, Machine};

/// Asserts that the name resolves to `address` through `resolvectl`, the C library and the DNS stub listener.
#[track_caller]
fn assert_resolves(machine: &Machine, name: &str, address: &str) {
    let asked = machine.run(&["resolvectl", "--legend=no", "--cache=no", "query", name]);
    assert!(asked.contains(address), "{asked}");
    assert!(machine.run(&["getent", "ahostsv4", name]).starts_with(address));
    assert_eq!(machine.run(&["dig", "+short", "@127.0.0.53", name, "A"]), address);
}

/// Writes a file on the machine.
fn put(machine: &Machine, path: &str, text: &str) {
    let place = machine.path(path);
    fs::create_dir_all(place.parent().unwrap()).unwrap();
    fs::File::create(place).unwrap().write_all(text.as_bytes()).unwrap();
}

fn status(machine: &Machine) -> Value {
    let output = machine.output(&["corediscover", "resolved", "status", "--json"]);
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(status["Works"], output.status.success(), "{status}");
    status
}

#[test]
fn link_mode_forwards_only_the_consul_domain_to_the_agent() {
    let (machine, elsewhere) = Machine::boot();
    let agent = machine.start_agent();
    let before = machine.settings();
    let resolver = machine.resolver();
    assert_eq!(status(&machine)["Mode"], Value::Null);

    machine.resolved(&["apply", "--mode", "link"]);
    elsewhere.take();
    agent.take();
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    assert_resolves(&machine, "m1.node.consul", "127.0.0.1");
    let service = machine.run(&["resolvectl", "query", "--type=SRV", "web.service.consul"]);
    assert!(service.contains("IN SRV 1 1 80 "), "{service}");
    assert_resolves(&machine, "example.org", ELSEWHERE);
    assert_resolves(&machine, "www.example.org", ELSEWHERE);
    assert!(!machine.output(&["getent", "hosts", "nobody.service.consul"]).status.success());
    let (ours, foreign) = agent.take();
    assert!(ours.contains(&"web.service.consul".to_owned()));
    assert_eq!(foreign, [""; 0], "the agent received queries for other domains");
    let (leaked, others) = elsewhere.take();
    assert_eq!(leaked, [""; 0], "consul names leaked upstream");
    assert!(others.contains(&"example.org".to_owned()));

    let found = status(&machine);
    assert_eq!(
        (&found["Mode"], &found["Works"], &found["Settings"]["dns of cdns0"]),
        (&Value::from("link"), &Value::from(true), &Value::from("127.0.0.1:8600"))
    );
    assert_eq!(machine.resolved(&["apply", "--mode", "link"]), "", "a second apply changes nothing");
    assert_eq!(machine.resolver(), resolver, "the resolver was never restarted");

    // Per-link settings survive a restart of the resolver.
    machine.run(&["systemctl", "restart", "systemd-resolved"]);
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    machine.resolved(&["remove"]);
    assert_eq!(machine.settings(), before);
    assert!(!machine.output(&["ip", "link", "show", "cdns0"]).status.success());
    assert_eq!(machine.resolved(&["remove"]), "", "there is nothing to remove");
    assert!(!machine.output(&["getent", "hosts", "web.service.consul"]).status.success());
}

#[test]
fn documented_commands_configure_and_restore_the_resolver() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    let run = |line: &str| machine.run(&["sh", "-ec", &line.replace("sudo ", "")]);
    let [apply, check, remove] = crate::manual::lines("The system resolver");
    run(&apply);
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    run(&check);
    run(&remove);
    assert_eq!(status(&machine)["Mode"], Value::Null);
}

#[test]
fn drop_in_mode_resolves_names_and_is_removed_completely() {
    let (machine, elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    let before = machine.settings();

    machine.resolved(&["apply", "--mode", "drop-in"]);
    let resolver = machine.resolver();
    elsewhere.take();
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    assert_resolves(&machine, "example.org", ELSEWHERE);
    assert_eq!(elsewhere.take().0, [""; 0], "consul names leaked upstream");
    assert_eq!(status(&machine)["Mode"], "drop-in");
    assert_eq!(machine.resolved(&["apply", "--mode", "drop-in"]), "");
    assert_eq!(machine.resolver(), resolver, "no second restart");

    // Another mode replaces the first one.
    machine.resolved(&["apply", "--mode", "link"]);
    assert_eq!(machine.text("/run/systemd/resolved.conf.d/00-consul-dns.conf"), None);
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");

    // systemd stops a unit that is restarted more than five times in ten seconds.
    for _ in 0..8 {
        machine.resolved(&["apply", "--mode", "drop-in"]);
        machine.resolved(&["remove"]);
    }
    assert_eq!(machine.settings(), before);
    assert_resolves(&machine, "example.org", ELSEWHERE);
    machine.resolved(&["apply", "--mode", "drop-in"]);
    machine.resolved(&["remove", "--no-block"]);
    eventually(TIMEOUT, "the resolver's settings are restored", || {
        (machine.output(&["resolvectl", "dns"]).status.success() && machine.settings() == before)
            .then_some(())
    });
}

#[test]
fn only_link_mode_works_if_dns_over_tls_is_required() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    put(&machine, "/etc/systemd/resolved.conf.d/tls.conf", "[Resolve]\nDNSOverTLS=yes\n");
    machine.run(&["systemctl", "restart", "systemd-resolved"]);
    machine.resolved(&["apply"]);
    assert_eq!(status(&machine)["Mode"], "link");
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");

    let output = machine.output(&["corediscover", "resolved", "apply", "--mode", "drop-in"]);
    let messages = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{messages}");
    assert!(
        messages.contains("the agent resolves ") && messages.contains("DNSOverTLS are off"),
        "{messages}"
    );
    machine.resolved(&["apply"]);
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
}

#[test]
fn containers_resolve_on_every_bridge_and_reach_upstream_without_the_agent() {
    let (machine, elsewhere) = Machine::boot();
    let agent = machine.start_agent();
    let before = machine.settings();
    let daemon = "{\n    \"bip\": \"172.17.42.1/24\",\n    \"dns\": [\"10.0.0.2\"]\n}\n";
    fs::create_dir(machine.path("/etc/docker")).unwrap();
    fs::File::create(machine.path("/etc/docker/daemon.json")).unwrap().write_all(daemon.as_bytes()).unwrap();

    machine.resolved(&["apply", "--docker"]);
    let resolver = machine.resolver();
    assert_eq!(machine.resolved(&["apply", "--docker"]), "");
    assert_eq!(
        machine.text("/etc/docker/daemon.json").unwrap(),
        daemon.replace("[\"10.0.0.2\"]", "[\"169.254.53.1\", \"10.0.0.2\"]")
    );
    // Simulate installing Docker later and starting a container.
    for line in [
        "ip link add docker0 type bridge",
        "ip address add 172.17.42.1/24 dev docker0",
        "ip link set docker0 up",
        "ip netns add box",
        "ip link add out type veth peer name eth0 netns box",
        "ip link set out master docker0 up",
        "ip -n box address add 172.17.42.2/24 dev eth0",
        "ip -n box link set eth0 up",
        "ip -n box route add default via 172.17.42.1",
    ] {
        machine.run(&line.split(' ').collect::<Vec<_>>());
    }
    assert_eq!(machine.resolved(&["apply", "--docker"]), "", "the bridge has the expected address");
    assert_eq!(machine.resolver(), resolver, "a new bridge needs no restart");
    let inside = |server: &str, name: &str, more: &[&str]| {
        let server = format!("@{server}");
        let mut words = vec!["ip", "netns", "exec", "box", "dig", "+short", "+tries=5", &server, name];
        words.extend(more);
        machine.run(&words)
    };
    eventually(TIMEOUT, "the container has a network", || {
        machine
            .output(&["ip", "netns", "exec", "box", "dig", "@172.17.42.1", "localhost"])
            .status
            .success()
            .then_some(())
    });
    elsewhere.take();
    agent.take();
    for server in ["169.254.53.1", "172.17.42.1"] {
        for transport in ["+notcp", "+tcp"] {
            assert_eq!(
                inside(server, "web.service.consul", &[transport]),
                "10.1.2.3",
                "{server} {transport}"
            );
            assert_eq!(inside(server, "example.org", &[transport]), ELSEWHERE, "{server} {transport}");
        }
        assert!(inside(server, "web.service.consul", &["SRV"]).starts_with("1 1 80 "), "{server}");
    }
    assert_eq!(elsewhere.take().0, [""; 0], "consul names leaked upstream");
    assert_eq!(agent.take().1, [""; 0], "the agent received queries for other domains");
    let found = status(&machine);
    assert_eq!((&found["Container"], &found["DockerTold"]), (&Value::from("found"), &Value::from(true)));

    // Without the agent, other names still work, also after the machine's own settings were removed.
    machine.kill_agent();
    assert_eq!(inside("169.254.53.1", "other.example.org", &[]), ELSEWHERE);
    machine.resolved(&["remove"]);
    assert_eq!(inside("169.254.53.1", "third.example.org", &[]), ELSEWHERE);
    machine.resolved(&["remove", "--docker"]);
    assert_eq!(machine.text("/etc/docker/daemon.json").unwrap(), daemon);
    machine.run(&["ip", "link", "delete", "out"]);
    machine.run(&["ip", "link", "delete", "docker0"]);
    eventually(TIMEOUT, "the resolver's settings are restored", || {
        (machine.settings() == before).then_some(())
    });
}

#[test]
fn prints_a_reminder_until_dockerd_is_restarted() {
    let (machine, _elsewhere) = Machine::boot();
    let before = machine.settings();
    let unit = "[Service]\nExecStart=/usr/bin/sleep infinity\n";
    let place = machine.path("/etc/systemd/system/docker.service");
    fs::File::create(place).unwrap().write_all(unit.as_bytes()).unwrap();
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "start", "docker"]);
    let dockerd = || machine.run(&["systemctl", "show", "--property=MainPID", "--value", "docker"]);
    let first = dockerd();
    let note = "note: dockerd only reads this setting when it starts";
    let apply = |more: &[&str]| {
        let output = machine.output(&[&["corediscover", "resolved", "apply", "--docker"], more].concat());
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{messages}");
        (String::from_utf8(output.stdout).unwrap(), messages)
    };

    let (done, messages) = apply(&[]);
    assert!(done.contains("put 169.254.53.1 first") && messages.contains(note), "{done}{messages}");
    // If it is unknown whether containers are running, dockerd is not restarted.
    for more in [&[][..], &["--restart-docker", "idle"]] {
        let (done, messages) = apply(more);
        assert!(done.is_empty() && messages.contains(note), "{more:?}: {done}{messages}");
        assert_eq!(dockerd(), first);
    }
    let always = ["--restart-docker", "always"];
    assert_eq!(apply(&always).0, "restarted dockerd\n");
    let second = dockerd();
    assert_ne!(second, first);
    let (done, messages) = apply(&always);
    assert!(
        done.is_empty() && !messages.contains("dockerd"),
        "dockerd already has the setting: {done}{messages}"
    );
    assert_eq!(dockerd(), second);

    // Docker keeps the old DNS address until it restarts, so the resolver must keep answering there.
    let remove = || {
        let output = machine.output(&["corediscover", "resolved", "remove", "--docker"]);
        assert!(output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let answers =
        || machine.output(&["dig", "+short", "+tries=1", "@169.254.53.1", "localhost"]).status.success();
    for _ in 0..2 {
        let messages = remove();
        assert!(
            messages.contains("until it restarts") && messages.contains("`systemctl restart docker`"),
            "{messages}"
        );
        assert!(answers());
        assert_eq!(machine.text("/etc/docker/daemon.json"), None);
    }
    let (done, messages) = apply(&[]);
    assert!(
        done.contains("put 169.254.53.1 first") && !messages.contains("dockerd"),
        "dockerd still has the setting: {done}{messages}"
    );
    assert!(remove().contains("until it restarts"));
    machine.run(&["systemctl", "restart", "docker"]);
    assert!(!remove().contains("dockerd"));
    assert!(!answers());

    // The user restarts dockerd.
    assert!(apply(&[]).1.contains(note));
    machine.run(&["systemctl", "restart", "docker"]);
    let (done, messages) = apply(&always);
    assert!(done.is_empty() && !messages.contains("dockerd"), "{done}{messages}");
    machine.run(&["systemctl", "stop", "docker"]);
    assert!(!remove().contains("dockerd"));
    eventually(TIMEOUT, "the resolver's settings are restored", || {
        (machine.settings() == before).then_some(())
    });
}

#[test]
fn sandboxed_unit_works_and_undoes_its_changes_on_stop() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    let before = machine.settings();
    let dir = tempfile::tempdir().unwrap();
    let units = corediscover().args(["units", "--systemd", "--out"]).arg(dir.path()).output().unwrap();
    assert!(units.status.success());
    let unit = "corediscover-resolved.service";
    let place = machine.path("/etc/systemd/system").join(unit);
    fs::copy(dir.path().join(unit), place).unwrap();
    machine.run(&["systemctl", "daemon-reload"]);

    machine.run(&["systemctl", "start", unit]);
    let log = machine.run(&["journalctl", "--no-pager", "-u", unit]);
    assert!(log.contains("forwards queries for consul to ") && log.contains(" (mode "), "{log}");
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    assert_eq!(status(&machine)["Works"], true, "{log}");
    assert_eq!(machine.text("/etc/docker/daemon.json").unwrap(), "{\n  \"dns\": [\"169.254.53.1\"]\n}\n");
    assert_eq!(machine.run(&["dig", "+short", "@169.254.53.1", "web.service.consul"]), "10.1.2.3");

    machine.run(&["systemctl", "stop", unit]);
    assert!(!machine.output(&["getent", "hosts", "web.service.consul"]).status.success());
    assert_resolves(&machine, "example.org", ELSEWHERE);
    machine.resolved(&["remove", "--docker"]);
    eventually(TIMEOUT, "the resolver's settings are restored", || {
        (machine.settings() == before).then_some(())
    });

    let judged = machine.run(&["systemd-analyze", "security", "--no-pager", unit]);
    let exposure = judged.lines().last().and_then(|line| line.split(": ").nth(1)).unwrap();
    let exposure: f64 = exposure.split(' ').next().unwrap().parse().unwrap();
    assert!(exposure <= 3.5, "{judged}");
}

#[test]
fn systemd_networkd_does_not_change_our_link() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    let before = machine.settings();
    let all = "[Match]\nName=cdns*\n\n[Network]\nLinkLocalAddressing=no\nDNS=10.99.0.53\nDomains=~other\n";
    fs::create_dir(machine.path("/etc/systemd/network")).unwrap();
    let file = fs::File::create(machine.path("/etc/systemd/network/zz-default.network"));
    file.unwrap().write_all(all.as_bytes()).unwrap();
    machine.run(&["systemctl", "start", "systemd-networkd"]);
    machine.run(&["ip", "link", "add", "cdns9", "type", "bridge"]);
    machine.run(&["ip", "link", "set", "cdns9", "up"]);
    let state = |link: &str| machine.run(&["networkctl", "--no-pager", "status", link]);
    eventually(TIMEOUT, "systemd-networkd configures links", || {
        state("cdns9").contains("(configured)").then_some(())
    });

    machine.resolved(&["apply", "--mode", "link"]);
    eventually(TIMEOUT, "systemd-networkd lists our link as unmanaged", || {
        state("cdns0").contains("(unmanaged)").then_some(())
    });
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    assert_resolves(&machine, "example.org", ELSEWHERE);
    assert_eq!(machine.resolved(&["apply", "--mode", "link"]), "");
    machine.resolved(&["remove"]);
    machine.run(&["ip", "link", "delete", "cdns9"]);
    machine.run(&["systemctl", "stop", "systemd-networkd"]);
    let names = |text: &str| {
        text.lines()
            .filter(|line| line.contains("up0") || line.contains("cdns"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    eventually(TIMEOUT, "the resolver's settings are restored", || {
        (names(&machine.settings()) == names(&before)).then_some(())
    });
    assert_eq!(machine.text("/run/systemd/network/00-consul-dns.network"), None);
}

#[test]
fn invalid_requests_fail_with_a_hint_and_change_nothing() {
    let (machine, _elsewhere) = Machine::boot();
    machine.run(&["ip", "link", "add", "eth9", "type", "veth", "peer", "name", "eth8"]);
    machine.run(&["ip", "address", "add", "10.98.0.1/24", "dev", "eth9"]);
    let before = machine.settings();
    let refused_with = |code: i32, words: &[&str], error: &str| {
        let output = machine.output(words);
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{words:?}: {messages}");
        assert!(messages.contains(error) && messages.contains("\nhint: "), "{words:?}: {messages}");
        assert_eq!(machine.settings(), before, "{words:?}");
    };
    let refused = |words: &[&str], error: &str| refused_with(1, words, error);
    let apply = ["corediscover", "resolved", "apply"];
    refused(&[&apply[..], &["--mode", "plain"]].concat(), "on port 53, not 8600");
    let nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];
    refused(&[&nobody[..], &apply].concat(), "only root may change");
    refused(&[&nobody[..], &["corediscover", "resolved", "remove"]].concat(), "only root may change");

    for (address, error) in [
        ("0.0.0.0", "0.0.0.0 stands for all addresses"),
        ("127.0.0.1", "127.0.0.1 is a loopback address"),
        ("10.98.0.1", "10.98.0.1 is on eth9, which is not a container network"),
        ("203.0.113.9", "203.0.113.9 is not assigned to any interface, and it is not a private address"),
    ] {
        refused_with(2, &[&apply[..], &["--docker", "--bridge", address]].concat(), error);
    }

    // The usual address of Docker's bridge belongs to another network interface here.
    let (address, link) = ("172.17.0.1/24", "eth9");
    machine.run(&["ip", "address", "add", address, "dev", link]);
    let output = machine.output(&[&apply[..], &["--docker"]].concat());
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() && messages.contains("172.17.0.1 is on eth9"), "{messages}");
    let served = machine.text("/run/systemd/resolved.conf.d/01-consul-containers.conf").unwrap();
    assert_eq!(served, "[Resolve]\nDNSStubListenerExtra=169.254.53.1\n");
    machine.resolved(&["remove", "--docker"]);
    machine.run(&["ip", "address", "delete", address, "dev", link]);
    eventually(TIMEOUT, "the resolver's settings are restored", || {
        (machine.settings() == before).then_some(())
    });

    fs::create_dir_all(machine.path("/etc/docker")).unwrap();
    let damaged = "{\n  \"bip\": \"172.17.42.1/24\",\n}\n";
    fs::File::create(machine.path("/etc/docker/daemon.json")).unwrap().write_all(damaged.as_bytes()).unwrap();
    refused(&[&apply[..], &["--docker"]].concat(), "line 3 column 1");
    assert_eq!(machine.text("/etc/docker/daemon.json").unwrap(), damaged);

    // Simulate a dockerd that uses a different configuration file.
    let dockerd = "exec -a dockerd sh -c 'while :; do sleep 60; done' sh --config-file=/etc/other.json";
    let _reading = Running::start("dockerd", &mut machine.command(&["bash", "-c", dockerd]));
    eventually(TIMEOUT, "dockerd runs", || {
        machine.output(&["pgrep", "-f", "^dockerd "]).status.success().then_some(())
    });
    refused(&[&apply[..], &["--docker"]].concat(), "dockerd runs with --config-file /etc/other.json");

    machine.run(&["systemctl", "stop", "systemd-resolved"]);
    let output = machine.output(&apply);
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        messages.starts_with("error: systemd-resolved is not running") && messages.contains("hint: "),
        "{messages}"
    );
    assert!(!machine.output(&["ip", "link", "show", "cdns0"]).status.success());
}

#[test]
fn status_reports_a_missing_server_and_names_resolve_once_one_joins() {
    let (machine, _elsewhere) = Machine::boot();
    let agent = |flags: &str| {
        let line = format!("corediscover agent {flags}");
        let mut command = machine.command(&line.split(' ').collect::<Vec<_>>());
        Running::start("an agent", command.stdout(Stdio::null()).stderr(Stdio::null()))
    };
    let ask = || machine.output(&["dig", "@127.0.0.1", "-p", "8600", "consul.service.consul"]).stdout;
    let _client =
        agent("-node m1 -data-dir /tmp/m1 -bind 127.0.0.1 -retry-join 127.0.0.2 -retry-interval 1s");
    eventually(TIMEOUT, "the agent answers with SERVFAIL", || {
        String::from_utf8(ask()).unwrap().contains("status: SERVFAIL").then_some(())
    });
    machine.resolved(&["apply", "--mode", "link"]);
    let messages = machine.output(&["corediscover", "resolved", "status"]);
    let text = String::from_utf8([messages.stdout, messages.stderr].concat()).unwrap();
    assert!(text.contains("the agent has not found a server yet"), "{text}");
    assert!(!machine.output(&["getent", "ahostsv4", "consul.service.consul"]).status.success());

    let _server = agent("-node m2 -data-dir /tmp/m2 -bind 127.0.0.2 -client 127.0.0.2 -server -bootstrap");
    eventually(TIMEOUT, "the agent finds a server", || {
        String::from_utf8(ask()).unwrap().contains("ANSWER: 1").then_some(())
    });
    // The name resolves immediately, because the resolver has not cached the failure.
    assert!(machine.run(&["getent", "ahostsv4", "consul.service.consul"]).starts_with("127.0.0.2"));
}
