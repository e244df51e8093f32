//! The guard's decisions, for a disk with a single directory.

use super::{CopyState, Disk, Found, GuardedStores, Records, Request, Stamp};
use crate::model::unit_data::Store;

const UNIT: &str = "db.service";

#[derive(Clone)]
struct OneDirectory {
    found: Found,
    has_attributes: bool,
}

impl Disk for OneDirectory {
    fn find(&self, _: &Store) -> anyhow::Result<Option<Found>> {
        Ok(Some(self.found.clone()))
    }

    fn stamp(&mut self, _: &Store, stamp: &Stamp) -> anyhow::Result<bool> {
        self.found.stamp = self.has_attributes.then(|| stamp.clone());
        Ok(self.has_attributes)
    }

    fn new_id(&mut self) -> String {
        "id".to_owned()
    }
}

fn store() -> Store {
    Store::Path("/mnt/disk/pg".to_owned())
}

fn stores() -> GuardedStores {
    GuardedStores { owned: [store()].into(), ..GuardedStores::default() }
}

fn with_data(has_attributes: bool) -> (Records, OneDirectory) {
    let found =
        Found { exists: true, has_content: true, mount_point: "/mnt/disk".into(), ..Found::default() };
    let (mut records, mut disk) = (Records::default(), OneDirectory { found, has_attributes });
    records.record(UNIT, &stores(), &mut disk).unwrap();
    (records, disk)
}

fn obstacle(records: &Records, found: Found) -> String {
    let disk = OneDirectory { found, has_attributes: true };
    records.obstacle(&stores(), &disk).unwrap().unwrap_or_default()
}

#[test]
fn recorded_data_is_not_confused_with_a_missing_empty_or_foreign_directory() {
    let (records, disk) = with_data(true);
    let on_root = Found { exists: true, mount_point: "/".into(), ..Found::default() };
    assert_eq!(obstacle(&records, disk.found), "");
    assert_eq!(obstacle(&records, Found::default()), "/mnt/disk/pg does not exist");
    assert!(obstacle(&records, on_root.clone()).contains("is empty"));
    assert!(obstacle(&records, Found { has_content: true, ..on_root }).contains("is not the data"));
}

#[test]
fn data_without_a_stamp_must_stay_on_its_file_system() {
    let (records, disk) = with_data(false);
    assert_eq!(obstacle(&records, disk.found.clone()), "");
    let on_root = Found { mount_point: "/".into(), ..disk.found };
    assert_eq!(obstacle(&records, on_root), "/mnt/disk/pg is not on the file system /mnt/disk");
}

#[test]
fn first_start_waits_for_a_disk_in_fstab() {
    let found = Found { unmounted: Some("/mnt/disk".into()), ..Found::default() };
    assert!(obstacle(&Records::default(), found).contains("/mnt/disk, which is not mounted"));
    assert_eq!(obstacle(&Records::default(), Found::default()), "");
}

#[test]
fn files_below_the_mount_point_of_a_missing_disk_are_never_accepted() {
    let (mut records, mut disk) = with_data(true);
    let mounted = disk.found.clone();
    disk.found = Found { stamp: None, unmounted: Some("/mnt/disk".into()), ..disk.found };
    records.serve(&Request::Accept { stores: vec![store()] }, &mut disk).unwrap();
    assert!(obstacle(&records, disk.found).contains("/mnt/disk, which is not mounted"));
    assert_eq!(obstacle(&records, mounted), "");
}

#[test]
fn retired_copy_starts_only_after_it_is_accepted_as_a_new_generation() {
    let (mut records, mut disk) = with_data(true);
    let earlier = disk.found.clone();
    let retire = Request::Retire { stores: vec![Store::Path("/mnt/disk".into())], current_node: "b".into() };
    records.serve(&retire, &mut disk).unwrap();
    records.record(UNIT, &stores(), &mut disk).unwrap();
    assert!(obstacle(&records, disk.found.clone()).contains("has moved to b"));
    let reports = records.serve(&Request::Accept { stores: vec![store()] }, &mut disk).unwrap();
    assert_eq!((reports[0].state, &reports[0].obstacle), (CopyState::Current, &None));
    assert!(obstacle(&records, earlier).contains("is an earlier copy"));
}

#[test]
fn only_a_move_replaces_the_record_of_a_path_inside_a_directory() {
    let (mut records, mut disk) = with_data(true);
    let parent = vec![Store::Path("/mnt".into())];
    records.serve(&Request::Accept { stores: parent.clone() }, &mut disk).unwrap();
    assert_eq!(obstacle(&records, Found::default()), "/mnt/disk/pg does not exist");
    records.serve(&Request::Receive { stores: parent }, &mut disk).unwrap();
    assert_eq!(obstacle(&records, Found::default()), "");
}

#[test]
fn only_lasting_data_of_a_pinned_unit_is_recorded() {
    let owned = |rule: &str| -> Vec<String> {
        let text = format!(
            "[Service]\nExecStartPre=-/usr/bin/docker rm -f db\nExecStartPre=-/bin/rm -rf /srv/scratch\n\
             ExecStartPre=-docker volume rm cache\n\
             ExecStart=docker run --rm -v db:/a -v cache:/b -v /srv/scratch:/c -v /srv/conf:/d:ro db\n[X-Fleet]\n{rule}"
        );
        GuardedStores::of(UNIT, &text).owned.iter().map(ToString::to_string).collect()
    };
    assert_eq!(owned("Pinned=true"), ["docker volume db"]);
    assert!(["", "Pinned=false", "Global=true"].into_iter().all(|rule| owned(rule).is_empty()));
}

#[test]
fn records_of_format_1_open_whole() {
    let fixture = include_str!("../../../../../tests/fixtures/apps-2/data.json");
    let file: serde_json::Value = serde_json::from_str(fixture).unwrap();
    let records: Records = serde_json::from_value(file["data"].clone()).unwrap();
    assert_eq!(serde_json::to_value(&records).unwrap(), file["data"]);
    assert_eq!(records.held_volumes(|_| false), ["shop_data"].into());
}
