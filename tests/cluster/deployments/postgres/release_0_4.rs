//! The signed units that release 0.4 has stored keep running in a cluster that was upgraded through release 0.5.

use super::{Shop, compose};
use crate::deployments::{assert_has, boot, image_store};
use crate::host::Host as _;
use crate::machines::{Machine, Network};
use crate::released::{binary, old_binary, older_binary};

#[test]
fn units_keep_their_rows_through_two_upgrades_until_a_deployment_replaces_them() {
    let network = Network::new(24);
    scenario(&boot(&network, [1]));
}

#[test]
fn units_keep_their_rows_with_the_image_store_of_containerd() {
    let network = Network::new(25);
    scenario(&image_store::boot(&network, [1]));
}

fn scenario(machines: &[Machine; 1]) {
    let mut shop = Shop::deploy_with(machines, &older_binary(), "0.4");
    shop.upgrade(&old_binary());
    shop.upgrade(&binary());
    shop.assert_units_run(OLD_COMMAND);
    shop.restart_the_old_units();

    // No command has yet switched the upgraded cluster to the protocol that backups need.
    assert_has(&shop.project.deploy(&compose("db")), "keeps its container");
    shop.check("the deployment with the new release");
    shop.assert_units_run("app run-container");
    shop.add_a_backup();

    shop.project.run("corediscover app rollback --yes 1");
    shop.check("the rollback to the revision of release 0.4");
    shop.assert_units_run(OLD_COMMAND);
}

/// The command with which a unit of release 0.4 creates its container at each start.
const OLD_COMMAND: &str = "app create-container";

impl Shop<'_> {
    #[track_caller]
    fn assert_units_run(&self, command: &str) {
        for database in [&self.in_volume, &self.on_disk] {
            assert_has(&self.machine.run(&["systemctl", "cat", &database.unit()]), command);
        }
    }

    fn restart_the_old_units(&mut self) {
        let before = self.inspect("Id");
        self.machine.shell(&format!("systemctl restart {} {}", self.in_volume.unit(), self.on_disk.unit()));
        self.check("a restart of the units");
        assert!(self.inspect("Id").iter().all(|id| !before.contains(id)), "each start creates a container");
        self.machine.reboot();
        self.check("a reboot");
        self.assert_units_run(OLD_COMMAND);
    }
}
