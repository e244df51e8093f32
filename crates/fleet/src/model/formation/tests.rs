//! Tests of the plan for typical groups of machines.

use corediscover_base::names::ClusterId;
use corediscover_doctor::model::proxy_exposure::ProxyCommand;
use corediscover_provision::model::in_force::InForce;

use super::{
    Customisation, Facts, HEAD, Inheritance, Networks, Plan, RequestedSettings, Role, outsiders, plan,
    smaller_first,
};
use crate::model::probe::output_of;

fn blank(number: u8) -> Facts {
    let address = Some([10, 0, 0, number].into());
    Facts {
        name: format!("host-{number}"),
        hostname: format!("host-{number}"),
        machine_id: format!("{number:032}"),
        connected_to: address,
        reached_at: address,
        ..Facts::default()
    }
}

fn member(number: u8, server: bool, cluster: u128) -> Facts {
    let unit = format!("# {HEAD}\n{}", if server { "-server -bootstrap-expect 3" } else { "-join" });
    let unit = format!("{unit} -advertise 10.0.0.{number} -datacenter dc1 -dns-port 53");
    Facts { unit: Some(unit), cluster: Some(ClusterId::from_random(cluster)), runs: true, ..blank(number) }
}

fn summary(plan: &Plan) -> String {
    let parts = plan.parts.iter().map(|part| match part.becomes {
        Some(Role::Server) => "server",
        Some(Role::Client) => "client",
        None => "stays",
    });
    let join: Vec<String> = plan.join.iter().map(ToString::to_string).collect();
    format!("{} join {}", parts.collect::<Vec<_>>().join(" "), join.join(" "))
}

#[track_caller]
fn check(facts: &[Facts], servers: Option<&str>, want: &str) {
    let asked = RequestedSettings {
        servers: servers.map(|count| count.parse().unwrap()),
        ..RequestedSettings::default()
    };
    let got = plan(facts, &asked).map_or_else(|error| error.to_string(), |plan| summary(&plan));
    assert_eq!(got, want);
}

#[test]
fn the_first_new_machines_become_the_servers() {
    let blanks: Vec<Facts> = (1..=5).map(blank).collect();
    check(&blanks[..3], None, "server server server join 10.0.0.1 10.0.0.2 10.0.0.3");
    check(&blanks, None, "server server server client client join 10.0.0.1 10.0.0.2 10.0.0.3");
    check(&blanks[..2], None, "server client join 10.0.0.1");
    check(&blanks[..4], Some("1"), "server client client client join 10.0.0.1");
    check(
        &blanks[..4],
        Some("5"),
        "4 machines are not enough for 5 servers: list more machines, or use fewer --servers",
    );
}

#[test]
fn members_keep_their_role_and_new_machines_join_as_clients() {
    let members = [member(1, true, 7), member(2, true, 7), member(3, true, 7), member(4, false, 7)];
    check(&members, None, "stays stays stays stays join 10.0.0.1 10.0.0.2 10.0.0.3");
    let more = [blank(9), member(1, true, 7), member(4, false, 7), blank(5)];
    check(&more, Some("3"), "client stays stays client join 10.0.0.1");
    check(&[member(4, false, 7), blank(5)], None, "stays client join 10.0.0.4");
    // Interrupted after the agent's unit was written.
    let begun = Facts { cluster: None, runs: false, ..member(5, false, 7) };
    check(&[member(1, true, 7), begun.clone()], None, "stays client join 10.0.0.1");
    let silent = Facts { cluster: None, runs: false, ..member(2, true, 7) };
    check(&[member(1, true, 7), silent], None, "stays stays join 10.0.0.1 10.0.0.2");
    // The agent is down, but its data has the addresses of other members.
    let down = Facts { remembers: vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()], ..begun.clone() };
    check(&[member(1, true, 7), down], None, "stays stays join 10.0.0.1");
}

#[test]
fn an_interrupted_installation_is_repeated() {
    let begun = Facts { cluster: None, ..member(1, true, 7) };
    check(&[begun, blank(2), blank(3)], None, "server server server join 10.0.0.1 10.0.0.2 10.0.0.3");
}

#[test]
fn rejects_machines_of_other_clusters() {
    let foreign = Facts { unit: Some("[Service]\n".to_owned()), ..member(1, true, 7) };
    check(
        &[foreign, blank(2)],
        None,
        "host-1 has an agent that `fleet up` did not set up: omit that machine, or reset it",
    );
    let (one, other) = (ClusterId::from_random(7), ClusterId::from_random(8));
    check(
        &[member(1, true, 7), blank(2), member(3, true, 8)],
        None,
        &format!(
            "host-1 belongs to cluster {one}, host-3 to cluster {other}: clusters cannot be merged. Omit one of them"
        ),
    );
    let large = Facts { remembers: vec![[10, 0, 0, 8].into(), [10, 0, 0, 9].into()], ..member(3, true, 8) };
    let refusal =
        plan(&[member(1, true, 7), large.clone()], &RequestedSettings::default()).unwrap_err().to_string();
    let moves = "move host-1 to the other cluster by running this on it as root: /opt/bin/corediscover operator export ~/";
    assert!(refusal.contains(moves) && refusal.contains("--join 10.0.0.3:8301;"), "{refusal}");
    let refusal =
        plan(&[large.clone(), member(1, true, 7)], &RequestedSettings::default()).unwrap_err().to_string();
    assert!(refusal.contains(moves), "regardless of order: {refusal}");
    // The moving machine gets the other cluster's key, or drops its own.
    let key = Some("01234567".parse().unwrap());
    let keyed = [Facts { key, ..member(1, true, 7) }, Facts { key, ..large.clone() }];
    let text = plan(&keyed, &RequestedSettings::default()).unwrap_err().to_string();
    assert!(text.contains(" --join 10.0.0.3:8301 --encrypt @/run/corediscover-next-key; "), "{text}");
    assert_eq!(smaller_first(&keyed[1], &keyed[0])[0].name, "host-1");
    let refusal = plan(&[Facts { key, ..member(1, true, 7) }, large.clone()], &RequestedSettings::default())
        .unwrap_err();
    assert!(refusal.to_string().contains(" --encrypt none; "), "{refusal}");
    let left = Facts { unit: None, ..member(2, true, 7) };
    check(
        &[blank(1), left],
        None,
        &format!("host-2 has data from cluster {one}, but no agent: omit that machine, or reset it"),
    );
}

#[test]
fn rejects_machine_whose_peers_are_all_unlisted() {
    let message = "host-2 has data from a cluster with other machines (10.0.7.1, 10.0.7.2), none of which is in the list: add \
                one of them, omit host-2, or reset it";
    let remembers = vec![[10, 0, 7, 1].into(), [10, 0, 7, 2].into()];
    let client = Facts { cluster: None, runs: false, remembers, ..member(2, false, 8) };
    check(&[member(1, true, 7), client.clone()], None, message);
    check(&[blank(1), client.clone()], None, message);
    // Its agent advertises an address other than the one that we connect to.
    let unit = member(1, true, 7).unit.unwrap().replace("10.0.0.1", "10.0.7.1");
    let known = Facts { unit: Some(unit), ..member(1, true, 7) };
    check(&[known, client], None, "stays stays join 10.0.0.1");
    // These machines contacted each other, but were interrupted before the cluster formed.
    let met = |number: u8, other: u8| Facts {
        cluster: None,
        remembers: vec![[10, 0, 0, other].into()],
        ..member(number, true, 7)
    };
    check(&[met(1, 2), met(2, 1), blank(3)], None, "server server server join 10.0.0.1 10.0.0.2 10.0.0.3");
}

fn asked(servers: &str, datacenter: &str, domain: &str, dns_port: &str) -> RequestedSettings {
    let unless_empty = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    RequestedSettings {
        servers: unless_empty(servers).map(|text| text.parse().unwrap()),
        datacenter: unless_empty(datacenter).map(|text| text.parse().unwrap()),
        domain: unless_empty(domain).map(|text| text.parse().unwrap()),
        dns_port: unless_empty(dns_port).map(|text| text.parse().unwrap()),
    }
}

/// The planned settings and notes, or the error.
fn settled(facts: &[Facts], asked: &RequestedSettings) -> String {
    plan(facts, asked).map_or_else(
        |error| error.to_string(),
        |plan| {
            let settings = plan.settings;
            let words = [settings.datacenter.as_str(), settings.domain.as_str()].join(" ");
            format!("{words} {}{}", settings.dns_port.number(), settings.notes.concat())
        },
    )
}

#[test]
fn a_new_machine_gets_the_clusters_settings_by_default() {
    let blanks: Vec<Facts> = (1..=3).map(blank).collect();
    assert_eq!(settled(&blanks, &RequestedSettings::default()), "dc1 consul 8600");
    assert_eq!(settled(&blanks, &asked("3", "east", "corp.example", "53")), "east corp.example 53");
    let unit =
        member(1, true, 7).unit.unwrap().replace("-datacenter dc1", "-datacenter east -domain corp.example");
    let there = Facts { unit: Some(unit), ..member(1, true, 7) };
    assert_eq!(settled(&[blank(2), there.clone()], &RequestedSettings::default()), "east corp.example 53");
    assert_eq!(
        settled(&[blank(2), there.clone()], &asked("", "east", "corp.example", "53")),
        "east corp.example 53"
    );
    let note = "--dns-port 8600 is only used for new machines; members keep theirs (host-1: 53)";
    assert_eq!(
        settled(&[blank(2), there], &asked("", "", "", "8600")),
        format!("east corp.example 8600{note}")
    );
}

#[test]
fn rejects_setting_that_differs_from_members_with_a_hint() {
    let members = [member(1, true, 7), member(2, true, 7), member(3, true, 7)];
    assert_eq!(settled(&members, &asked("3", "dc1", "consul", "53")), "dc1 consul 53");
    let message = |flag: &str, has: &str, asked: &str| {
        format!(
            "host-1 is already a member, with {flag} {has} instead of {asked}: `fleet up` does not change the settings of \
             members. Omit the flag"
        )
    };
    let more = [&members[..], &[blank(4), blank(5)]].concat();
    for (asked, want, way) in [
        (asked("5", "", "", ""), message("--servers", "3", "5"), "`corediscover operator servers set 5`"),
        (
            asked("", "east", "", ""),
            message("--datacenter", "dc1", "east"),
            "Another datacenter needs its own cluster",
        ),
        (
            asked("", "", "corp.example", ""),
            message("--domain", "consul", "corp.example"),
            "fleet apply --set domain=corp.example ",
        ),
    ] {
        let got = settled(&more, &asked);
        assert!(got.starts_with(&want) && got.contains(way), "{got}");
    }
    // No machine is new, so the port would not be used.
    let got = settled(&members, &asked("", "", "", "8600"));
    assert!(got.starts_with(&message("--dns-port", "53", "8600")), "{got}");
    // A value that was changed by hand and cannot be parsed is ignored.
    let unit = member(1, true, 7).unit.unwrap().replace("-datacenter dc1", "-datacenter $WHERE");
    assert_eq!(
        settled(&[Facts { unit: Some(unit), ..member(1, true, 7) }], &asked("", "x", "", "")),
        "x consul 53"
    );
}

#[test]
fn settings_file_takes_precedence_over_unit_flags() {
    let mut there = member(1, true, 7);
    let unit = there.unit.clone().unwrap();
    there.read(&output_of(&[
        ("unit", &unit),
        ("settings", "# Ours\ndomain: \"corp.example\"\ndns_port: \"8601\"\n"),
    ]));
    there.cluster = Some(ClusterId::from_random(7));
    assert_eq!(settled(&[there.clone(), blank(2)], &RequestedSettings::default()), "dc1 corp.example 8601");
    let refusal = settled(std::slice::from_ref(&there), &asked("", "", "", "53"));
    assert!(refusal.contains("with --dns-port 8601 instead of 53"), "{refusal}");
    assert_eq!(there.in_force().unwrap().dns_port.number(), 8601);
}

#[test]
fn member_is_unsupported_if_its_binary_or_its_agent_is_older_than_0_5() {
    let is_unsupported = |facts: Facts, binary: &str, agent: &str| {
        let members = format!(r#"[{{"name": "a", "tags": {{"build": "1.21.4:corediscover-{agent}"}}}}]"#);
        let mut read = Facts { hostname: "a".to_owned(), ..Facts::default() };
        read.read(&output_of(&[("version", &format!("corediscover {binary}")), ("members", &members)]));
        Facts { unit: facts.unit, ..read }.has_unsupported_release()
    };
    assert!(is_unsupported(member(1, true, 7), "0.4.0", "0.5.0"));
    assert!(is_unsupported(member(1, true, 7), "0.5.0", "0.4.0"));
    assert!(!is_unsupported(member(1, true, 7), "0.5.0", "0.5.0"));
    assert!(!is_unsupported(blank(1), "0.4.0", ""), "a binary without an agent is simply replaced");
}

#[test]
fn rejects_duplicate_host_name_or_machine_id() {
    let clone = Facts { machine_id: blank(1).machine_id, ..blank(2) };
    check(
        &[blank(1), clone],
        None,
        "host-1 and host-2 have the same machine-id: give each machine its own (rm /etc/machine-id; \
         systemd-machine-id-setup; reboot)",
    );
    let mut there = blank(1);
    there.read(&output_of(&[("boot-id", "6c9a1a5e-3d1b-4a55-9d1c-0d2f5f7a7d10\n"), ("unit", "")]));
    let again = Facts { name: "10.0.0.1".to_owned(), ..there.clone() };
    check(&[there, again], None, "host-1 and 10.0.0.1 are the same machine: list it only once");
    let namesake = Facts { hostname: "HOST-1".to_owned(), ..blank(2) };
    check(
        &[blank(1), namesake],
        None,
        "host-1 and host-2 have the same host name: give each machine its own (hostnamectl set-hostname NAME)",
    );
}

#[test]
fn a_machine_behind_a_forwarded_port_needs_an_advertise_address() {
    let behind = |number: u8| Facts {
        connected_to: Some([127, 0, 0, 1].into()),
        reached_at: Some([10, 0, 2, 15].into()),
        ..blank(number)
    };
    check(
        &[behind(1), behind(2)],
        None,
        "the address where the other machines can reach host-1 is not known: set it with a flag such as `--advertise host-1=10.0.0.1`",
    );
    let message = |number: u8| Facts { advertise: Some([172, 28, 128, number].into()), ..behind(number) };
    check(&[message(3), message(4)], None, "server client join 172.28.128.3");
}

#[test]
fn does_not_advertise_a_link_local_address() {
    let near = |number: u8| {
        let address = format!("fe80::{number}").parse().ok();
        Facts { connected_to: address, reached_at: address, ..blank(number) }
    };
    check(
        &[near(1), near(2)],
        None,
        "the address where the other machines can reach host-1 is not known: set it with a flag such as `--advertise host-1=10.0.0.1`",
    );
    // An existing member already advertises a different address.
    let there =
        Facts { connected_to: near(1).connected_to, reached_at: near(1).reached_at, ..member(1, true, 7) };
    check(&[there, blank(2)], None, "stays client join 10.0.0.1");
}

#[test]
fn mixed_ipv4_and_ipv6_machines_use_their_common_network() {
    let route = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n\
                 eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\n";
    let machine = |number: u8, address: &str| {
        let trie = format!("     |-- 10.0.0.{number}\n        /32 host LOCAL\n");
        let (networks, address) = (Networks::parse(&trie, route), address.parse().ok());
        Facts { networks, connected_to: address, reached_at: address, ..blank(number) }
    };
    check(&[machine(1, "fd00::1"), machine(2, "10.0.0.2")], None, "server client join 10.0.0.1");
    check(&[machine(1, "fd00::1"), machine(2, "fd00::2")], None, "server client join fd00::1");
}

#[test]
fn machines_without_a_leader_or_not_seen_by_all_are_outsiders() {
    let status = |leader: &str, alive: &[&str]| {
        let members = ["a", "b", "c"].map(|name| {
            let status = if alive.contains(&name) { "alive" } else { "failed" };
            serde_json::json!({"name": name, "status": status})
        });
        serde_json::json!({"leader": leader, "members": members})
    };
    let all = status("10.0.0.1:8300", &["a", "b", "c"]);
    let check = |statuses: &[serde_json::Value], want: &[usize]| {
        let expected = ["a", "b", "c"].map(|name| (name, None));
        assert_eq!(outsiders(statuses, &expected), want, "{statuses:?}");
    };
    check(&[all.clone(), all.clone(), all.clone()], &[]);
    check(&[all.clone(), all.clone(), serde_json::Value::Null], &[2]);
    check(&[all.clone(), status("", &["a", "b", "c"]), all.clone()], &[1]);
    check(&[all.clone(), all.clone(), status("10.0.0.3:8300", &["c"])], &[2]);
    check(&[all.clone(), status("10.0.0.1:8300", &["a", "b"]), all], &[2]);
    check(&[status("", &["a"]), status("", &["b"]), status("", &["c"])], &[0, 1, 2]);
    // Another machine has the name of `b`.
    let at = |last: u8| {
        serde_json::json!({"leader": "10.0.0.1:8300", "members": [
            {"name": "a", "status": "alive", "address": "10.0.0.1"},
            {"name": "b", "status": "alive", "address": format!("10.0.0.{last}")},
        ]})
    };
    let expected = [("a", Some([10, 0, 0, 1].into())), ("b", Some([10, 0, 0, 2].into()))];
    assert_eq!(outsiders(&[at(2), at(2)], &expected), [0; 0]);
    assert_eq!(outsiders(&[at(9), at(9)], &expected), [1]);
}

#[test]
fn rejects_new_machine_with_host_name_of_unlisted_member() {
    let mut there = member(1, true, 7);
    let members = serde_json::json!([
        {"name": "host-1", "status": "alive", "address": "10.0.0.1:8301",
         "tags": {"cluster": ClusterId::from_random(7).to_string()}},
        {"name": "Host-5", "status": "alive", "address": "10.0.0.9:8301"},
        {"name": "host-6", "status": "failed", "address": "10.0.0.8:8301"},
    ]);
    there.read(&output_of(&[("unit", &there.unit.clone().unwrap()), ("members", &members.to_string())]));
    check(&[there.clone(), blank(6)], None, "stays client join 10.0.0.1");
    check(
        &[there, blank(5)],
        None,
        "host-5 has the same host name (host-5) as the member at 10.0.0.9, which is not in the list: \
         rename host-5 (hostnamectl set-hostname NAME), or remove that member first",
    );
}

#[test]
fn the_scripts_output_is_parsed() {
    let cluster = ClusterId::from_random(7);
    let mut facts = blank(1);
    facts.read(&output_of(&[
        ("unit", &format!("# {HEAD}")),
        ("bootstrap", &format!(r#"{{"cluster":"{cluster}"}}"#)),
        ("members", ""),
        ("docker", ""),
        ("agent", ""),
        ("stale-agent", ""),
        (
            "installed-units",
            "corediscover-agent.service\ncorediscover-containers.service\ncorediscover-resolved.service\n",
        ),
        ("enabled-unit", "corediscover-agent.service\nActiveState=inactive\nJob=12\n"),
        ("enabled-unit", "corediscover-resolved.service\nActiveState=failed\nJob=\n"),
        ("enabled-unit", "corediscover-registrator.service\nActiveState=activating\nSubState=auto-restart\n"),
        ("version", "corediscover 0.1.0 (compatible)\n"),
        ("peers", r#"{"data": ["10.0.0.2:8301", "[fd00::1]:8301"], "format": 1}"#),
    ]));
    assert_eq!(facts.remembers, [std::net::IpAddr::from([10, 0, 0, 2]), "fd00::1".parse().unwrap()]);
    let containers = "corediscover-containers.service";
    assert_eq!(facts.units, ["corediscover-agent.service", containers, "corediscover-resolved.service"]);
    assert_eq!(
        facts.enabled,
        ["corediscover-agent.service", "corediscover-registrator.service", "corediscover-resolved.service"]
    );
    assert_eq!(facts.down, ["corediscover-resolved.service"]);
    assert_eq!(facts.starting, ["corediscover-agent.service", "corediscover-registrator.service"]);
    assert_eq!(facts.restarting, ["corediscover-registrator.service"]);
    assert_eq!(facts.version.as_deref(), Some("0.1.0"));
    assert!(facts.is_ours() && facts.docker && !facts.resolved && facts.runs && facts.stale);
    assert_eq!(facts.cluster, Some(cluster.clone()));
    let mut facts = blank(1);
    facts.read(&output_of(&[
        ("unit", ""),
        ("members", &format!(r#"[{{"name":"host-1","tags":{{"cluster":"{cluster}"}}}}]"#)),
    ]));
    assert_eq!((facts.cluster, facts.unit), (Some(cluster.clone()), None));
    let mut facts = blank(1);
    facts.read(&output_of(&[(
        "bootstrap",
        &format!(r#"{{"born":true,"accepted":{{"cluster_id":"{cluster}"}}}}"#),
    )]));
    assert_eq!(facts.cluster, Some(cluster));
}

#[test]
fn parses_the_state_of_the_proxy_unit() {
    let mut facts = blank(1);
    let proxy = "corediscover-proxy.service";
    for (properties, [down, starting, restarting]) in [
        ("", [false; 3]),
        ("ActiveState=active\nJob=0", [false; 3]),
        ("ActiveState=failed", [true, false, false]),
        ("ActiveState=failed\nJob=7", [false, true, false]),
        ("ActiveState=activating\nSubState=auto-restart-queued", [false, true, true]),
        ("ActiveState=inactive\nConditionResult=yes\nConditionTimestampMonotonic=5", [true, false, false]),
        ("ActiveState=inactive\nConditionResult=no\nConditionTimestampMonotonic=0", [true, false, false]),
        ("ActiveState=inactive\nConditionResult=no\nConditionTimestampMonotonic=5", [false; 3]),
    ] {
        facts.read(&output_of(&[
            ("installed-units", proxy),
            ("enabled-unit", &format!("{proxy}\n{properties}")),
        ]));
        let lists = [&facts.units, &facts.enabled, &facts.down, &facts.starting, &facts.restarting];
        assert_eq!(
            lists.map(|units| *units == [proxy]),
            [false, true, down, starting, restarting],
            "{properties}"
        );
    }
}

#[test]
fn a_flag_in_a_unit_is_read_in_every_valid_form() {
    for spelling in
        ["-advertise 10.0.0.7", "--advertise 10.0.0.7", "-advertise=10.0.0.7", "--advertise=\"10.0.0.7\""]
    {
        let unit = format!(
            "# It's ours\n[Service]\nExecStart=/x agent \\\n  -advertise-wan 1.1.1.1 \\\n  {spelling} -x\n"
        );
        let facts = Facts { unit: Some(unit), ..blank(1) };
        assert_eq!(facts.advertised(), Some([10, 0, 0, 7].into()), "{spelling}");
    }
    let shared =
        |flags: &str| InForce::of(&format!("[Service]\nExecStart=/x agent \\\n  -join 10.0.0.1 {flags}\n"));
    assert_eq!(shared(""), Ok(InForce::default()));
    assert_eq!(
        shared("--domain corp.example -dns-port=53 -client \"127.0.0.1 fd00::7\""),
        Ok(InForce {
            domain: "corp.example".parse().unwrap(),
            dns_port: "53".parse().unwrap(),
            client: vec!["127.0.0.1".parse().unwrap(), "fd00::7".parse().unwrap()],
            secure: false,
        })
    );
    for strange in ["-domain ${DOMAIN}", "-dns-port -1", "-client {{ GetPrivateIP }}"] {
        let quoted = strange.replacen(' ', " '", 1) + "'";
        assert_eq!(shared(&quoted), Err(strange.to_owned()));
    }
}

#[test]
fn missing_programs_are_reported_unless_their_unit_is_installed() {
    let docker =
        "host-1: Docker is missing, so its containers are not registered; install it and run this again";
    let resolved = "host-1: systemd-resolved is not running, so its programs cannot resolve names in the cluster's domain; \
                    install or start it and run this again";
    assert_eq!(blank(1).left_out(), [docker, resolved]);
    assert_eq!(Facts { docker: true, ..blank(1) }.left_out(), [resolved]);
    let mut podman = blank(1);
    podman.read(&output_of(&[("podman", ""), ("resolved", "")]));
    let notes = podman.left_out();
    assert!(notes.len() == 1 && notes[0].contains("systemctl enable --now podman.socket"), "{notes:?}");
    let mut groupless = blank(1);
    groupless.read(&output_of(&[
        ("systemd", "systemd 237\n+PAM\n"),
        ("docker", ""),
        ("lacks-docker-group", ""),
        ("resolved", ""),
    ]));
    let notes = groupless.left_out();
    assert!(
        notes.len() == 1 && notes[0].contains(": groupadd --system docker && chgrp docker "),
        "{notes:?}"
    );
    assert_eq!(groupless.systemd, Some(237));
    let there = vec!["corediscover-registrator.service", "corediscover-resolved.service"];
    std::assert_matches!(Facts { units: there, ..blank(1) }.left_out()[..], []);
}

#[test]
fn the_proxy_is_inherited_only_if_all_members_run_it_with_default_settings() {
    let inherit = |flags: &str, second: Facts| {
        let first = Facts { enabled: vec!["corediscover-proxy.service"], ..member(1, true, 7) };
        let facts = [first, second, blank(3)];
        let unit = format!("[Service]\nExecStart=/bin/corediscover proxy --run-dir /run/p {flags}");
        let custom = vec![Customisation { proxy: ProxyCommand::of(&[&unit]), ..Customisation::default() }; 3];
        let plan = plan(&facts, &RequestedSettings::default()).unwrap();
        let inherited = Inheritance::of(&plan, &facts, &custom, false);
        assert_eq!(inherited.proxy, inherited.notes.is_empty(), "{inherited:?}");
        inherited.notes.concat()
    };
    assert_eq!(inherit("", member(2, false, 7)), "", "a member without HAProxy and Docker cannot have one");
    assert!(inherit("", Facts { docker: true, ..member(2, false, 7) }).contains("host-2 has none"));
    assert!(inherit("--only-tag public", blank(2)).contains("could publish private services"));
}
