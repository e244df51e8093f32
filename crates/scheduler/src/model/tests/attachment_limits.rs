//! Tests the limits on attachments, pushed images, transfers and inventories.

use std::sync::Arc;

use corediscover_catalog::limits::{Addition, bound_report, prepare_changes};
use corediscover_catalog::schedule::ImageCache;
use corediscover_catalog::schedule::attachments::{BYTES_MAX, TOTAL_BYTES_MAX};
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::inventory::{FailedPull, IMAGES_MAX, PushedImage};
use corediscover_catalog::schedule::messages::Report;
use corediscover_catalog::schedule::rows::SignedUnit;
use serde_json::{Value, json};

use super::stored_attachments::{DB, attachments, command};
use super::{Cluster, unit};

fn admit(cluster: &Cluster, changes: Vec<Change>, pending: usize) -> Result<(), String> {
    Addition::all(&command(changes)).iter().try_for_each(|addition| addition.check(&cluster.catalog, pending))
}

fn push(number: usize) -> Change {
    Change::SetImage { reference: format!("web:{number}"), image: Some(PushedImage::default()) }
}

#[test]
fn invalid_changes_are_refused_with_their_reason() {
    let files = |files: Value| json!({"Attach": {"Salt": "s".repeat(32), "Files": files}});
    let put = |rules| json!({"Put": {"Unit": unit("db", rules, 1)}});
    let begin = |transfer: Value| json!({"Transfer": {"Begin": {"Id": "1", "Transfer": transfer}}});
    for (change, reason) in [
        (files(json!({"../a": {}})), "cannot be the name"),
        (files(json!({"/a": {}})), "cannot be the name"),
        (files(json!({"a": {}, "a/b": {}})), "as a file and as a directory"),
        (files(json!({"a": {"Mode": 0o4755}})), "the mode of"),
        (files((0..257).map(|number| (number.to_string(), json!({}))).collect()), "256 attached files"),
        (json!({"Attach": attachments(&"x".repeat(BYTES_MAX))}), "1 MiB"),
        (json!({"Attach": {}}), "the salt"),
        (put("AttachFile=env"), "nothing is attached"),
        (put("AttachLogin=registry.example.com"), "nothing is attached"),
        (put("AttachmentDigest=../a"), "is invalid"),
        (json!({"SetImage": {"Reference": "--all"}}), "the name of an image"),
        (json!(push(1)), "1 to 16 ids"),
        (json!({"Transfer": {"Cancel": {"Id": "../a"}}}), "the id of a move"),
        (begin(json!({"From": "a", "To": "b"})), "at least one unit"),
        (begin(json!({"Units": {DB: 1}, "From": "a", "To": "a"})), "two different machines"),
        (begin(json!({"Units": {DB: 1}, "To": "a".repeat(1 << 16)})), "names in a move"),
    ] {
        let error = prepare_changes(&mut [serde_json::from_value(change).unwrap()]).unwrap_err();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn full_cluster_refuses_only_new_attachments() {
    let mut cluster = Cluster::of(&["a"]);
    for content in ["1", "2"] {
        cluster.store(cluster.update_with(attachments(&content.repeat(1000))));
    }
    let new = || cluster.update_with(attachments("3"));
    assert_eq!(admit(&cluster, new(), TOTAL_BYTES_MAX - 3000), Ok(()));
    assert!(admit(&cluster, new(), TOTAL_BYTES_MAX - 2000).unwrap_err().contains("64 MiB"));
    for changes in [
        cluster.update_with(attachments(&"2".repeat(1000))),
        vec![cluster.return_to(cluster.table().histories[DB].previous().unwrap())],
        vec![Change::Destroy { name: DB.into() }],
    ] {
        assert_eq!(admit(&cluster, changes, TOTAL_BYTES_MAX), Ok(()));
    }
}

#[test]
fn wanted_images_follow_the_table_and_prefer_pushed_images_at_the_limit() {
    let (mut cluster, mut cache) = (Cluster::of(&["a"]), ImageCache::default());
    for image in ["db:1", "db:2"] {
        let text = format!("[Service]\nExecStart=/usr/bin/docker run {image}");
        cluster.store(vec![cluster.put_on_a(Arc::new(SignedUnit {
            name: DB.into(),
            text,
            ..SignedUnit::default()
        }))]);
        assert_eq!(cache.get(cluster.table()), [(image.to_owned(), None)].into());
    }
    cluster.store((0..IMAGES_MAX).map(push).collect());
    assert!(cache.get(cluster.table()).keys().eq(cluster.table().pushed.keys()));
    assert_eq!(admit(&cluster, vec![push(0)], 0), Ok(()));
    assert!(admit(&cluster, vec![push(IMAGES_MAX)], 0).unwrap_err().contains("--forget"));
}

#[test]
fn oversized_inventory_is_shortened_so_that_the_lease_continues() {
    let mut report = Report::default();
    let failure = FailedPull { error: "a\n".repeat(1000), ..FailedPull::default() };
    report.inventory.images = (0..2000).map(|number| number.to_string()).collect();
    report.inventory.failed_pulls = (0..300).map(|number| (number.to_string(), failure.clone())).collect();
    bound_report(&mut report).unwrap();
    assert_eq!((report.inventory.images.len(), report.inventory.failed_pulls.len()), (1024, 256));
    let error = &report.inventory.failed_pulls["0"].error;
    assert!(error.len() <= 1024 && !error.contains('\n'));
}

#[test]
fn template_needs_no_digest_but_its_instance_does() {
    let is_accepted = |name| {
        let change = json!({"Put": {"Unit": unit(name, "AttachFile=%i.env", 1)}});
        prepare_changes(&mut [serde_json::from_value(change).unwrap()]).is_ok()
    };
    assert_eq!(["web@", "web@1"].map(is_accepted), [true, false]);
}
