//! The mounts, ports and names whose translation cannot be compared with a container of Compose.

use std::path::Path;

use serde_json::{Value, json};

use crate::model::compose::Project;
use crate::model::translate::{Inputs, translate};
use crate::model::{MOUNTS_MAX, container};

fn document(services: Value) -> Value {
    json!({"name": "shop", "services": services})
}

fn project(services: Value) -> Project {
    Project::new(Path::new("/project"), document(services), &Value::Null).unwrap()
}

fn binding(source: &str, read_only: bool) -> Value {
    json!({"image": "a", "volumes": [{"type": "bind", "source": source, "target": "/data", "read_only": read_only}]})
}

/// The first problem of the services, with its fix.
fn refusal(services: Value) -> String {
    let project = Project::new(Path::new("/project"), document(services), &Value::Null);
    let problems = project.and_then(|project| translate(&project, &Inputs::default())).err().unwrap();
    format!("{}; {}", problems[0], problems[0].fix)
}

#[test]
fn values_that_would_lose_data_or_open_a_port_are_refused() {
    let port = |key: &str, value: &str| {
        let mut port = json!({"target": 80, "published": "8080"});
        port[key] = value.into();
        json!({"image": "a", "ports": [port]})
    };
    let mut replicated = binding("/srv/db", false);
    replicated["scale"] = 2.into();
    for (service, wanted) in [
        (replicated, "services.a.deploy.replicas: "),
        (port("host_ip", "localhost"), "services.a.ports.host_ip: "),
        (port("published", "70000"), "services.a.ports.published: "),
        (port("protocol", "http"), "services.a.ports.protocol: "),
        (binding("/var/lib/docker/volumes/pg/_data", false), "services.a.volumes: "),
        (binding("/run/media/disk/db", false), "services.a.volumes: "),
    ] {
        let message = refusal(json!({"a": service}));
        assert!(message.starts_with(wanted), "{message}");
    }
}

#[test]
fn too_many_mounts_are_refused() {
    let service = json!({"image": "a", "volumes": vec![json!({"type": "tmpfs"}); MOUNTS_MAX + 1]});
    assert!(refusal(json!({"a": service})).contains("limited to 1024 mounts"));
}

#[test]
fn values_that_act_differently_than_in_compose_get_a_note() {
    for (service, key) in [
        (json!({"image": "a", "restart": "on-failure:3"}), "restart"),
        (json!({"image": "a", "depends_on": {"db": {"restart": true}}}), "depends_on.db.restart"),
        (json!({"image": "a", "ports": [{"target": 80, "published": "8000-8010", "mode": "host"}]}), "ports"),
        (json!({"image": "a", "network_mode": "host", "x-pinned": false}), "network_mode"),
        (binding("/tmp/db", false), "volumes"),
        (binding("/srv/media", true), "volumes"),
    ] {
        let project = project(json!({"a": service, "db": {"image": "db"}}));
        let notes = translate(&project, &Inputs::default()).unwrap().notes;
        assert!(
            matches!(&notes[..], [note] if note.starts_with(&format!("services.a.{key}: "))),
            "{notes:?}"
        );
    }
}

#[test]
fn misspelt_or_misplaced_extension_is_refused_with_the_right_key() {
    for (keys, fix) in [
        (json!({"x-jobs": true}), "write x-job directly in the service"),
        (json!({"x-pin": false}), "write x-pinned"),
        (json!({"x-backups": true}), "write x-backup directly"),
        (json!({"x-cron": "@daily"}), "write x-schedule"),
        (json!({"x-together": true}), "write x-together at the top level"),
        (json!({"x-drian": "2m"}), "write x-drain"),
        (json!({"x-allow": ["::1"]}), "`allow` in an entry of x-routes"),
        (json!({"deploy": {"x-routes": ["a.test"]}}), "write x-routes directly"),
        (json!({"labels": {"x-backup": "true"}}), "write x-backup directly"),
        (
            json!({"volumes": [{"type": "tmpfs", "target": "/a", "x-backup": true}]}),
            "write x-backup directly",
        ),
    ] {
        let mut service = keys.clone();
        service["image"] = "a".into();
        let problems =
            translate(&project(json!({"a": service})), &Inputs::default()).err().unwrap_or_default();
        assert!(matches!(&problems[..], [problem] if problem.fix.contains(fix)), "{keys}: {problems:?}");
    }
    translate(&project(json!({"a": {"image": "a", "x-other-tool": 1}})), &Inputs::default())
        .map(drop)
        .unwrap();
}

#[test]
fn extension_at_the_top_level_is_refused_unless_it_can_be_an_anchor() {
    for (key, value, is_anchor) in [
        ("x-backup", json!(true), false),
        ("x-backups", json!({"every": "5m"}), false),
        ("x-schedule", json!("@daily"), false),
        ("x-schedule", json!("@hourly"), true),
        ("x-job", json!({"image": "a"}), true),
        ("x-timeout", json!("1m"), true),
    ] {
        let mut document = document(json!({"a": {"image": "a", "environment": {"WHEN": "@hourly"}}}));
        document[key] = value;
        let project = Project::new(Path::new("/project"), document, &Value::Null).unwrap();
        assert_eq!(translate(&project, &Inputs::default()).is_ok(), is_anchor, "{key}");
    }
}

#[test]
fn options_of_routes_and_ports_become_tags() {
    let project = project(json!({"web": {
        "image": "web", "networks": {"default": null}, "x-drain": "2m", "x-proxy-protocol": [2525],
        "ports": [{"target": 25, "published": "2525"}],
        "x-routes": [{"route": "a.test:80", "timeout": "5m"}, {"route": "a.test/admin:80", "allow": ["10.0.0.0/8", "::1"]}],
    }}));
    let text = &translate(&project, &Inputs::default()).unwrap().services["web"].text;
    for line in [
        "Tag=25 urlprefix-:2525 proto=tcp pxyproto=true",
        "Tag=80 urlprefix-a.test/",
        "Tag=80 urlprefix-a.test/ timeout=300s",
        "Tag=80 urlprefix-a.test/admin allow=ip:10.0.0.0/8,ip:::1",
        "TimeoutStopSec=150",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
    }
    assert!(!text.contains("urlprefix-a.test/admin\n"), "{text}");
}

#[test]
fn only_a_replica_without_any_check_waits_for_the_previous_port() {
    for (key, value, wanted) in [
        ("healthcheck", json!(null), Some([].into())),
        ("expose", json!(["8080", "53/udp"]), Some([8080].into())),
        ("healthcheck", json!({"test": ["CMD", "true"]}), None),
        ("x-routes", json!(["a.test"]), None),
    ] {
        let project = project(json!({"api": {"image": "api", "networks": {"default": null}, key: value}}));
        assert_eq!(
            translate(&project, &Inputs::default()).unwrap().services["api"].unchecked_ports,
            wanted,
            "{key}"
        );
    }
}

#[test]
fn invalid_traffic_settings_are_refused() {
    for (key, value, reason) in [
        ("x-routes", json!([{"route": "a.test", "timeout": 300}]), "is not a duration"),
        ("x-routes", json!([{"route": "a.test", "alow": ["::1"]}]), "has no key"),
        ("x-routes", json!([{"route": "a.test", "allow": []}]), "must list 1 to 32"),
        ("x-routes", json!([{"route": "a.test", "allow": ["10.0.0.0/33"]}]), "is not an address"),
        ("x-routes", json!([{"host": "a.test"}]), "names no route"),
        ("x-drain", json!(30), "is not a duration"),
        ("x-drain", json!("2h"), "is not a duration"),
        ("x-proxy-protocol", json!([25]), "is not a port that the proxy opens"),
    ] {
        let message = refusal(json!({"web": {"image": "web", key: value}}));
        assert!(message.contains(reason), "{message}");
    }
}

#[test]
fn the_search_domains_also_apply_to_an_alias_with_dots() {
    let project = project(json!({
        "web": {"image": "web", "networks": {"default": null}},
        "db": {"image": "db", "networks": {"default": {"aliases": ["db.shop.internal"]}}},
    }));
    let translation = translate(&project, &Inputs::default()).unwrap();
    let file = &translation.services["web"].attachments.files[container::FILE];
    let file: Value = serde_json::from_slice(&file.content.0).unwrap();
    assert_eq!(file["Create"]["HostConfig"]["DnsOptions"], json!(["ndots:3"]));
}

#[test]
fn replicas_that_need_both_one_machine_and_several_are_refused() {
    let mut service = binding("/srv/cache", false);
    service["x-pinned"] = true.into();
    service["deploy"] = json!({"replicas": 3, "placement": {"max_replicas_per_node": 1}});
    assert!(refusal(json!({"a": service})).ends_with("set `deploy.mode: global`"));
}

#[test]
fn a_value_of_the_wrong_type_is_reported_with_its_key_and_without_secrets() {
    assert!(refusal(json!({"a": {"image": "a", "shm_size": "much"}})).starts_with("services.a.shm_size: "));
    assert!(!refusal(json!({"a": {"image": "a", "environment": {"KEY": 4417}}})).contains("4417"));
}

#[test]
fn keys_that_contradict_a_schedule_are_refused() {
    let with = |key: &str, value: Value| {
        let mut service = json!({"image": "a", "x-schedule": "@daily"});
        service[key] = value;
        json!({"a": service})
    };
    let mut awaited = with("init", true.into());
    awaited["b"] =
        json!({"image": "b", "depends_on": {"a": {"condition": "service_completed_successfully"}}});
    for (services, wanted) in [
        (
            with("x-schedule", "0 0 31 4 *".into()),
            "services.a.x-schedule: the day 31 does not exist in the month 4; choose",
        ),
        (with("x-schedule", json!(["@daily"])), "is not a string; write one cron expression in quotes"),
        (with("x-job", true.into()), "either in each deployment or on a schedule"),
        (with("deploy", json!({"replicas": 2})), "services.a.deploy: a scheduled job runs once"),
        (with("deploy", json!({"mode": "global"})), "services.a.deploy: a scheduled job runs once"),
        (with("x-routes", json!(["example.com"])), "cannot have routes"),
        (awaited, "services.b.depends_on.a: a runs only at the times of its x-schedule"),
    ] {
        let message = refusal(services);
        assert!(message.contains(wanted), "{message}");
    }
}

#[test]
fn plan_notes_the_surprises_of_a_schedule() {
    let job =
        json!({"image": "a", "x-schedule": "0 3 1 * mon", "restart": "always", "stop_grace_period": "1m"});
    let notes = translate(&project(json!({"a": job})), &Inputs::default()).unwrap().notes.join("\n");
    for wanted in ["either the day of the month or", "a.restart: it has no effect", "has only 10s to stop"] {
        assert!(notes.contains(wanted), "{notes}");
    }
}
