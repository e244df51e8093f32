//! Tests the target's side of `fleet move` on a thinly provisioned disk, which accepts writes and fails them later.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::{corediscover, decode_output, shell};

const DATA_BYTES: usize = 8 << 20;

/// A file system in `disk`, whose blocks come from the smaller `pool`. The store is `disk/data`.
struct ThinDisk(tempfile::TempDir);

impl ThinDisk {
    fn new() -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        disk.run(&format!(
            "mkdir pool disk source; mount -t tmpfs -o size=64M pool pool; truncate -s 128M pool/image
            mkfs.ext4 -q -F -O ^has_journal -E lazy_itable_init=0 pool/image
            mount -o loop,errors=continue pool/image disk
            head -c {DATA_BYTES} /dev/urandom >source/file; tar -cf archive -C source ."
        ));
        let usage = json!({"bytes": 0, "inodes": 0});
        let source = json!({
            "store": disk.store(), "is_directory": true, "is_mount_point": false, "has_data": true,
            "may_be_shared": false, "ancestors": {}, "labels": {}, "usage": usage, "device": 0, "free": usage,
        });
        request(&json!({"Prepare": {"id": "a", "sources": [source]}}), &[]).unwrap();
        disk
    }

    #[track_caller]
    fn run(&self, script: &str) {
        let (code, _, errors) = decode_output(&shell(self.0.path(), script).output().unwrap());
        assert_eq!(code, 0, "{script}: {errors}; this test needs root and loop devices");
    }

    fn store(&self) -> Value {
        json!({"Path": self.0.path().join("disk/data")})
    }

    fn fill_pool(&self) {
        self.run("sync -f disk; ! cat /dev/zero >pool/filler");
    }

    /// Leaves an error that the next `syncfs` reports, on a disk that works again.
    fn fail_unrelated_write(&self) {
        self.run("touch disk/other");
        self.fill_pool();
        self.run(
            "if dd if=/dev/zero of=disk/other bs=1M count=4 conv=fsync; then exit 1; fi; rm pool/filler",
        );
    }

    fn receive(&self) -> Result<(), String> {
        let archive = fs::read(self.0.path().join("archive")).unwrap();
        request(&json!({"Receive": {"id": "a", "store": self.store()}}), &archive)
    }
}

/// Sends a request as the workstation does. The error is the command's stderr.
fn request(request: &Value, body: &[u8]) -> Result<(), String> {
    let mut input = tempfile::NamedTempFile::new().unwrap();
    input.write_all(&[format!("{request}\n").as_bytes(), body].concat()).unwrap();
    let input = Stdio::from(input.reopen().unwrap());
    match decode_output(&corediscover().args(["scheduler", "data"]).stdin(input).output().unwrap()) {
        (0, ..) => Ok(()),
        (_, _, errors) => Err(errors),
    }
}

impl Drop for ThinDisk {
    fn drop(&mut self) {
        // This fails only if the test has already failed to mount them.
        drop(shell(self.0.path(), "umount --lazy disk pool").output());
    }
}

#[test]
fn write_error_of_an_unrelated_file_does_not_cancel_a_move() {
    let disk = ThinDisk::new();
    disk.fail_unrelated_write();
    disk.receive().unwrap();
    request(&json!({"MarkVerified": {"id": "a", "stores": [disk.store()]}}), &[]).unwrap();
    disk.fail_unrelated_write();
    request(&json!({"Activate": {"id": "a", "stores": [disk.store()]}}), &[]).unwrap();
    // Direct I/O bypasses the page cache, so this reads what the disk has.
    disk.run("dd if=disk/data/file iflag=direct bs=1M | cmp - source/file");
}

#[test]
fn copy_that_reaches_only_the_page_cache_is_refused() {
    let disk = ThinDisk::new();
    disk.fill_pool();
    let errors = disk.receive().unwrap_err();
    assert!(errors.contains("cannot write the copy to the disk"), "{errors}");
}
