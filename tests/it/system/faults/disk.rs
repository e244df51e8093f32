//! Tests a disk that becomes read-only under a running server, as happens on Linux after disk errors.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{leader_of, three_servers};
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

/// Size of the disk: enough for the first log segments and a snapshot.
const DISK_BYTES: u64 = 256 << 20;

/// An ext4 file system in a file, unmounted when dropped.
struct Disk {
    mounted: PathBuf,
    image: tempfile::NamedTempFile,
}

impl Disk {
    fn mount_at(dir: &Path) -> Self {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(DISK_BYTES).unwrap();
        run("mkfs.ext4", &["-q", "-F", "-O", "^has_journal", &image.path().display().to_string()]);
        let disk = Self { mounted: dir.to_owned(), image };
        disk.mount();
        disk
    }

    fn mount(&self) {
        let (image, dir) = (self.image.path().display().to_string(), self.mounted.display().to_string());
        run("mount", &["-o", "loop,errors=remount-ro", &image, &dir]);
    }

    /// Simulates the kernel's reaction to an error in the file system: no more writes, even to open files.
    fn fail(&self) {
        let source = run("findmnt", &["-n", "-o", "SOURCE", &self.mounted.display().to_string()]);
        let device = source.trim().trim_start_matches("/dev/");
        let trigger = PathBuf::from(format!("/sys/fs/ext4/{device}/trigger_fs_error"));
        let file = std::fs::OpenOptions::new().write(true).open(&trigger);
        std::io::Write::write_all(&mut file.unwrap(), b"1").unwrap();
    }

    /// Mounts a repaired copy of the disk in its place. The kernel may still hold the original, because mount
    /// namespaces created meanwhile (by containers or other tests) have copied the mount.
    fn repair(&mut self) {
        self.unmount();
        let copy = tempfile::NamedTempFile::new().unwrap();
        let [from, to] = [&self.image, &copy].map(|image| image.path().display().to_string());
        run("cp", &["--sparse=always", &from, &to]);
        // Exit code 1 means that errors were corrected.
        drop(Command::new("fsck.ext4").args(["-f", "-y", &to]).output());
        self.image = copy;
        self.mount();
    }

    fn unmount(&self) {
        eventually(TIMEOUT, "the disk can be unmounted", || {
            let done = Command::new("umount").arg(&self.mounted).output().unwrap();
            done.status.success().then_some(())
        });
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Lazy unmount, because a process left by a failed test may still use it.
        drop(Command::new("umount").args(["-l"]).arg(&self.mounted).output());
    }
}

#[track_caller]
fn run(program: &str, arguments: &[&str]) -> String {
    let output =
        Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{program} {}: {errors}; this test needs root and loop devices",
        arguments.join(" ")
    );
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn read_only_disk_stops_one_server_and_loses_no_acknowledged_write() {
    let mut machines = three_servers();
    let leader = leader_of(&machines);
    // Move the leader and its data to the disk that will fail.
    let mut victim = machines.remove(leader);
    victim.stop();
    let aside = victim.data().with_file_name("aside");
    std::fs::rename(victim.data(), &aside).unwrap();
    std::fs::create_dir(victim.data()).unwrap();
    let mut disk = Disk::mount_at(&victim.data());
    run("cp", &["-a", &format!("{}/.", aside.display()), &victim.data().display().to_string()]);
    // Unsynced data is lost when the disk fails, so sync what this test has copied.
    run("sync", &["-f", &victim.data().display().to_string()]);
    victim.start();
    machines.push(victim);
    leader_of(&machines);
    let mut acknowledged = Vec::new();
    let mut write = |machines: &[crate::support::machine::Machine], through: usize, key: &str| {
        let path = format!("/v1/kv/disk/{key}");
        let done = machines[through].put_once(&path, key);
        if done {
            acknowledged.push(path);
        }
        done
    };
    for number in 0..20 {
        eventually(TIMEOUT, "each server accepts writes", || {
            write(&machines, number % 3, &format!("before{number}")).then_some(())
        });
    }
    disk.fail();
    for number in 0..20 {
        eventually(TIMEOUT, "the other servers accept writes", || {
            write(&machines, number % 2, &format!("after{number}")).then_some(())
        });
        write(&machines, 2, &format!("there{number}"));
    }
    let victim = machines.last_mut().unwrap();
    let has_disk_error = |log: &str| log.contains("Read-only file system");
    eventually(TIMEOUT, "the server logs the disk error", || has_disk_error(&victim.log()).then_some(()));
    victim.kill();
    disk.repair();
    victim.start();
    leader_of(&machines);
    for path in acknowledged {
        let (status, body) = machines[2].read(&format!("{path}?raw&consistent"));
        assert_eq!(status, 200, "the acknowledged write of {path} was lost");
        assert!(path.ends_with(&*String::from_utf8(body).unwrap()));
    }
    machines.last_mut().unwrap().kill();
    drop(machines);
    disk.unmount();
}
