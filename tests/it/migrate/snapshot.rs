//! `snapshot inspect` and `snapshot restore` with a snapshot of Consul.

use corediscover_snapshot::snapshot_file::{self, Meta};

use super::{SNAPSHOT, assert_contains, assert_has_recorded_data, run, server, write};
use crate::manual::lines;
use crate::support::replay::recorded;

#[test]
fn consul_snapshot_is_restored_and_what_is_left_out_is_listed() {
    let new = server("new", &[]);
    let [_, inspect, restore] = lines("Restoring a Consul snapshot");
    write(&new.home().join("consul.snap"), recorded(SNAPSHOT));
    for line in [&inspect, &restore] {
        assert_contains(&run(&new, line, 0), &["Intention (1)", "Session (1)", "client-1", "app/leader"]);
    }
    assert_has_recorded_data(&new);
    assert!(!new.put_once("/v1/acl/bootstrap", ""));
}

#[test]
fn damaged_consul_snapshot_changes_nothing() {
    let new = server("new", &[]);
    run(&new, "corediscover kv put a kept", 0);
    let (whole, mut flipped) = (recorded(SNAPSHOT), recorded(SNAPSHOT));
    flipped[whole.len() / 2] ^= 1;
    // This file has valid checksums, one whole KV entry, and half of another.
    let state = b"\x81\xa9LastIndex\x01\x02\x81\xa3Key\xa1a\x02\x81\xa3Key";
    let cut_record = snapshot_file::write(&Meta::new(state, 1, 1, 1), state).unwrap();
    for (file, cause) in
        [(&whole[..whole.len() - 20], "unexpected EOF"), (&flipped, "failed to"), (&cut_record, "at byte 20")]
    {
        write(&new.home().join("bad.snap"), file);
        for verb in ["inspect", "restore"] {
            assert_contains(&run(&new, &format!("corediscover snapshot {verb} bad.snap"), 1), &[cause]);
        }
    }
    assert_eq!(run(&new, "corediscover kv get a", 0), "kept\n");
}

#[test]
fn consul_snapshot_without_tokens_does_not_reopen_the_acl_bootstrap() {
    let (new, state) = (server("new", &[]), b"\x81\xa9LastIndex\x01");
    write(&new.home().join("open.snap"), snapshot_file::write(&Meta::new(state, 1, 1, 1), state).unwrap());
    assert_contains(&run(&new, "corediscover snapshot restore open.snap", 1), &["no usable ACL tokens"]);
    assert!(!new.put_once("/v1/acl/bootstrap", ""));
}
