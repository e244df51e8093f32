//! Tests how a server handles corrupt data on disk and a full disk.
#![allow(clippy::disallowed_methods, reason = "test files need not survive a crash")]

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{assert_data_intact, server};
use crate::support::etcd::Etcd;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed, request};

/// Size of the disk that the tests fill: slightly more than the first segments of the Raft log.
const SMALL_DISK_BYTES: u32 = 40 << 20;

/// The path of the machine's only Raft log segment.
fn segment(machine: &Machine) -> PathBuf {
    let dir = machine.data().join("raft/log");
    let mut files: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.remove(0)
}

/// The position of the last non-zero byte.
fn end_of(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).unwrap()
}

#[test]
fn rejects_corrupt_log_with_file_and_offset_but_truncates_torn_tail() {
    let mut machine = server();
    for number in 0..50 {
        assert!(machine.put(&format!("/v1/kv/k{number}"), "some value that is stored"));
    }
    machine.kill();
    let path = segment(&machine);
    let whole = fs::read(&path).unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    let end = end_of(&whole);

    // Flip one bit in the middle, then one in the file's header.
    for position in [end / 2, 9] {
        file.write_all_at(&[whole[position] ^ 1], position as u64).unwrap();
        let reported = machine.log().len();
        machine.start();
        assert_eq!(machine.ended(), Some(1), "{}", machine.log());
        let log = machine.log().split_off(reported);
        assert!(log.contains(&path.display().to_string()) && log.contains("hint: "), "{log}");
        if position > 64 {
            let offset: usize =
                log.split("damaged at offset ").nth(1).unwrap().split(':').next().unwrap().parse().unwrap();
            assert!(offset <= position && position - offset < 1000, "{offset}, {position}: {log}");
        }
        file.write_all_at(&whole[position..=position], position as u64).unwrap();
    }
    assert_eq!(fs::read(&path).unwrap(), whole, "a damaged file must not be changed");

    // The server rejects another node's log, so data directories of two machines cannot be mixed.
    let incarnation = machine.data().join("incarnation");
    let own = fs::read(&incarnation).unwrap();
    fs::write(&incarnation, "0b6c1f0e-5df3-4a55-9a0b-1f6f1e0a7c11\n").unwrap();
    machine.start();
    assert_eq!(machine.ended(), Some(1));
    assert!(machine.log().contains("belongs to node"), "{}", machine.log());
    fs::write(&incarnation, own).unwrap();

    // Simulate a power failure that leaves a partial, unacknowledged frame at the end of the log.
    let end = end_of(&fs::read(&path).unwrap());
    file.write_all_at(&[40, 0, 0, 0, 1, 2, 3, 4, 5], (end as u64 + 8) & !7).unwrap();
    // The agent renames unreadable local state files and logs their names.
    let service = machine.data().join("services/broken.json");
    fs::write(&service, "{").unwrap();
    machine.start();
    formed(&[&machine], 1);
    assert_data_intact(&machine);
    assert!(machine.get("/v1/kv/k49").is_some());
    let log = machine.log();
    assert!(log.contains(&service.display().to_string()) && log.contains("set aside"), "{log}");
    assert!(!service.exists());
}

/// A small tmpfs that is unmounted on drop.
pub(super) struct Disk(pub(super) PathBuf);

impl Disk {
    pub(super) fn mount(dir: &Path, bytes: u32, options: &str) -> Self {
        fs::create_dir_all(dir).unwrap();
        let options = format!("size={bytes},{options}");
        let status =
            Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(dir).status().unwrap();
        assert!(status.success(), "cannot mount a tmpfs: the full-disk tests need root");
        Self(dir.to_owned())
    }

    /// Writes until the disk is full.
    fn fill(&self) {
        let mut file = File::options().append(true).create(true).open(self.0.join("filler")).unwrap();
        for size in [1 << 16, 1] {
            let block = vec![1; size];
            while file.write_all(&block).is_ok() {}
        }
    }

    fn make_room(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Lazy unmount, because a process left by a failed test may still have open files.
        drop(Command::new("umount").arg("-l").arg(&self.0).status());
    }
}

/// The output of `status`.
fn status_of(machine: &Machine) -> String {
    machine.command(&["status"]).1
}

#[track_caller]
fn until<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    eventually(TIMEOUT, what, probe)
}

mod system {
    use super::*;

    #[test]
    fn full_disk_rejects_writes_and_loses_no_acknowledged_write() {
        let mut machine = Machine::agent("m1", &["-server", "-bootstrap"]);
        let disk = Disk::mount(&machine.data(), SMALL_DISK_BYTES, "mode=700");
        machine.start();
        formed(&[&machine], 1);
        assert!(machine.put("/v1/agent/service/register", r#"{"Name": "before", "Port": 80}"#));
        assert!(machine.put("/v1/kv/before", "value"));
        assert_data_intact(&machine);
        disk.fill();

        // A registration must be saved on this machine, so it is rejected. The agent keeps running.
        let body = br#"{"Name": "during", "Port": 81}"#;
        let ask = |body: &[u8]| {
            let answer = machine.request("PUT", "/v1/agent/service/register", body);
            let (status, _, text) = answer.unwrap_or_else(|| panic!("no response: {}", machine.log()));
            (status, String::from_utf8(text).unwrap())
        };
        let (status, text) = ask(body);
        assert_eq!(status, 500, "{text}");
        assert!(text.contains("during") && text.contains("No space left on device"), "{text}");
        assert_eq!(ask(br#"{"Name": "before", "Port": 99}"#).0, 500);
        assert!(machine.is_alive());
        assert_data_intact(&machine);
        let services = machine.get("/v1/agent/services").unwrap();
        assert!(services["during"].is_null() && services["before"]["Port"] == 80, "{services}");

        // Once space is freed, registration works again without a restart.
        disk.make_room();
        assert!(machine.put("/v1/agent/service/register", r#"{"Name": "during", "Port": 81}"#));
        disk.fill();

        // The Raft log has preallocated space. When it is nearly used up, KV writes are rejected with an
        // explanation, and the server keeps running.
        let value = vec![b'x'; 400_000];
        let mut kept = Vec::new();
        let mut refused = String::new();
        for number in 0..200 {
            let path = format!("/v1/kv/load/{number}");
            match request(machine.socket(8500), "PUT", &path, &value) {
                Some((200, _, answer)) if answer == b"true" => kept.push(path),
                Some((500, _, answer)) => {
                    refused = String::from_utf8(answer).unwrap();
                    break;
                }
                other => panic!("{path}: {other:?}"),
            }
        }
        assert!(!kept.is_empty(), "the preallocated space must be used");
        for word in ["the disk of server m1 is full", "no acknowledged write is lost", "free up space in "] {
            assert!(refused.contains(word), "`{word}` is not in: {refused}");
        }

        // The server still leads and serves reads. It reports the problem in the catalog and in `status`.
        assert_data_intact(&machine);
        for mode in ["", "&stale", "&consistent"] {
            let (status, body) = machine.read(&format!("{}?raw{mode}", kept[0]));
            assert!(status == 200 && body == value, "mode `{mode}`");
        }
        until("the catalog has a warning about the full disk", || {
            let checks = machine.get("/v1/health/state/warning")?;
            let check = checks.as_array()?.iter().find(|check| check["CheckID"] == "serverStorage")?;
            let reported = check["Output"].as_str()?.contains("the disk of server m1 is full");
            (reported && check["ServiceID"] == "consul" && check["Node"] == "m1").then_some(())
        });
        let screen = status_of(&machine);
        assert!(screen.contains("warning: the disk of server m1 is full"), "{screen}");
        assert!(machine.is_alive());

        // A restart on the full disk changes neither the server's data nor its role.
        machine.kill();
        machine.start();
        formed(&[&machine], 1);
        assert_data_intact(&machine);
        until("`status` reports the full disk", || {
            status_of(&machine).contains("the disk of server m1 is full").then_some(())
        });

        // Once space is freed, writes work again without a restart and the warnings disappear.
        disk.make_room();
        until("KV writes succeed again", || machine.put_once("/v1/kv/after", "works").then_some(()));
        until("the warnings are gone", || {
            let checks = machine.get("/v1/health/state/warning")?;
            (checks.as_array()?.is_empty() && !status_of(&machine).contains("warning: the disk"))
                .then_some(())
        });
        for path in &kept {
            let (status, body) = machine.read(&format!("{path}?raw"));
            assert!(status == 200 && body == value, "the acknowledged write to {path} was lost");
        }
        assert_data_intact(&machine);
        assert_eq!(machine.get("/v1/agent/services").unwrap()["during"]["Port"], 81);
    }

    #[test]
    fn leader_with_full_disk_transfers_leadership_and_recovers_when_space_is_freed() {
        let etcd = Etcd::start();
        let mut machines: Vec<Machine> =
            (1..=3).map(|number| Machine::bootstrap(&format!("m{number}"), &etcd.url(), 3)).collect();
        let disks: Vec<Disk> = machines
            .iter()
            .map(|machine| Disk::mount(&machine.data(), SMALL_DISK_BYTES, "mode=700"))
            .collect();
        machines.iter_mut().for_each(Machine::start);
        let all: Vec<&Machine> = machines.iter().collect();
        let leader = formed(&all, 3);
        let full =
            all.iter().position(|machine| leader.starts_with(&format!("{}:", machine.address))).unwrap();
        let (full, disk, other) = (all[full], &disks[full], all[(full + 1) % 3]);
        disk.fill();

        // Writes through another machine are delayed by the leader change, but do not fail.
        let value = vec![b'x'; 400_000];
        let mut kept = Vec::new();
        let mut write = || {
            let path = format!("/v1/kv/load/{}", kept.len());
            let answer = request(other.socket(8500), "PUT", &path, &value);
            assert!(answer.as_ref().is_some_and(|answer| answer.0 == 200), "{path}: {answer:?}");
            kept.push(path);
            kept.len()
        };
        while other.leader().is_none_or(|now| now == leader) {
            assert!(write() < 60, "the leader did not step down");
        }
        until("the others agree on another leader", || {
            let now = other.leader().filter(|now| *now != leader)?;
            all.iter().all(|machine| machine.leader().as_ref() == Some(&now)).then_some(())
        });
        // Write more data than fits on the full disk.
        for _ in 0..15 {
            write();
        }
        let stale = full.request("GET", &format!("{}?raw&stale", kept[0]), b"").unwrap();
        assert!(stale.0 == 200 && stale.2 == value, "the full server must still serve stale reads");
        let fresh = full.read(&format!("{}?raw", kept[kept.len() - 1]));
        assert!(fresh.0 == 200 && fresh.1 == value, "the full server must forward reads to the leader");
        until("every machine reports the full disk", || {
            let text = format!("warning: the disk of server {} is full", full.name);
            all.iter().all(|machine| status_of(machine).contains(&text)).then_some(())
        });
        std::assert_matches!(full.dig(&["consul.service.consul"])[..], [_, ..]);

        disk.make_room();
        until("the server catches up without a restart", || {
            let (status, _, body) =
                full.request("GET", &format!("{}?raw&stale", kept[kept.len() - 1]), b"")?;
            (status == 200 && body == value).then_some(())
        });
        until("the warnings are gone", || {
            all.iter().all(|machine| !status_of(machine).contains("warning: the disk")).then_some(())
        });
        for machine in &all {
            for path in &kept {
                let (status, body) = machine.read(&format!("{path}?raw"));
                assert!(status == 200 && body == value, "the acknowledged write to {path} was lost");
            }
        }
        assert!(machines.iter_mut().all(Machine::is_alive));
    }
}
