//! Tests how `doctor` reads installed units and settings files.

use std::path::Path;

use corediscover_base::host_facts::{Holder, Listener, Protocol};
use corediscover_doctor::installation::{CONFIG_DIR_VARIABLE, Installation};
use corediscover_doctor::model::address::Advertise;
use corediscover_doctor::model::missing_units::UnitSettings;
use corediscover_doctor::model::ports::judge;
use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use corediscover_host::unit_files::UnitFile;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::endpoint::TlsFiles;
use corediscover_provision::model::etcd::Etcd;
use corediscover_provision::model::format::Format;
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_provision::model::units::{
    AGENT, CONTAINERS, Manager, Place, REGISTRATOR, RESOLVED, UnitFile as Text, unit_files, unit_files_at,
};
use corediscover_provision::model::{Spec, wan};

use super::PARSERS;

/// Returns the settings of a machine that was provisioned with `spec`.
fn of(spec: &Spec) -> Installation {
    let files = unit_files(spec, Manager::Systemd).unwrap().into_iter();
    let files = files.map(|Text { name, text }| {
        (name, UnitFile { path: format!("/etc/systemd/system/{name}").into(), text, drop_ins: Vec::new() })
    });
    let mut settings = Installation::with_defaults(files.collect());
    settings.read_units(PARSERS);
    settings
}

#[test]
fn a_provisioned_machine_needs_no_flags() {
    let settings = of(&Spec::default());
    assert_eq!(settings.sources, ["from /etc/systemd/system/corediscover-agent.service"]);
    assert_eq!(settings.etcd.unwrap().endpoints()[0], "http://127.0.0.1:2379");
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
    assert!(!Installation::with_defaults(Vec::new()).serves_containers());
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
            settings = Installation::with_defaults(settings.units);
            settings.read_units(PARSERS);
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
            let mut settings = Installation::with_defaults(units);
            settings.read_units(PARSERS);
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
    settings.read_units(PARSERS);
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
        let mut settings = Installation::with_defaults(vec![(AGENT, unit)]);
        settings.read_units(PARSERS);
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
    let mut settings = Installation::with_defaults(vec![(
        AGENT,
        UnitFile { path: AGENT.into(), text, drop_ins: Vec::new() },
    )]);
    settings.read_units(PARSERS);
    assert_eq!(settings.gossip_port, 9301);
    assert!(settings.sources[0].contains("without the WAN settings"), "{:?}", settings.sources);
}

/// Returns the settings of a machine that has all units of `draft` except `missing`.
fn without(missing: &str, draft: Draft) -> Installation {
    let mut settings = of(&draft.into_spec(Format::Units).unwrap());
    settings.units.retain(|(name, _)| *name != missing);
    settings
}

/// Returns the arguments of the command that writes the missing unit.
#[track_caller]
fn written(missing: &str, draft: Draft) -> String {
    let command = without(missing, draft).of_units().command(&[missing]);
    let (_, words) = command.split_once(" units --systemd --only ").unwrap();
    words.strip_suffix(" --out /etc/systemd/system").unwrap().to_owned()
}

#[test]
fn command_writes_only_the_missing_unit_with_installed_settings() {
    let etcd = |url: &str| vec![url.parse().unwrap()];
    let gossip = Draft {
        join: ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|peer| peer.parse().unwrap()).to_vec(),
        ..Draft::default()
    };
    assert_eq!(written(REGISTRATOR, gossip), REGISTRATOR, "the command should have no etcd flags");
    let encrypted = Draft {
        etcd: etcd("https://10.0.0.9"),
        etcd_files: TlsFiles { ca: Some("/etc/etcd/ca.pem".parse().unwrap()), ..TlsFiles::default() },
        ..Draft::default()
    };
    assert_eq!(written(REGISTRATOR, encrypted), REGISTRATOR, "the command should not need --etcd-ca");
    let own = Draft {
        servers: Some("5".parse().unwrap()),
        datacenter: Some("ams".parse().unwrap()),
        domain: Some("corp.example".parse().unwrap()),
        dns_port: Some("5353".parse().unwrap()),
        client: vec!["127.0.0.1".parse().unwrap(), "172.17.0.1".parse().unwrap()],
        binary: Some("path=/usr/bin/corediscover".parse().unwrap()),
        ..Draft::default()
    };
    for missing in [REGISTRATOR, CONTAINERS, RESOLVED] {
        assert_eq!(
            written(missing, own.clone()),
            format!(
                "{missing} --binary path=/usr/bin/corediscover --domain corp.example --dns-port 5353 \
                 --client 127.0.0.1,172.17.0.1"
            )
        );
    }
}

#[test]
fn suggested_command_has_no_etcd_flag_after_fleet_up() {
    let spec = Spec {
        etcd: Etcd::Absent { join: vec!["10.0.0.1".parse().unwrap()] },
        dns_port: "5353".parse().unwrap(),
        ..Spec::default()
    };
    let place = Place { head: "here", advertise: [10, 0, 0, 1].into(), is_server: true };
    let mut settings = of(&Spec::default());
    settings.units.retain(|(name, _)| *name == AGENT);
    settings.units[0].1.text = unit_files_at(&spec, place).unwrap().remove(0).text;
    settings.read_units(PARSERS);
    let known = UnitSettings { resolver: true, ..settings.of_units() };
    assert_eq!(known.wanted().unwrap(), [AGENT, RESOLVED], "without Docker");
    let command = known.command(&[REGISTRATOR]);
    assert!(!command.contains("--etcd") && command.contains(" --dns-port 5353 "), "{command}");
}

#[test]
fn agent_unit_takes_its_settings_from_the_other_units() {
    let own = Draft { domain: Some("corp.example".parse().unwrap()), ..Draft::default() };
    let mut settings = without(AGENT, own.clone());
    settings.read_units(PARSERS);
    assert_eq!(
        settings.of_units().command(&[AGENT]).split_once(" --only ").unwrap().1,
        format!("{AGENT} --etcd http://127.0.0.1:2379 --domain corp.example --out /etc/systemd/system")
    );
}
