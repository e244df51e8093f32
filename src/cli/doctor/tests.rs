//! Tests how `doctor` reads installed units and settings files.

use super::{AGENT, Path, Settings, Spec, UnitFile};
use crate::cli::agent::CONFIG_DIR_VARIABLE;
use crate::host::files::{MODE_PUBLIC, write_atomic};
use crate::model::doctor::address::Advertise;
use crate::model::doctor::ports::{Holder, Listener, Protocol, judge};
use crate::model::provision::etcd::Etcd;
use crate::model::provision::in_force::VARIABLE;
use crate::model::provision::units::{Manager, UnitFile as Text, unit_files};
use crate::model::provision::wan;

/// Returns the settings of a machine that was provisioned with `spec`.
pub(in super::super) fn of(spec: &Spec) -> Settings {
    let files = unit_files(spec, Manager::Systemd).unwrap().into_iter();
    let files = files.map(|Text { name, text }| {
        (name, UnitFile { path: format!("/etc/systemd/system/{name}").into(), text, drop_ins: Vec::new() })
    });
    let mut settings = Settings::usual(files.collect());
    settings.read_units();
    settings
}

#[test]
fn a_provisioned_machine_needs_no_flags() {
    let settings = of(&Spec::default());
    assert_eq!(settings.sources, ["from /etc/systemd/system/corediscover-agent.service"]);
    assert_eq!(settings.etcd.unwrap().etcd[0].to_string(), "http://127.0.0.1:2379");
    assert_eq!(settings.advertise, Some(Advertise::Source("private".parse().unwrap())));
    assert_eq!(settings.data_dir.display().to_string(), "/var/lib/corediscover");
    assert_eq!(settings.http.to_string(), "http://127.0.0.1:8500");
}

#[test]
fn etcd_secrets_are_the_original_files_not_the_copies() {
    let user = "/etc/corediscover/etcd-user";
    let spec = Spec { etcd_user: Some(user.parse().unwrap()), ..Spec::default() };
    assert_eq!(of(&spec).etcd_secrets(), [Path::new(user)]);
}

#[test]
fn ports_domain_and_addresses_come_from_the_units() {
    let spec = Spec {
        domain: "corp.example".parse().unwrap(),
        dns_port: "53".parse().unwrap(),
        client: vec!["10.0.0.7".parse().unwrap(), "fd00::7".parse().unwrap()],
        ..Spec::default()
    };
    let settings = of(&spec);
    assert_eq!(settings.resolved_flags(), " --domain corp.example --address fd00::7 --dns-port 53");
    let needed = settings.needed_ports(true);
    let dns: Vec<_> = needed.iter().filter(|need| need.what == "DNS").collect();
    assert!(dns.len() == 4 && dns.iter().all(|need| need.port == 53), "{dns:?}");
    assert!(needed.iter().any(|need| need.port == 8301 && need.protocol == Protocol::Udp));
}

#[test]
fn resolver_serves_containers_unless_the_agent_does() {
    assert!(of(&Spec::default()).serves_containers());
    let itself = Spec {
        dns_port: "53".parse().unwrap(),
        client: vec!["127.0.0.1".parse().unwrap(), "172.17.0.1".parse().unwrap()],
        ..Spec::default()
    };
    assert!(!of(&itself).serves_containers());
    assert!(!Settings::usual(Vec::new()).serves_containers());
}

#[test]
fn settings_file_takes_precedence_over_unit_flags() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("corediscover.yaml");
    write_atomic(&path, b"dns_port: 5353\nclient: 127.0.0.1,172.17.0.1\n", MODE_PUBLIC).unwrap();
    let drop_in = format!("[Service]\nEnvironment={VARIABLE}={}\n", path.display());
    let gossip = Etcd::Absent { join: vec!["10.0.0.1".parse().unwrap()] };
    for etcd in [Spec::default().etcd, gossip] {
        let spec = Spec { etcd, domain: "corp.example".parse().unwrap(), ..Spec::default() };
        let mut settings = of(&spec);
        for lacks_agent in [false, true] {
            settings.units.retain(|(name, _)| !lacks_agent || *name != AGENT);
            for (_, unit) in &mut settings.units {
                unit.drop_ins = vec![("/drop-in.conf".into(), drop_in.clone())];
            }
            settings = Settings::usual(settings.units);
            settings.read_units();
            let found = (settings.domain.as_str(), settings.dns_port, settings.dns.len());
            assert_eq!(found, ("corp.example", Some(5353), 2), "{:?}", settings.sources);
        }
    }
}

#[test]
fn agent_address_is_read_from_the_units_config_dir() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("https.json");
    let name = dir.path().display();
    let drop_in = format!("[Service]\nEnvironment={CONFIG_DIR_VARIABLE}={name}\n");
    let gossip = Etcd::Absent { join: vec!["10.0.0.1".parse().unwrap()] };
    for etcd in [Spec::default().etcd, gossip] {
        let spec = Spec { etcd, domain: "corp.example".parse().unwrap(), ..Spec::default() };
        let read = |text: &str| {
            write_atomic(&path, text.as_bytes(), MODE_PUBLIC).unwrap();
            let mut units = of(&spec).units;
            for (_, unit) in &mut units {
                unit.drop_ins = vec![("/drop-in.conf".into(), drop_in.clone())];
            }
            let mut settings = Settings::usual(units);
            settings.read_units();
            assert_eq!(settings.domain, "corp.example", "{:?}", settings.sources);
            (settings.http.to_string(), settings.sources[0].clone())
        };
        let (http, source) = read(r#"{"ports": {"https": 8501, "http": -1}}"#);
        assert_eq!(http, "https://127.0.0.1:8501", "{source}");
        // The unit's own flags still apply when its configuration directory is unusable.
        let (http, source) = read("{");
        assert_eq!(http, "http://127.0.0.1:8500", "{source}");
        assert!(source.contains(&format!(", without the agent's configuration in {name} (")), "{source}");
    }
}

#[test]
fn unparsable_unit_is_reported_and_defaults_are_used() {
    let mut settings = of(&Spec::default());
    settings.sources.clear();
    settings.units[0].1.text = "[Service]\nExecStart=/bin/true\n".to_owned();
    settings.read_units();
    assert!(settings.sources[0].contains("cannot load the settings"), "{:?}", settings.sources);
}

#[test]
fn program_on_the_wan_port_is_reported_if_the_unit_joins_a_datacenter() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wan.yaml");
    write_atomic(&path, b"retry_join_wan: 127.0.0.2\n", MODE_PUBLIC).unwrap();
    let variable = format!("\nEnvironment={}={}", wan::VARIABLE, path.display());
    let start = "[Service]\nExecStart=/opt/bin/corediscover agent -server -data-dir /data -bind 127.0.0.1";
    let listeners = [8302, 9302].map(|port| Listener {
        protocol: Protocol::Tcp,
        address: [127, 0, 0, 1].into(),
        port,
        holder: Some(Holder { pid: 17, name: "nginx".to_owned(), program: None, unit: None }),
    });
    for (rest, port) in [
        ("", None),
        (" -retry-join-wan 127.0.0.2 -serf-wan-port 9302", Some(9302)),
        (variable.as_str(), Some(8302)),
    ] {
        let unit = UnitFile { path: AGENT.into(), text: format!("{start}{rest}\n"), drop_ins: Vec::new() };
        let mut settings = Settings::usual(vec![(AGENT, unit)]);
        settings.read_units();
        let found = judge(&settings.needed_ports(false), &listeners, false).findings;
        let symptoms: Vec<String> = found.into_iter().map(|finding| finding.symptom).collect();
        let wanted = port.map(|port| format!("port {port}/tcp (WAN) is in use by nginx (pid 17)"));
        assert_eq!(symptoms, wanted.as_slice(), "{:?}", settings.sources);
    }
}

#[test]
fn invalid_wan_settings_do_not_discard_the_other_settings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wan.yaml");
    write_atomic(&path, b"retry_join_wan: [\n", MODE_PUBLIC).unwrap();
    let start = "[Service]\nExecStart=/opt/bin/corediscover agent -data-dir /data -bind 127.0.0.1 -serf-lan-port 9301";
    let text = format!("{start}\nEnvironment={}={}\n", wan::VARIABLE, path.display());
    let mut settings =
        Settings::usual(vec![(AGENT, UnitFile { path: AGENT.into(), text, drop_ins: Vec::new() })]);
    settings.read_units();
    assert_eq!(settings.gossip_port, 9301);
    assert!(settings.sources[0].contains("without the WAN settings"), "{:?}", settings.sources);
}
