//! Placement by memory, abilities and images, and moves after failed pulls.

use std::sync::Arc;

use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::application::SECTION;
use corediscover_catalog::schedule::attachments::Attachments;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::detail::NO_IMAGE;
use corediscover_catalog::schedule::inventory::{
    APPLICATIONS, ATTACHMENTS, FailedPull, IMAGES, PushedImage, WITHOUT_RESOLVER,
};
use corediscover_catalog::schedule::messages::{Health, Report, UnitState};
use corediscover_catalog::schedule::pins::Marker;
use corediscover_catalog::schedule::rows::{Drain, Phase, Role, SignedUnit};
use corediscover_catalog::schedule::transfers::{Transfer, TransferChange};

use super::{Cluster, unit};
use crate::model::forecast::{Forecast, unmovable};

const CONTAINER: &str = "[Service]\nExecStartPre=/bin/docker run app";

impl Cluster {
    /// Machines named from `a` onwards, with these amounts of memory in GiB.
    fn with_memory(amounts: &[u64]) -> Self {
        let nodes = &["a", "b", "c", "d", "e"][..amounts.len()];
        let mut cluster = Self::of(nodes);
        cluster.change(Change::EnablePins);
        for (node, amount) in nodes.iter().zip(amounts) {
            cluster.amend_report(node, |report| equip(report, amount << 30));
        }
        cluster
    }

    fn amend_report(&mut self, node: &str, edit: impl FnOnce(&mut Report)) {
        let mut report = self.table().machines[node].report.clone();
        edit(Arc::make_mut(&mut report));
        self.apply(ScheduleCommand::Report { node: node.into(), report }).unwrap();
        self.plan();
    }

    fn add_image(&mut self, node: &str) {
        self.amend_report(node, |report| report.inventory.images = ["app:latest".into()].into());
    }

    /// Reports a failed pull for the current copy of `web`, and returns its nodes afterwards.
    fn fail_pull(&mut self, active: &str) -> String {
        self.fail_pull_of_copy(active, true)
    }

    fn fail_pull_of_copy(&mut self, active: &str, is_new: bool) -> String {
        let (unit, placement) = (&self.table().units["web.service"], &self.table().placements["web.service"]);
        let node = placement.node(Role::Current).unwrap().clone();
        let state = UnitState {
            token: placement.slots[&node].token,
            version: unit.signed.version,
            restarts: unit.restarts,
            active: active.into(),
            health: Health::Failed,
            detail: NO_IMAGE.into(),
            ..UnitState::default()
        };
        let failure =
            FailedPull { version: state.version, restarts: state.restarts, ..FailedPull::default() };
        self.amend_report(&node, |report| {
            report.units = [("web.service".into(), state)].into();
            report.inventory.failed_pulls.extend(is_new.then(|| ("web.service".into(), failure)));
        });
        if !self.nodes("web").contains(&node) {
            self.confirm(&node);
            // The planner must settle even if the failure expires at once.
            self.amend_report(&node, |report| report.inventory.failed_pulls.clear());
        }
        self.nodes("web")
    }
}

fn equip(report: &mut Report, memory: u64) {
    report.markers.system = Some(Marker::nil());
    report.inventory.memory = Some(memory);
    report.inventory.abilities.insert(IMAGES.into());
}

#[test]
fn global_and_outgoing_copies_count_and_a_smaller_report_evicts_nothing() {
    let mut cluster = Cluster::with_memory(&[4, 4]);
    cluster.start("log", "Global=true\nReserveMemory=1G");
    cluster.start("web", "ReserveMemory=2G");
    cluster.drain("a", Drain::Move);
    cluster.start("stats", "Global=true\nReserveMemory=2G");
    assert!(
        cluster
            .exclusions("stats")
            .contains("a: it has 1 GiB of unreserved memory, and the unit needs 2 GiB")
    );
    cluster.confirm("b");
    for memory in [Some(1), None] {
        cluster.amend_report("b", |report| report.inventory.memory = memory);
        assert_eq!(["log", "web", "stats"].map(|name| cluster.nodes(name)), ["a b", "b", "a"]);
    }
}

#[test]
fn global_unit_raises_an_alarm_only_for_machines_that_its_rules_allow() {
    let mut cluster = Cluster::with_memory(&[4, 1, 1]);
    for node in ["a", "b"] {
        cluster.amend_report(node, |report| report.metadata = [("role".into(), "app".into())].into());
    }
    cluster.start("log", "Global=true\nMachineMetadata=role=app\nReserveMemory=2G");
    let causes = |cluster: &Cluster| -> Vec<String> {
        let alarms = cluster.table().overview().alarms.into_iter();
        alarms.filter(|alarm| alarm.message.contains("is missing")).map(|alarm| alarm.cause).collect()
    };
    assert_eq!(
        causes(&cluster),
        ["b: it has 1 GiB of unreserved memory, and the unit needs 2 GiB (ReserveMemory)"]
    );
    cluster.amend_report("b", |report| equip(report, 4 << 30));
    assert_eq!((cluster.nodes("log"), causes(&cluster)), ("a b".to_owned(), Vec::new()));
}

#[test]
fn pinned_unit_keeps_its_reservation_and_returns_to_slightly_less_memory() {
    let mut cluster = Cluster::with_memory(&[4]);
    cluster.start("db", "Pinned=true\nReserveMemory=4G");
    cluster.change(Change::SetState { name: "db.service".into(), desired: Phase::Inactive });
    cluster.confirm("a");
    cluster.start("cache", "ReserveMemory=1G");
    cluster.kill("a");
    cluster.join("a");
    cluster.amend_report("a", |report| equip(report, 4000 << 20));
    cluster.change(Change::SetState { name: "db.service".into(), desired: Phase::Launched });
    assert_eq!([cluster.nodes("db"), cluster.nodes("cache")], ["a", ""]);
}

#[test]
fn followers_get_their_memory_before_other_units() {
    let mut cluster = Cluster::with_memory(&[8, 1, 3]);
    cluster.start("app", "ReserveMemory=1G");
    cluster.start("sidekick", "MachineOf=app.service\nReserveMemory=2G");
    cluster.drain("c", Drain::Move);
    cluster.start("cache", "ReserveMemory=2G");
    cluster.drain("c", Drain::Off);
    cluster.kill("a");
    assert_eq!(["app", "sidekick", "cache"].map(|name| cluster.nodes(name)), ["c", "c", ""]);
}

#[test]
fn transfer_reserves_on_both_machines_and_raises_an_alarm() {
    let mut cluster = Cluster::with_memory(&[4, 4]);
    cluster.start("db", "Pinned=true\nReserveMemory=3G");
    let units = [("db.service".into(), cluster.table().units["db.service"].signed.version)].into();
    let transfer = Transfer { units, from: "a".into(), to: "b".into(), ..Transfer::default() };
    cluster.change(Change::Transfer(TransferChange::Begin { id: "1".into(), transfer }));
    cluster.start("web", "ReserveMemory=2G");
    assert_eq!([cluster.nodes("db"), cluster.nodes("web")], ["", ""]);
    assert_eq!(cluster.table().overview().alarms[0].message, "db.service is being moved to b");
}

#[test]
fn forecasts_consider_memory() {
    let mut cluster = Cluster::with_memory(&[8, 2]);
    cluster.start("db", "Pinned=true\nReserveMemory=2049M");
    cluster.start("web", "ReserveMemory=3G");
    let files = cluster
        .table()
        .units
        .iter()
        .map(|(name, unit)| (name.clone(), SignedUnit::clone(&unit.signed)))
        .collect();
    let overview = cluster.table().overview();
    let stuck = unmovable(&overview, &files, &["a".into()]);
    assert!(stuck["web.service"].contains("b: it has 2 GiB"));
    assert!(stuck["db.service"].ends_with("a: the unit is pinned to this machine"), "{stuck:?}");
    let forecast = Forecast::of_unpinning(&overview, &files, "db.service", Some("b")).unwrap();
    assert!(forecast.unplaced["db.service"].contains("b: it has 2 GiB"));
}

#[test]
fn attachments_need_an_executor_that_installs_them() {
    let mut cluster = Cluster::with_memory(&[1, 1]);
    let attachments = Arc::new(Attachments::default());
    let unit = unit("web", &format!("AttachmentDigest={}", attachments.digest()), 1);
    let mut put =
        Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() }));
    put.prepare().unwrap();
    cluster.apply(ScheduleCommand::Change(vec![Change::Attach(attachments), put])).unwrap();
    cluster.plan();
    assert!(cluster.exclusions("web").contains("too old for attached files"));
    cluster.amend_report("b", |report| report.inventory.abilities = [ATTACHMENTS.into()].into());
    assert_eq!(cluster.nodes("web"), "b");
}

#[test]
fn replica_with_names_avoids_a_machine_without_a_resolver_but_is_not_evicted() {
    let mut cluster = Cluster::with_memory(&[1, 1]);
    let report = |cluster: &mut Cluster, node, abilities: &[&str]| {
        let abilities = abilities.iter().map(|ability| (*ability).to_owned()).collect();
        cluster.amend_report(node, |report| report.inventory.abilities = abilities);
    };
    report(&mut cluster, "a", &[APPLICATIONS, WITHOUT_RESOLVER]);
    report(&mut cluster, "b", &[APPLICATIONS, WITHOUT_RESOLVER]);
    let name = "app.shop.web@1";
    cluster.start(name, &format!("[{SECTION}]\nName=shop web"));
    assert!(cluster.exclusions(name).contains("a: its containers cannot resolve names"));
    report(&mut cluster, "b", &[APPLICATIONS]);
    assert_eq!(cluster.nodes(name), "b");
    report(&mut cluster, "b", &[APPLICATIONS, WITHOUT_RESOLVER]);
    report(&mut cluster, "a", &[APPLICATIONS]);
    assert_eq!(cluster.nodes(name), "b");
}

#[test]
fn pushed_image_decides_the_machine_but_never_evicts() {
    let mut cluster = Cluster::with_memory(&[1, 1]);
    let image = Some(PushedImage { ids: [format!("sha256:{:064}", 1)].into() });
    cluster.change(Change::SetImage { reference: "app:latest".into(), image });
    cluster.start(
        "web",
        "[Unit]\nRequires=db.service\n[Service]\nExecStartPre=/bin/docker run --pull=never app",
    );
    assert!(cluster.exclusions("web").contains("a: it does not have the pushed image app:latest"));
    cluster.add_image("b");
    cluster.add_image("a");
    cluster.amend_report("b", |report| report.inventory.images.clear());
    assert_eq!(cluster.nodes("web"), "b");
}

#[test]
fn after_three_failed_pulls_only_machines_with_the_image_are_tried() {
    for rule in ["", "Exclusive=true"] {
        let mut cluster = Cluster::with_memory(&[1; 5]);
        cluster.start("web", &format!("{rule}\n{CONTAINER}"));
        assert_eq!(["inactive"; 4].map(|state| cluster.fail_pull(state)), ["b", "c", "c", "c"]);
        cluster.add_image("e");
        cluster.confirm("c");
        assert_eq!(cluster.fail_pull("inactive"), "e");
        cluster.change(Change::Restart { name: "web.service".into() });
        assert_eq!(cluster.fail_pull("inactive"), "a");
    }
}

#[test]
fn retries_end_even_if_all_machines_report_the_image() {
    let mut cluster = Cluster::with_memory(&[1, 1]);
    cluster.add_image("a");
    cluster.add_image("b");
    cluster.start("web", CONTAINER);
    assert_eq!(["inactive"; 8].map(|state| cluster.fail_pull(state)).concat(), "bababbbb");
}

#[test]
fn failed_pull_moves_neither_data_nor_a_running_copy() {
    let volume = "[Service]\nStateDirectory=data";
    for (own, follower, active, wanted) in [
        ("", "", "inactive", "b"),
        ("", "", "active", "a"),
        ("Pinned=true", "", "inactive", "a"),
        (volume, "", "inactive", "a"),
        ("", volume, "inactive", "a"),
    ] {
        let mut cluster = Cluster::with_memory(&[1, 1]);
        cluster.start("web", &format!("{own}\n{CONTAINER}"));
        cluster.start("sidekick", &format!("MachineOf=web.service\n{follower}"));
        assert_eq!(cluster.fail_pull(active), wanted, "{own}, {follower}, {active}");
    }
}

#[test]
fn missing_image_does_not_move_a_copy_that_has_run() {
    let mut cluster = Cluster::with_memory(&[1, 1]);
    cluster.start("web", CONTAINER);
    assert_eq!(cluster.fail_pull_of_copy("inactive", false), "a");
}

#[test]
fn failed_pull_displaces_no_other_unit() {
    let mut cluster = Cluster::with_memory(&[1; 3]);
    cluster.start("old", "");
    cluster.start("web", &format!("Replaces=old.service\n{CONTAINER}"));
    assert_eq!([cluster.fail_pull("inactive"), cluster.nodes("old")], ["c", "b"]);
}

#[test]
fn failed_pull_during_a_drain_leaves_the_old_copy_running() {
    let mut cluster = Cluster::with_memory(&[1; 3]);
    cluster.start("web", CONTAINER);
    cluster.drain("a", Drain::Move);
    assert_eq!(["inactive"; 2].map(|state| cluster.fail_pull(state)), ["a c", "a c"]);
}

#[test]
fn unit_with_data_prefers_a_machine_that_has_its_image() {
    let mut cluster = Cluster::with_memory(&[1, 1]);
    cluster.add_image("b");
    cluster.start("db", &format!("Pinned=true\n{CONTAINER}"));
    cluster.start("web", CONTAINER);
    assert_eq!([cluster.nodes("db"), cluster.nodes("web")], ["b", "a"]);
}
