//! Tests the generated unit files.

use corediscover_base::address::AddressSource;

use super::{Manager, UnitFile, unit_files};
use crate::model::Spec;
use crate::model::etcd::{Etcd, TlsFiles};
use crate::model::spec::NodeSource;

fn text(spec: &Spec, manager: Manager, name: &str) -> String {
    let files = unit_files(spec, manager).unwrap();
    files.into_iter().find(|file| file.name == name).unwrap().text
}

#[test]
fn agent_gets_flags_only_for_non_default_settings() {
    let spec = Spec {
        servers: "5".parse().unwrap(),
        datacenter: "ams".parse().unwrap(),
        domain: "corp.example".parse().unwrap(),
        address: AddressSource::Auto,
        node: NodeSource::MachineId,
        dns_port: "53".parse().unwrap(),
        client: vec!["127.0.0.1".parse().unwrap(), "172.17.0.1".parse().unwrap()],
        ..Spec::default()
    };
    let unit = text(&spec, Manager::Systemd, super::AGENT);
    assert!(
        unit.contains(
            "  -- -datacenter ams -node %m -domain corp.example -dns-port 53 -client \"127.0.0.1 172.17.0.1\"\n"
        ),
        "{unit}"
    );
    assert!(unit.contains("  --advertise auto \\\n") && unit.contains("  --expect 5 \\\n"), "{unit}");
    assert!(!unit.contains("/etc/environment"), "{unit}");
}

#[test]
fn the_source_of_the_address_is_passed_to_the_agent() {
    for (source, written) in [
        ("private", "--advertise private "),
        ("interface:eth1", "--advertise interface:eth1 "),
        (
            r#"{{ GetAllInterfaces | include "name" "^e\\d%$" | attr 'address' }}"#,
            r#"--advertise '{{ GetAllInterfaces | include "name" "^e\\\\d%%$$" | attr \'address\' }}' "#,
        ),
    ] {
        let address = match source.parse() {
            Ok(address) => address,
            // This is not a valid template. Only its quotes matter for the test.
            Err(_) => AddressSource::Template(source.to_owned()),
        };
        let unit = text(&Spec { address, ..Spec::default() }, Manager::Systemd, super::AGENT);
        assert!(unit.contains(written), "{unit}");
        assert!(!unit.contains("/bin/sh") && !unit.contains("/etc/environment"), "{unit}");
    }
}

#[test]
fn agent_gets_readable_copies_of_the_etcd_files() {
    let path = |name: &str| Some(format!("/etc/etcd/{name}").parse().unwrap());
    let files = TlsFiles { ca: path("ca.pem"), cert: path("a.crt"), key: path("a.key") };
    let endpoints = vec!["https://10.0.0.9".parse().unwrap()];
    let etcd = Etcd::new(endpoints, None, vec![], files).unwrap();
    let spec = Spec { etcd, etcd_user: path("user"), fleet: false, ..Spec::default() };
    let unit = text(&spec, Manager::Systemd, super::AGENT);
    // The agent's user cannot read files that are private to root.
    for line in [
        "DynamicUser=yes",
        "RuntimeDirectory=corediscover-etcd",
        "RuntimeDirectoryMode=0700",
        "ExecStartPre=+/usr/bin/install -m 0444 /etc/etcd/a.key /run/corediscover-etcd/key.pem",
        "ExecStartPre=+/usr/bin/install -m 0444 /etc/etcd/user /run/corediscover-etcd/user",
        "  --etcd https://10.0.0.9:2379 \\",
        "  --etcd-ca /run/corediscover-etcd/ca.pem \\",
        "  --etcd-cert /run/corediscover-etcd/cert.pem \\",
        "  --etcd-key /run/corediscover-etcd/key.pem \\",
        "  --etcd-user-file /run/corediscover-etcd/user \\",
    ] {
        assert!(unit.lines().any(|found| found == line), "{line} is not in: {unit}");
    }
}

#[test]
fn units_end_with_either_x_fleet_or_install() {
    for UnitFile { name, text } in unit_files(&Spec::default(), Manager::Fleet).unwrap() {
        assert!(text.ends_with("\n\n[X-Fleet]\nGlobal=true\n") && !text.contains("[Install]"), "{name}");
    }
    for UnitFile { name, text } in unit_files(&Spec::default(), Manager::Systemd).unwrap() {
        assert!(text.ends_with("\n\n[Install]\nWantedBy=multi-user.target\n"), "{name}");
        assert!(!text.contains("X-Fleet"), "{name}");
    }
}

#[test]
fn the_binary_is_downloaded_before_the_agent_starts() {
    let binary = format!("url=https://a.example/c%20d,sha512={}", "0".repeat(128)).parse().unwrap();
    let spec = Spec { binary, ..Spec::default() };
    assert!(text(&spec, Manager::Systemd, super::AGENT).contains("Requires=corediscover-install.service\n"));
    assert!(text(&spec, Manager::Systemd, super::INSTALL).contains("\"https://a.example/c%%20d\""));
    assert_eq!(unit_files(&Spec::default(), Manager::Systemd).unwrap().len(), 4);
}

#[test]
fn the_list_of_units_is_complete_and_in_start_order() {
    let spec = Spec { binary: "image=corediscover:1".parse().unwrap(), ..Spec::default() };
    let names: Vec<&str> =
        unit_files(&spec, Manager::Systemd).unwrap().iter().map(|file| file.name).collect();
    assert_eq!(names, super::ALL);
}

#[test]
fn proxy_is_opt_in_and_uses_the_local_agent() {
    let spec = Spec { proxy: true, client: vec!["10.0.0.7".parse().unwrap()], ..Spec::default() };
    for manager in [Manager::Systemd, Manager::Fleet] {
        let unit = text(&spec, manager, super::proxy::PROXY);
        let line = "/corediscover proxy --http-addr 10.0.0.7:8500 --run-dir /run/corediscover-proxy\n";
        assert!(unit.contains(line), "{unit}");
        // With a system call allow-list, HAProxy could not drop root without this line.
        assert_eq!(unit.contains("\nSystemCallFilter=@setuid\n"), manager == Manager::Systemd, "{unit}");
    }
    let usual = unit_files(&Spec::default(), Manager::Systemd).unwrap();
    assert!(usual.iter().all(|file| file.name != super::proxy::PROXY && !file.text.contains("@setuid")));
}

#[test]
fn units_readme_describes_every_unit() {
    let readme = include_str!("../../../../../units/README.md");
    let files = unit_files(&Spec::default(), Manager::Systemd).unwrap();
    let words: Vec<&str> = files.iter().map(|file| file.name.trim_end_matches(".service")).collect();
    assert!(readme.contains(&format!("systemctl enable --now {}`", words.join(" "))), "{readme}");
    for file in files {
        assert!(readme.contains(&format!("\n| `{}` | ", file.name)), "{} is not in the table", file.name);
    }
}

#[test]
fn the_registrator_uses_an_address_that_the_agent_listens_on() {
    for (client, registry) in
        [("0.0.0.0", "127.0.0.1"), ("10.0.0.7", "10.0.0.7"), ("fd00::7", "[fd00::7]"), ("::", "[::1]")]
    {
        let spec = Spec { client: vec![client.parse().unwrap()], ..Spec::default() };
        let unit = text(&spec, Manager::Systemd, super::REGISTRATOR);
        assert!(unit.contains(&format!("registrator consul://{registry}:8500\n")), "{unit}");
    }
}

#[test]
fn agent_gets_a_readable_copy_of_the_cluster_key() {
    let encrypt_file = Some("/etc/corediscover/cluster-key".parse().unwrap());
    let join = Etcd::new(vec![], None, vec!["10.0.0.1".parse().unwrap()], TlsFiles::default()).unwrap();
    for etcd in [Etcd::Local { discovery: None }, join] {
        let spec = Spec { etcd, encrypt_file: encrypt_file.clone(), fleet: false, ..Spec::default() };
        let unit = text(&spec, Manager::Systemd, super::AGENT);
        let copy = "/run/corediscover-etcd/cluster-key";
        let install = format!("install -m 0444 /etc/corediscover/cluster-key {copy}\n");
        assert!(unit.contains(&install), "{unit}");
        assert!(unit.contains(&format!(" -encrypt-file {copy}\n")), "{unit}");
    }
}
