//! Backups on a machine with its own kernel, which has only cgroup v2, and with data on file systems that have reflinks.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use super::bank::{self, Bank};
use super::faults::FREEZER;
use super::{BY_REQUEST, deploy_bank, holders};
use crate::deployments::boot;
use crate::deployments::postgres::database::{ARCHIVE, IMAGE, SETTINGS};
use crate::host::Host as _;
use crate::machines::Network;
use crate::matrix::virtual_machine::guest::VirtualMachine;
use crate::matrix::virtual_machine::network::{ADDRESS, GATEWAY, NAME, Process, attach, isolated};

const DISK_BYTES: u64 = 4 << 30;
const VOLUMES: &str = "/var/lib/docker/volumes";

#[test]
fn database_on_xfs_is_restored_after_the_loss_of_its_virtual_machine() {
    isolated(|| lose_the_machine("mkfs.xfs", 132));
}

#[test]
fn database_on_btrfs_is_restored_after_the_loss_of_its_virtual_machine() {
    isolated(|| lose_the_machine("mkfs.btrfs", 133));
}

fn lose_the_machine(mkfs: &str, subnet: u8) {
    let directory = tempfile::tempdir().unwrap();
    let vm = boot_blank(mkfs, directory.path());
    assert_eq!(vm.shell("stat --file-system --format=%T /sys/fs/cgroup"), "cgroup2fs");
    let network = Network::new(subnet);
    let machines = boot(&network, [1]);
    attach(&machines[0], &network);
    let (mut project, bank) = (deploy_bank(&machines, BY_REQUEST), Bank(&machines[0]));
    project.workstation.machines = format!("host-1,{NAME}");
    project.run(&format!(
        "sed -i '1i Host {NAME}\\nHostName {ADDRESS}\\nUser root\\nHost *' .ssh/config
        fleetctl up --apps --servers 1 --wait 15m"
    ));
    // The emulated machine misses heartbeats while it starts its first units, and a move would refuse it.
    project.until_state("client", "healthy");
    vm.shell_until("systemctl is-active app-backups", &|_| true);
    project.run(&format!("corediscover app move db {NAME}"));

    let acknowledged = bank.under_load(|| {
        project.back_up();
        let acknowledged = bank.transfers();
        assert_eq!(holders(&project.back_up()), ["host-1"].into());
        acknowledged
    });
    // A reflink shares its blocks with the original, unless the database has overwritten them since.
    let staged = format!("find {VOLUMES}/.corediscover-staging -name 1255");
    vm.shell(&format!("filefrag -v $({staged}) | grep -q shared"));

    project.deploy(&bank::compose("{every: 10s, pause: 20s}"));
    vm.shell(&format!(
        "{FREEZER}; until is_frozen; do : >{VOLUMES}/shop_data/_data/hot; done; kill -STOP $(systemctl show --value -p MainPID app-backups)"
    ));
    // The write succeeds only if systemd has thawed the database.
    bank.transfer();

    drop(vm);
    project.until("db", |row| row["state"] != "healthy");
    project.run("COREDISCOVER_MACHINES=host-1 corediscover app restore db");
    bank.audit(acknowledged);
}

/// Boots the machine without corediscover. It has the image, and keeps Docker's volumes on a second disk.
fn boot_blank(mkfs: &str, directory: &Path) -> VirtualMachine {
    let disk = directory.join("disk");
    File::create(&disk).unwrap().set_len(DISK_BYTES).unwrap();
    let made = Command::new(mkfs).arg(&disk).output().expect("`make test-all` installs mkfs");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    for (name, text) in [("user-data", "#cloud-config\n{}\n"), ("meta-data", "instance-id: blank\n")] {
        write_atomic(&directory.join(name), text.as_bytes(), MODE_PUBLIC).unwrap();
    }
    let _seed = Process::start("busybox", &["httpd", "-f", "-p", &format!("{GATEWAY}:80")], directory);
    let vm = VirtualMachine::boot_with_disks(&format!("ds=nocloud;s=http://{GATEWAY}/"), &[&disk]);
    vm.write("/root/image.tar", &ARCHIVE);
    let [variables, command] = SETTINGS;
    vm.shell(&format!(
        "systemctl stop docker.socket docker && mount /dev/vdb {VOLUMES} && systemctl start docker \
         && docker import --change '{variables}' --change '{command}' /root/image.tar {IMAGE}"
    ));
    vm
}
