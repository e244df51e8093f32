//! Tests starting an agent with bad flags, files, directories or ports, or with an unreachable etcd.
#![allow(clippy::disallowed_methods, reason = "test files need not survive a crash")]

use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;

use nix::sys::signal::Signal;

use super::disk::Disk;
use super::{assert_data_intact, refused, server};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{bare_command, binary, decode_output, eventually, loopback};

#[test]
fn agent_rejects_bad_flags_and_files_with_reason_and_hint() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data").display().to_string();
    let own = loopback().to_string();
    let with = |flags: &[&str], code: i32, words: &[&str]| {
        let usual = ["agent", "-bind", &own, "-client", &own, "-data-dir", &data];
        refused(&[&usual[..], flags].concat(), code, words);
    };
    with(&["-bogus"], 2, &["--bogus"]);
    with(&["-server=maybe"], 2, &["maybe"]);
    with(&["-dns-port", "99999"], 2, &["ports.dns", "99999"]);
    with(&["-dns-port", "x"], 2, &["--dns-port"]);
    with(&["-http-port", "-2"], 2, &["ports.http", "-2"]);
    with(&["-advertise", "0.0.0.0"], 2, &["Advertise address cannot be 0.0.0.0"]);
    with(&["-advertise", "nowhere"], 2, &["advertise_addr", "nowhere"]);
    with(&["-bootstrap"], 2, &["'bootstrap = true' requires 'server = true'"]);
    with(&["-bootstrap-expect", "3"], 2, &["'bootstrap_expect > 0' requires 'server = true'"]);
    with(&["-server", "-bootstrap-expect=-3"], 2, &["bootstrap_expect cannot be -3"]);
    with(&["-recursor", "zz"], 2, &["recursors", "zz"]);
    with(&["-recursor", &format!("{own}:8600")], 1, &["own DNS"]);
    with(&["-domain", "a b"], 2, &["`a b` is not a DNS domain"]);
    with(&["-datacenter", "d c"], 2, &["datacenter can only contain"]);
    with(&["-node", ""], 2, &["node_name cannot be empty"]);
    with(&["-node-meta", "novalue"], 2, &["novalue", "key:value"]);
    with(&["-log-level", "loud"], 2, &["Invalid log level: loud"]);
    with(&["-retry-interval", "soon"], 2, &["-retry-interval"]);
    with(&["-config-file", "/no/such/file.json"], 2, &["/no/such/file.json"]);
    with(&["-config-dir", "/no/such/directory"], 2, &["/no/such/directory"]);
    refused(&["agent", "-bind", "nonsense", "-data-dir", &data], 2, &["bind_addr", "nonsense"]);
    refused(&["agent", "-bind", &own], 2, &["data_dir cannot be empty"]);
    // An address that this machine does not have (TEST-NET-1).
    let of_another = ["192.0.2.1:8301", "this machine has no address 192.0.2.1; it has ", "127.0.0.1 (lo)"];
    refused(&["agent", "-bind", "192.0.2.1", "-data-dir", &data], 1, &of_another);

    let file = dir.path().join("agent.json");
    let named = file.display().to_string();
    for (text, code, words) in [
        (r#"{"server": tru"#, 2, &["failed to parse"][..]),
        ("[]", 2, &["failed to parse", "expected a JSON object"]),
        ("\u{0}", 2, &["failed to parse"]),
        (
            r#"{"nodename": "x", "ports": {"web": 1}, "dns_config": {"zz": 1}}"#,
            2,
            &[
                "3 errors occurred",
                "invalid config key nodename",
                "invalid config key ports.web",
                "invalid config key dns_config.zz",
            ],
        ),
        (r#"{"ports": {"http": "many"}}"#, 2, &["ports.http: expected a whole number"]),
        (r#"{"encrypt": "c2VjcmV0"}"#, 2, &["encrypt has invalid key: key size must be 16, 24 or 32 bytes"]),
        (r#"{"acl": {"default_policy": "denny"}}"#, 2, &["acl.default_policy", "got \"denny\""]),
        (r#"{"service": {"name": "web", "prot": 80}}"#, 2, &["line 1: service \"web\"", "service.prot"]),
        (r#"{"check": {"name": "c", "ttl": "soon"}}"#, 2, &["check \"c\""]),
    ] {
        fs::write(&file, text).unwrap();
        let mut words = words.to_vec();
        if code == 2 {
            words.push(&named);
        }
        with(&["-config-file", &named], code, &words);
    }
    let large = File::create(&file).unwrap();
    large.set_len(1 << 30).unwrap();
    with(&["-config-file", &named], 2, &[&named, "1073741824 bytes"]);
    fs::write(dir.path().join("agent.hcl"), "server = true\nports {\n  dns = nought\n}\n").unwrap();
    fs::remove_file(&file).unwrap();
    let named = dir.path().display().to_string();
    with(&["-config-dir", &named], 2, &["agent.hcl", "line 3, column 9: this word is not a value", "hint: "]);
    with(&["-hcl", "server = = 1"], 2, &["-hcl", "line 1, column 10"]);
}

#[test]
fn rejects_port_or_data_directory_in_use_without_disturbing_its_owner() {
    let first = server();
    let data = first.data().display().to_string();
    let taken = first.address.to_string();
    let free = loopback().to_string();
    let other = tempfile::tempdir().unwrap();
    let other = other.path().join("data").display().to_string();

    // The same data directory, with the flags of a server and of a client.
    let usual = ["agent", "-bind", &free, "-client", &free];
    let busy = ["in use by another process", data.as_str()];
    refused(&[&usual[..], &["-server", "-bootstrap", "-data-dir", &data]].concat(), 1, &busy);
    refused(&[&usual[..], &["-join", &taken, "-data-dir", &data]].concat(), 1, &busy);
    let meeting = first.data().with_file_name("coordinator.json").display().to_string();
    let machine = ["bootstrap", "--embedded", &meeting, "--machine-id=m9", "--expect=1", "--data-dir", &data];
    refused(&[&machine[..], &["--advertise", &free, "--", "-bind", &free]].concat(), 1, &busy);

    // Each port in turn.
    let in_use = |flags: &[&str], port: u16| {
        let address = format!("{taken}:{port}");
        refused(&[flags, &["-data-dir", &other]].concat(), 1, &[&address, "in use"]);
    };
    in_use(&["agent", "-server", "-bootstrap", "-bind", &taken, "-client", &free], 8300);
    in_use(&["agent", "-bind", &taken, "-client", &free], 8301);
    in_use(&["agent", "-bind", &free, "-client", &taken], 8600);
    in_use(&["agent", "-bind", &free, "-client", &taken, "-dns-port=-1"], 8500);
    // A port that is only in use for UDP.
    let socket = UdpSocket::bind((free.as_str(), 8301)).unwrap();
    let address = format!("{free}:8301");
    refused(&[&usual[..], &["-data-dir", &other]].concat(), 1, &[&address, "in use"]);
    drop(socket);
    assert_data_intact(&first);
}

#[test]
fn bootstrap_waits_for_etcd_and_logs_unresponsive_endpoints() {
    // A closed port, and a port that accepts connections but never responds.
    let silent = TcpListener::bind((loopback(), 2379)).unwrap();
    let nobody = format!("http://{}:2379", loopback());
    let mute = format!("http://{}", silent.local_addr().unwrap());
    for etcd in [nobody, mute] {
        let mut machine = Machine::bootstrap("lonely", &etcd, 1).started();
        eventually(TIMEOUT, "the log names the unresponsive etcd endpoint", || {
            machine.log().contains(&etcd).then_some(())
        });
        assert!(machine.is_alive());
        machine.signal(Signal::SIGINT);
        assert_eq!(machine.ended(), Some(0), "{}", machine.log());
        assert!(!machine.data().join("raft").exists(), "no Raft state may be created");
    }
}

#[test]
fn bootstrap_may_be_combined_with_one_expected_server() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap", "-bootstrap-expect", "1"]).started();
    eventually(TIMEOUT, "the server leads", || machine.leader());
}

mod system {
    use super::*;

    #[test]
    fn rejects_unusable_data_directory_and_names_it() {
        let dir = tempfile::tempdir().unwrap();
        let own = loopback().to_string();
        let with = |data: &Path, words: &[&str]| {
            let data = data.display().to_string();
            let arguments =
                ["agent", "-server", "-bootstrap", "-bind", &own, "-client", &own, "-data-dir", &data];
            refused(&arguments, 1, &[&[data.as_str()], words].concat());
        };
        with(Path::new("/proc/no/such"), &["cannot create the directory"]);
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        with(&file, &["cannot create the directory"]);
        let damaged = dir.path().join("damaged");
        fs::create_dir(&damaged).unwrap();
        fs::write(damaged.join("incarnation"), "not a uuid").unwrap();
        with(&damaged, &["incarnation is damaged"]);
        // A read-only file system.
        let disk = Disk::mount(&dir.path().join("readonly"), 1 << 20, "ro");
        with(&disk.0.join("data"), &["Read-only file system"]);

        // Invalid machine-ids.
        let id = dir.path().join("machine-id");
        for (text, word) in [
            ("", "holds no machine-id"),
            ("uninitialized\n", "holds no machine-id"),
            ("a b/c", "holds no machine-id"),
        ] {
            fs::write(&id, text).unwrap();
            let (data, id) = (dir.path().join("new").display().to_string(), id.display().to_string());
            let rest =
                ["--etcd=http://127.0.0.1:1", "--advertise=127.0.0.1", "--expect=1", "--data-dir", &data];
            refused(&[&["bootstrap", "--machine-id-file", &id], &rest[..]].concat(), 1, &[&id, word]);
        }
    }

    #[test]
    fn validate_warns_about_unusable_join_addresses_and_addresses_that_this_machine_lacks() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("agent.hcl");
        for (setting, code, message) in [
            ("", 0, "advertise_addr: an agent would not start on this machine: "),
            (r#"advertise_addr = "{{ GetPrivateIP }}""#, 0, "advertise_addr: an agent would not start"),
            (r#"bind_addr = "{{ GetInterfaceIP `eth7` }}""#, 0, "bind_addr: an agent would not start"),
            (r#"client_addr = "{{ GetPrivateIP }}""#, 0, "client_addr: an agent would not start"),
            (r#"bind_addr = "{{ GetPrivatIP }}""#, 1, "there is no function `GetPrivatIP`"),
            (r#"advertise_addr = "{{ GetPrivatIP }}""#, 1, "there is no function `GetPrivatIP`"),
            (r#"advertise_addr = "0.0.0.0""#, 1, "cannot be 0.0.0.0"),
            ("server = true\nbootstrap = true\nbootstrap_expect = 3", 1, "mutually exclusive"),
            (
                r#"retry_join = ["provider=aws secret_access_key=SECRET"]"#,
                0,
                "(`provider=aws`) is not supported",
            ),
            (
                r#"start_join = ["api_token=SECRET provider=linode"]"#,
                0,
                "(`provider=linode`) is not supported",
            ),
            (r#"retry_join = ["{{ GetPrivateIP }}"]"#, 0, "not supported in join addresses"),
            (r#"retry_join = ["10.0.0.1,10.0.0.2"]"#, 0, "is not a single address"),
            (r#"retry_join = ["m1:83o1"]"#, 0, "`83o1` is not a port"),
        ] {
            fs::write(&file, format!("data_dir = \"data\"\n{setting}\n")).unwrap();
            // A new network namespace has no address.
            let output =
                bare_command("unshare").arg("--net").arg(binary()).arg("validate").arg(&file).output();
            let (status, _, errors) = decode_output(&output.unwrap());
            assert!(
                status == code && errors.contains(message) && !errors.contains("SECRET"),
                "{setting}: {errors}"
            );
        }
    }
}
