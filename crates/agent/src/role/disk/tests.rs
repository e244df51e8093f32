//! Tests of a machine's role after a crash at any point.

use std::path::Path;

use corediscover_election::Incarnation;
use corediscover_host::disk::simulated::SimulatedDisk;
use corediscover_host::disk::{Disk as _, HostDisk};
use corediscover_host::files::{write_atomic, write_atomic_on};
use corediscover_raft::consensus::{FOLDER, NEXT_FOLDER, owner_of};

use super::{MODE_PRIVATE, StartupRole, load, retire, startup_role, succeed};

#[test]
fn the_role_on_disk_takes_precedence_over_the_flags() {
    let dir = tempfile::tempdir().unwrap();
    let (data, incarnation) = (dir.path(), Incarnation::from_random(7));
    let startup_role = |flags| startup_role(&HostDisk, Some(data), flags, &incarnation).unwrap();
    assert_eq!(startup_role(false), StartupRole { life: 0, server: false, by_flags: false });
    assert_eq!(startup_role(true), StartupRole { life: 0, server: true, by_flags: true });
    std::fs::create_dir(data.join("raft")).unwrap();
    assert_eq!(startup_role(false), StartupRole { life: 0, server: true, by_flags: false });
    assert_eq!(retire(&HostDisk, Some(data), 0).unwrap(), 1);
    assert!(data.join("raft.retired-0").is_dir());
    assert_eq!(startup_role(true), StartupRole { life: 1, server: false, by_flags: false });
    std::fs::create_dir(data.join("raft")).unwrap();
    assert_eq!(startup_role(false), StartupRole { life: 1, server: true, by_flags: false });
}

#[test]
fn interrupted_archiving_is_completed_at_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let (data, incarnation) = (dir.path(), Incarnation::from_random(7));
    std::fs::create_dir(data.join("raft")).unwrap();
    let owner = format!(r#"{{"format": 1, "node": {}, "cluster": null}}"#, incarnation.node_id());
    write_atomic(&data.join("raft/owner.json"), owner.as_bytes(), MODE_PRIVATE).unwrap();
    write_atomic(&data.join("raft-life.json"), br#"{"format": 1, "life": 1}"#, MODE_PRIVATE).unwrap();
    assert_eq!(
        startup_role(&HostDisk, Some(data), true, &incarnation).unwrap(),
        StartupRole { life: 1, server: false, by_flags: false }
    );
    assert!(data.join("raft.retired-0/owner.json").is_file());
}

const DATA: &str = "/data";

fn machine() -> Incarnation {
    Incarnation::from_random(7)
}

/// The disk of a generation 0 server with a prepared successor cluster.
fn with_successor_at_hand() -> SimulatedDisk {
    let disk = SimulatedDisk::new(3);
    for (dir, life) in [(FOLDER, 0), (NEXT_FOLDER, 1)] {
        let dir = Path::new(DATA).join(dir);
        disk.create_folder(&dir).unwrap();
        let owner =
            format!(r#"{{"format": 1, "node": {}, "cluster": null}}"#, machine().node_id_in_life(life));
        write_atomic_on(&disk, &dir.join("owner.json"), owner.as_bytes(), MODE_PRIVATE).unwrap();
    }
    disk.sync_folder(Path::new(DATA)).unwrap();
    disk
}

/// The machine's role when it starts on this disk, and the generation that its log belongs to.
fn started(disk: &SimulatedDisk, flags: bool) -> (StartupRole, Option<u32>) {
    let start = startup_role(disk, Some(Path::new(DATA)), flags, &machine()).unwrap();
    assert!(!disk.exists(&Path::new(DATA).join(NEXT_FOLDER)).unwrap(), "the prepared successor must be gone");
    let owner = owner_of(disk, &Path::new(DATA).join(FOLDER)).unwrap();
    let life = owner.map(|id| (0..3).find(|life| machine().node_id_in_life(*life) == id).unwrap());
    (start, life)
}

const AS_BEFORE: (StartupRole, Option<u32>) =
    (StartupRole { life: 0, server: true, by_flags: false }, Some(0));
const CLIENT: (StartupRole, Option<u32>) = (StartupRole { life: 1, server: false, by_flags: false }, None);
const FOUNDER: (StartupRole, Option<u32>) = (StartupRole { life: 1, server: true, by_flags: false }, Some(1));

/// Simulates a crash after each disk operation of `change`, with every subset of the unsynced operations kept.
/// Returns the resulting roles without duplicates.
fn after_each_crash(change: impl FnOnce(&SimulatedDisk)) -> Vec<(StartupRole, Option<u32>)> {
    let (disk, replayed) = (with_successor_at_hand(), with_successor_at_hand());
    disk.record();
    change(&disk);
    let mut found = Vec::new();
    let mut note = |disk: &SimulatedDisk| {
        let first = started(disk, false);
        disk.lose_power(|_| false);
        assert_eq!(started(disk, false), first, "the role must not change at later starts");
        if found.last() != Some(&first) {
            found.push(first);
        }
    };
    for event in disk.journal() {
        replayed.apply(&event);
        for mask in 0_u32..1 << replayed.unsynced() {
            let lost = replayed.copy();
            lost.lose_power(|piece| mask >> piece & 1 == 1);
            note(&lost);
        }
        let killed = replayed.copy();
        killed.kill();
        note(&killed);
    }
    found.sort_by_key(|(start, log)| (start.life, *log));
    found.dedup();
    found
}

#[test]
fn incomplete_recovery_does_not_affect_the_next_generation() {
    let disk = with_successor_at_hand();
    assert_eq!(retire(&disk, Some(Path::new(DATA)), 0).unwrap(), 1);
    assert_eq!(started(&disk, true), CLIENT);
}

#[test]
fn a_restart_discards_an_incomplete_recovery() {
    let disk = with_successor_at_hand();
    assert_eq!(started(&disk, false), AS_BEFORE);
    // An older version could end a generation in this state.
    write_atomic_on(
        &disk,
        &Path::new(DATA).join("raft-life.json"),
        br#"{"format": 1, "life": 1}"#,
        MODE_PRIVATE,
    )
    .unwrap();
    assert_eq!(started(&disk, true), CLIENT);
}

#[test]
fn a_crash_never_leaves_a_recovery_half_done() {
    let crashed = after_each_crash(|disk| {
        succeed(disk, Path::new(DATA), 0).unwrap();
        assert_eq!(started(&disk.copy(), false), FOUNDER);
    });
    assert_eq!(crashed, [AS_BEFORE, FOUNDER]);
}

#[test]
fn crash_during_retirement_never_creates_a_successor() {
    let crashed = after_each_crash(|disk| assert_eq!(retire(disk, Some(Path::new(DATA)), 0).unwrap(), 1));
    assert_eq!(crashed, [AS_BEFORE, CLIENT]);
}

#[test]
fn on_a_full_disk_an_incomplete_recovery_is_removed_later() {
    let disk = with_successor_at_hand();
    disk.set(|faults| faults.full_for_removing = true);
    let start = startup_role(&disk, Some(Path::new(DATA)), false, &machine()).unwrap();
    assert_eq!(start, AS_BEFORE.0);
    retire(&disk, Some(Path::new(DATA)), 0).unwrap_err();
    assert_eq!(load(&disk, Path::new(DATA)).unwrap(), 0, "the generation must not have ended");
    disk.set(|faults| faults.full_for_removing = false);
    retire(&disk, Some(Path::new(DATA)), 0).unwrap();
    assert_eq!(started(&disk, false), CLIENT);
}

#[test]
fn a_recovery_on_a_full_disk_leaves_the_server_unchanged() {
    let full = with_successor_at_hand();
    let used = full.used();
    full.set(|faults| faults.capacity = Some(used));
    succeed(&full, Path::new(DATA), 0).unwrap_err();
    assert_eq!(load(&full, Path::new(DATA)).unwrap(), 0);
    // Later the server is replaced, and its disk is no longer full.
    full.set(|faults| faults.capacity = None);
    assert_eq!(started(&full, false), AS_BEFORE);
    retire(&full, Some(Path::new(DATA)), 0).unwrap();
    assert_eq!(started(&full, false), CLIENT);
}
