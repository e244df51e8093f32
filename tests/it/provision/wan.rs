//! Tests the WAN settings in the commands that generate user-data and units.

use corediscover_provision::model::format::Format;
use corediscover_provision::model::in_force::flag_in_unit;
use corediscover_provision::model::spec_file::{print, read};
use corediscover_provision::model::wan::{CLOSED_VARIABLE, WanPeer};

use super::succeeded;
use crate::support::{decode_output, shell};

const SPEC: &str = r#"retry_join_wan: [10.1.0.1, "[fd00::1]:8302"]
advertise_wan: '{{ GetInterfaceIP "eth1" }}'
translate_wan_addrs: true
primary_datacenter: east
"#;

fn generated(spec: &str, format: Format) -> String {
    let spec = read(spec).unwrap().into_spec(format).unwrap();
    format.files(&spec).unwrap().into_iter().map(|file| file.text).collect()
}

#[test]
fn every_format_either_federates_or_closes_the_port() {
    for format in Format::ALL {
        assert!(generated("", format).contains(CLOSED_VARIABLE), "{format:?}");
        let text = generated(SPEC, format);
        assert!(!text.contains(CLOSED_VARIABLE), "{text}");
        for part in [
            "[fd00::1]:8302",
            "-advertise-wan",
            "-translate-wan-addrs",
            "-primary-datacenter",
            "-encrypt-file",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
    let source = flag_in_unit(&generated(SPEC, Format::Units), "advertise-wan");
    assert_eq!(source.as_deref(), Some(r#"{{ GetInterfaceIP "eth1" }}"#));
}

#[test]
fn wan_settings_survive_printing() {
    let spec = read(SPEC).unwrap().into_spec(Format::Units).unwrap();
    assert_eq!(read(&print(&spec, Format::Units).unwrap()).unwrap().wan, spec.wan);
}

#[test]
fn join_addresses_are_validated() {
    for valid in ["a.example", "a.example:1", "10.0.0.1:8302", "fd00::1"] {
        assert!(valid.parse::<WanPeer>().is_ok(), "{valid}");
    }
    for invalid in
        ["", "-server", "a b", "a\nb", "$a", "10.0.0", "a:", "a:+1", "a:65536", "[::1]:0", "http://a"]
    {
        assert!(invalid.parse::<WanPeer>().is_err(), "{invalid}");
    }
    let long = read(&format!("retry_join_wan: {}", "a,".repeat(17))).unwrap();
    assert!(long.into_spec(Format::Units).is_err());
}

#[test]
fn federation_needs_an_explicit_key() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| shell(dir.path(), line).output().unwrap();
    let flags = "--etcd http://127.0.0.1 --retry-join-wan 127.0.2.1,127.0.2.2";
    for command in ["cloud-init", "cloud-init --secure", "serve-provision --listen 127.0.0.1:0"] {
        let (code, _, errors) = decode_output(&run(&format!("corediscover {command} {flags}")));
        assert!(code == 2 && errors.contains("--encrypt-file"), "{command}: {errors}");
    }
    let key = succeeded(run("corediscover keygen | tee key"));
    for command in ["cloud-init", "cloud-config"] {
        let (_, text, notes) =
            decode_output(&run(&format!("corediscover {command} {flags} --key-file key | tee out")));
        assert!(text.contains(key.trim()) && notes.contains("8302/tcp"), "{notes}");
        succeeded(run("corediscover lint out"));
    }
}

#[test]
fn joining_from_a_configuration_file_explains_the_closed_port() {
    let dir = tempfile::tempdir().unwrap();
    let line = format!(
        r#"{CLOSED_VARIABLE}=true timeout 60 corediscover agent -dev -hcl 'retry_join_wan = ["127.0.2.1"]'"#
    );
    let (_, _, errors) = decode_output(&shell(dir.path(), &line).output().unwrap());
    assert!(errors.contains("set ports.serf_wan to 8302"), "{errors}");
}
