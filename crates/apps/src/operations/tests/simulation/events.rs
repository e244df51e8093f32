//! The things that happen to the simulated cluster besides the commands of `deploy` and `app`.

use std::time::Duration;

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::state::Catalog;
use corediscover_scheduler::model::unit_data::Store;

use super::backups::Occasion;
use super::container::State;
use super::disk::DataCopy;
use super::machine::Isolation;
use super::{APPLICATION, TestCluster};

/// The time for the leader to notice that a machine is back.
const BOOT_TIME: Duration = Duration::from_secs(2);
const FIRST_WRITE: u64 = 1;

impl TestCluster {
    /// The machine to which a service's first replica is pinned.
    pub(crate) fn home(&self, service: &str) -> Option<&'static str> {
        let pin = self.overview().pins.remove(&format!("app.{APPLICATION}.{service}@1.service"))?;
        self.world().machines.keys().copied().find(|node| *node == pin.node)
    }

    pub(crate) fn power_off(&self, node: &str) {
        let mut world = self.world();
        let now = world.now;
        world.machine(node).power_off(now);
    }

    pub(crate) fn power_on(&self, node: &str) {
        self.world().machine(node).off_since = None;
        self.wait(BOOT_TIME);
    }

    /// Cuts a machine off from the others. Its containers keep running, and its own clients keep writing.
    pub(crate) fn cut_off(&self, node: &str) {
        let mut world = self.world();
        let (now, plan) = (world.now, world.servers.schedule().plan_for(node));
        let machine = world.machine(node);
        if machine.is_heard() {
            (machine.isolation, machine.has_been_isolated) = (Some(Isolation { since: now, plan }), true);
        }
    }

    pub(crate) fn reconnect(&self, node: &str) {
        self.world().machine(node).isolation = None;
        self.wait(BOOT_TIME);
    }

    /// Takes the backups that the schedule would take now.
    pub(crate) fn back_up(&self) {
        self.world().take_backups(Occasion::Schedule);
    }

    pub(crate) fn set_ssh(&self, node: &str, accepts_ssh: bool) {
        self.world().machine(node).accepts_ssh = accepts_ssh;
    }

    /// Reboots a machine, after which its second disk is or is not mounted.
    pub(crate) fn reboot(&self, node: &str, has_disk: bool) {
        self.power_off(node);
        self.world().machine(node).disk.set_mounted(has_disk);
        self.power_on(node);
    }

    /// `docker system prune --volumes`. Returns whether it has deleted current data.
    pub(crate) fn prune(&self, node: &str) -> bool {
        let world = &mut *self.world();
        let machine = world.machines.get_mut(node).unwrap();
        let is_unused = |store: &&Store| matches!(store, Store::Volume { .. }) && !machine.is_in_use(store);
        let unused: Vec<Store> = machine.disk.copies.keys().filter(is_unused).cloned().collect();
        let mut has_lost_data = false;
        for store in unused {
            has_lost_data |= world.oracle.is_current(&store, &machine.disk.copies.remove(&store).unwrap());
        }
        has_lost_data
    }

    /// Reboots a machine with another `data-root`, or after its volumes were deleted by force.
    pub(crate) fn lose_volumes(&self, node: &str) {
        self.power_off(node);
        self.world().machine(node).disk.copies.retain(|store, _| matches!(store, Store::Path(_)));
        self.power_on(node);
    }

    /// Reboots a machine after a directory was deleted.
    pub(crate) fn lose_path(&self, node: &str, path: &str) {
        self.power_off(node);
        self.world().machine(node).disk.copies.remove(&Store::Path(path.to_owned()));
        self.power_on(node);
    }

    /// Replaces a directory with another one that has files, as an unmounted disk can.
    pub(crate) fn replace_path(&self, node: &str, path: &str) {
        let other = DataCopy { last_write: 1, ..DataCopy::default() };
        self.world().machine(node).disk.copies.insert(Store::Path(path.to_owned()), other);
    }

    /// Puts data on a machine, as `docker compose up` would have done before the cluster existed.
    pub(crate) fn put_data(&self, node: &str, source: &str) {
        let world = &mut *self.world();
        let store = Store::of_source(source).unwrap();
        let copy = world.machines.get_mut(node).unwrap().disk.copies.entry(store.clone()).or_default();
        world.oracle.write(&store, copy, node, "Compose");
    }

    /// Reverts [`Self::put_data`], unless a deployment has adopted the data.
    pub(crate) fn take_back_data(&self, node: &str, source: &str) {
        let (world, store) = (&mut *self.world(), Store::of_source(source).unwrap());
        let copies = &mut world.machines.get_mut(node).unwrap().disk.copies;
        if copies.get(&store).is_some_and(|copy| copy.stamp.is_none() && copy.last_write == FIRST_WRITE) {
            copies.remove(&store);
            world.oracle.delete(&store);
        }
    }

    /// Records that the operator is about to pass `--without-data` for these machines.
    pub(crate) fn accept_loss(&self, sources: &[&str], nodes: &[&str]) {
        for store in sources.iter().filter_map(|source| Store::of_source(source)) {
            for node in nodes {
                self.world().oracle.accept(&store, node);
            }
        }
    }

    /// Makes the running containers of a service fail their healthchecks until they are restarted.
    pub(crate) fn hang(&self, service: &str) {
        let mut world = self.world();
        let containers = world.machines.values_mut().flat_map(|machine| machine.containers.values_mut());
        for container in containers.filter(|one| one.service == service && one.state == State::Healthy) {
            container.state = State::Unhealthy;
        }
    }

    /// Makes the containers on one machine crash until they are restarted.
    pub(crate) fn crash_on(&self, node: &str) {
        for container in self.world().machine(node).containers.values_mut() {
            container.state = State::CrashLoop;
        }
    }

    /// Changes all pins without a request to the machine's guard, as the restore of an older snapshot does.
    pub(crate) fn pin_all_to(&self, node: &str) {
        let names = self.overview().pins.into_keys();
        let changes = names.map(|name| Change::Unpin { name, to: Some(node.to_owned()) }).collect();
        self.inspect(|remote| remote.cluster.change(changes));
    }

    pub(crate) fn snapshot(&self) -> Catalog {
        self.world().servers.catalog.clone()
    }

    pub(crate) fn restore(&self, saved: &Catalog) {
        self.world().servers.restore(saved);
    }

    /// Returns the reasons for the skipped units.
    pub(crate) fn restore_units(&self, saved: &Catalog) -> Vec<String> {
        self.world().servers.restore_units(saved)
    }

    pub(crate) fn delete_record(&self) {
        self.world().servers.delete_record(APPLICATION);
    }

    /// The machines that have an image of this repository.
    pub(crate) fn image_holders(&self, repository: &str) -> usize {
        let has_image = |images: &std::collections::BTreeSet<String>| {
            images.iter().any(|name| name.starts_with(repository))
        };
        self.world().machines.values().filter(|machine| has_image(&machine.images)).count()
    }
}
