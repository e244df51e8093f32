//! The forms of `[X-Fleet]` that fleet accepts, and the warnings about lines that have no effect.

use corediscover_catalog::schedule::validation::parse_unit;

use super::{Cluster, unit};
use crate::model::warnings::warnings;

fn error(name: &str, rules: &str) -> Option<String> {
    let unit = unit(name, rules, 1);
    parse_unit(&unit.name, &unit.text).err().map(|error| error.to_string())
}

fn warning(section: &str, lines: &str) -> String {
    warnings(&format!("[{section}]\n{lines}")).iter().map(ToString::to_string).collect()
}

#[test]
fn rule_with_the_instance_name_is_checked_for_instances_only() {
    for rules in ["MachineMetadata=role=%i", "MachineOf=%i", "MachineID=%i", "Replaces=pin@%i.service"] {
        assert_eq!(error("pin@", rules), None, "{rules}");
    }
    assert!(error("pin@", "MachineMetadata=role").is_some());
    assert!(error("pin@host-1", "MachineID=%i").unwrap().ends_with("MachineMetadata=hostname=NAME"));
    let mut cluster = Cluster::of(&["a", "b role=db"]);
    cluster.start("pin@db", "MachineMetadata=role=%i");
    assert_eq!(cluster.nodes("pin@db"), "b");
}

#[test]
fn quotes_are_removed_from_the_rules_that_fleet_has() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.start("one", "MachineID=\"b\"");
    cluster.start("all", "Global=\"true\"");
    assert_eq!(["one", "all"].map(|name| cluster.nodes(name)), ["b", "a b"]);
    assert!(error("db", "Exclusive=\"true\"").unwrap().ends_with("without quotes"));
}

#[test]
fn pattern_in_replaces_moves_matching_units_but_not_the_unit_itself() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.start("web-old", "");
    cluster.start("web-new", "Replaces=web-*.service");
    assert_eq!(["web-new", "web-old"].map(|name| cluster.nodes(name)), ["a", "b"]);
    assert!(error("web", "Replaces=[a").is_some());
}

#[test]
fn ineffective_lines_get_a_warning_with_their_number() {
    for (section, line, expected) in [
        ("Service", "Restart=unless-stopped", "use one of always, "),
        ("Service", "Restrat=always", "did you mean Restart=?"),
        ("Service", "After=docker.service", "move it below [Unit]"),
        ("Service", "RemainAfterExit=ture", "yes or no"),
        ("Service", "ExecStart=/usr/bin/docker run --rm -e 'A=b c' --name web -itd nginx", "remove -d"),
        ("Service", "ExecStart=/bin/sh -c 'podman run --detach nginx'", "`run -d` exits at once"),
        ("X-Fleet", "MachineMetadata=\"ram>=2048\"", "no comparisons"),
        ("Timer", "OnBootSec=5 mins", "a time span"),
    ] {
        let found = warning(section, line);
        assert!(found.starts_with("line 2: ") && found.contains(expected), "{line}: {found}");
    }
}

#[test]
fn valid_lines_get_no_warning() {
    for (section, lines) in [
        ("Service", "Restart=always\nRestartSec=1min 2.5s\nTimeoutSec=infinity\nMemoryMax=1G\nX-Own=1"),
        ("Service", "ExecStart=/usr/bin/docker run -p 80 --rm memcached -d"),
        ("Service", "RemainAfterExit=yes\nExecStart=/usr/bin/docker run -d nginx"),
        ("Service", "ExecStart=/bin/sh -c 'docker run -d --name web nginx && docker wait web'"),
        ("Service", "ExecStart=/usr/bin/docker run --no-healthcheck memcached -d"),
        ("Mount", "Type=ext4"),
        ("Timer", "OnCalendar=\nOnCalendar=%i"),
        ("X-Own", "Restrat=1"),
    ] {
        assert_eq!(warning(section, lines), "");
    }
}

/// The expected results are those of `systemd-analyze calendar`.
#[test]
fn calendar_events_are_judged_as_by_systemd() {
    let is_valid = |event: &str| warning("Timer", &format!("OnCalendar={event}")).is_empty();
    for event in
        ["Daily UTC", "Mon..Fri,Sun 3:00", "Wed, 17:48", "*:0/15", "*-02~03", "2030-1,7-1 8..17:0:1.5", "@5"]
    {
        assert!(is_valid(event), "{event}");
    }
    for event in ["every day", "0 3 * * *", "25:00", "*-13-01", "*:*/5", "daily 03:00", "@daily", "5min"] {
        assert!(!is_valid(event), "{event}");
    }
}
