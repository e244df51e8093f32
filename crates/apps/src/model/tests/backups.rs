//! The translation of `x-backup`, and the plans of restores.

use std::path::Path;
use std::sync::Arc;

use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::volume_backups::{
    Backup, BackupSet, DeclaredSet, Part, Place, Report, Repository, SetReport, StoredCopy, part_name,
};
use serde_json::{Value, json};

use super::{database, deployed, target};
use crate::model::backups::{Moment, Refusal, Restoration, RestoreOptions};
use crate::model::compose::Project;
use crate::model::pinning::{Member, groups};
use crate::model::snapshot::Snapshot;
use crate::model::translate::{Inputs, translate};

const DB: &str = "app.shop.db@1.service";

fn with(mut service: Value, key: &str, value: Value) -> Value {
    service[key] = value;
    service
}

/// A database that also writes to `/srv/cache`.
fn with_cache(backup: Value) -> Value {
    let mut service = with(database("db"), "x-backup", backup);
    service["volumes"]
        .as_array_mut()
        .unwrap()
        .push(json!({"type": "bind", "source": "/srv/cache", "target": "/cache"}));
    service
}

#[test]
fn backup_that_could_not_be_taken_or_restored_is_refused() {
    let backed_up = |backup| with(database("db"), "x-backup", backup);
    for (service, wanted) in [
        (json!({"image": "db", "x-backup": true}), "writes to no volume"),
        (
            with(backed_up(true.into()), "deploy", json!({"mode": "global"})),
            "only the data of a pinned service",
        ),
        (with(backed_up(true.into()), "x-job", true.into()), "a job has no backups"),
        (backed_up("true".into()), "is neither true, false nor a mapping"),
        (backed_up(json!({"every": 15})), "must be a duration from 10s to 168h"),
        (backed_up(json!({"pause": "2m"})), "must be a duration from 1ms to 1m"),
        (backed_up(json!({"interval": "1h"})), "no key \"interval\""),
        (with_cache(json!({"dump": "a", "restore": "b"})), "a dump restores one mount"),
        (backed_up(json!({"exclude": "/data"})), "excludes all of the service's data"),
        (backed_up(json!({"dump": "pg_dump"})), "dump and restore need each other"),
        (backed_up(json!({"exclude": "/data/tmp"})), "whole mounts, by their paths in the container: /data"),
    ] {
        let document =
            json!({"name": "shop", "services": {"db": service}, "volumes": {"data": {"name": "shop_data"}}});
        let project = Project::new(Path::new("/project"), document, &Value::Null);
        let problems = project.and_then(|project| translate(&project, &Inputs::default())).err().unwrap();
        let message = format!("{}; {}", problems[0], problems[0].fix);
        assert!(message.starts_with("services.db.x-backup: ") && message.contains(wanted), "{message}");
    }
}

#[test]
fn dump_command_is_not_in_the_unit() {
    let backup = json!({"dump": "mariadb-backup -psecret", "restore": "mbstream -x"});
    let snapshot = deployed(&target(json!({"db": with(database("db"), "x-backup", backup)})));
    assert!(snapshot.files.values().all(|file| !file.text.contains("secret")));
}

/// The services run on host-2, and each set has a backup at the times 100 and 200 on host-1.
struct Cluster {
    snapshot: Snapshot,
    report: Report,
}

impl Cluster {
    fn new(services: Value) -> Self {
        let snapshot = deployed(&target(services));
        let place = Place::Machine { node: "host-1".to_owned(), disk: String::new() };
        let mut report = Report { time: 300, available: [place.clone()].into(), ..Report::default() };
        for declared in
            DeclaredSet::all(snapshot.files.values().map(|file| (file.name.as_str(), file.text.as_str())))
        {
            let backup = |time: i64| Backup {
                id: format!("{time:08}"),
                time,
                parts: declared
                    .policy
                    .sources
                    .iter()
                    .map(|source| (part_name(source), Part::default()))
                    .collect(),
                copies: vec![StoredCopy {
                    repository: Repository { place: place.clone(), lineage: String::new() },
                    snapshot: String::new(),
                }],
                ..Backup::default()
            };
            let stored =
                Some(Arc::new(BackupSet { backups: vec![backup(100), backup(200)], ..BackupSet::default() }));
            report.sets.insert(declared.name.clone(), SetReport { declared: Some(declared), stored });
        }
        Self { snapshot, report }
    }

    fn with_state(mut self, presence: Presence) -> Self {
        let overview = &mut self.snapshot.overview;
        overview.machines.get_mut("host-2").unwrap().presence = presence;
        overview.pins.values_mut().for_each(|pin| pin.problem = Some("it is gone".to_owned()));
        overview.units.values_mut().for_each(|unit| unit.copies.clear());
        self
    }

    fn plan(&self, options: &RestoreOptions) -> Result<Restoration, Refusal> {
        let members = self.snapshot.replicas("shop").filter(|(_, description)| description.rules.pinned).map(
            |(name, description)| Member {
                unit: self.snapshot.files[&name.unit()].clone(),
                description: description.clone(),
            },
        );
        let group =
            groups(members).into_iter().find(|group| group.unit_names().contains(&DB)).unwrap().members;
        let named = group.iter().find(|member| member.unit.name == DB).unwrap().clone();
        Restoration::plan(&self.snapshot, &self.report, &named, group, options)
    }
}

fn on(node: &str) -> RestoreOptions {
    RestoreOptions { node: Some(node.to_owned()), ..RestoreOptions::default() }
}

#[test]
fn lost_database_moves_with_its_reader_to_a_machine_that_meets_its_constraints() {
    let placement = json!({"placement": {"constraints": ["node.labels.disk == ssd"]}});
    let reader = json!({"image": "web", "volumes": [{"type": "volume", "source": "data", "target": "/data", "read_only": true}]});
    let mut cluster =
        Cluster::new(json!({"db": with(database("db"), "x-backup", true.into()), "web": reader}))
            .with_state(Presence::Dead);
    let plan = cluster.plan(&RestoreOptions::default()).unwrap();
    assert_eq!((plan.to.as_str(), plan.items[0].backup.time, plan.members.len()), ("host-1", 200, 2));
    assert_eq!(plan.pin_changes("shop", &cluster.snapshot).len(), 3, "both replicas and the volume's anchor");

    let constrained =
        target(json!({"db": with(with(database("db"), "x-backup", true.into()), "deploy", placement)}));
    cluster.snapshot.files.get_mut(DB).unwrap().text.clone_from(&constrained.services["db"].text);
    cluster
        .snapshot
        .overview
        .machines
        .get_mut("host-3")
        .unwrap()
        .metadata
        .insert("disk".into(), "ssd".into());
    assert_eq!(cluster.plan(&RestoreOptions::default()).unwrap().to, "host-3");
    assert!(cluster.plan(&on("host-1")).unwrap_err().reason.starts_with("the service could not run"));
}

#[test]
fn data_without_a_backup_is_never_left_behind_silently() {
    let cluster = Cluster::new(json!({"db": with_cache(json!({"exclude": ["/cache/"]}))}));
    let in_place = cluster.plan(&RestoreOptions::default()).unwrap();
    assert!(!in_place.is_moving && in_place.abandoned.is_empty());
    let elsewhere = RestoreOptions { without_data: true, ..on("host-3") };
    assert!(cluster.plan(&elsewhere).unwrap_err().advice.contains("app move"));
    let lost = cluster.with_state(Presence::Dead);
    assert!(lost.plan(&on("host-3")).unwrap_err().reason.ends_with("no backup: /srv/cache"));
    assert_eq!(lost.plan(&elsewhere).unwrap().abandoned.len(), 1);
}

#[test]
fn machine_that_may_still_run_the_database_prevents_a_restore() {
    for presence in
        [Presence::AgentStopped, Presence::ExecutorStopped, Presence::Rebooting, Presence::Unreachable]
    {
        let cluster = Cluster::new(json!({"db": with_cache(true.into())})).with_state(presence);
        assert!(cluster.plan(&on("host-1")).unwrap_err().reason.contains("may still run"), "{presence:?}");
    }
}

#[test]
fn moment_selects_the_newest_backup_up_to_it() {
    let mut cluster = Cluster::new(json!({"db": with_cache(true.into())}));
    let time = |cluster: &Cluster, moment| {
        cluster
            .plan(&RestoreOptions { moment, ..RestoreOptions::default() })
            .map(|plan| plan.items[0].backup.time)
            .ok()
    };
    let moments =
        [Moment::Time(199), Moment::SecondsAgo(100), Moment::Id("00000100".to_owned()), Moment::Time(99)];
    assert_eq!(moments.map(|moment| time(&cluster, moment)), [Some(100), Some(200), Some(100), None]);
    cluster.report.available.clear();
    assert_eq!(time(&cluster, Moment::Newest), None);
}

impl Cluster {
    fn newest_backup(&mut self) -> &mut Backup {
        let stored = self.report.sets.values_mut().next().unwrap().stored.as_mut().unwrap();
        Arc::make_mut(stored).backups.last_mut().unwrap()
    }
}

#[test]
fn automatic_backup_of_new_data_is_restored_only_on_request() {
    let mut cluster = Cluster::new(json!({"db": with_cache(true.into())}));
    cluster.newest_backup().generation = "empty".to_owned();
    let advice = cluster.plan(&RestoreOptions::default()).unwrap_err().advice;
    assert!(advice.starts_with("add `--at 00000100`") && advice.contains("`--at 00000200`"), "{advice}");
    cluster.report.time += 86_400;
    assert_eq!(cluster.plan(&RestoreOptions::default()).unwrap().items[0].backup.time, 200);
    cluster.report.time = 300;
    let lost = cluster.with_state(Presence::Dead);
    assert_eq!(lost.plan(&RestoreOptions::default()).unwrap().items[0].backup.time, 200);
}

#[test]
fn backup_that_lacks_a_volume_is_not_mixed_silently_with_its_present_content() {
    let mut cluster = Cluster::new(json!({"db": with_cache(true.into())}));
    cluster.newest_backup().parts.remove(&part_name("/srv/cache"));
    assert!(
        cluster.plan(&RestoreOptions::default()).unwrap_err().reason.contains("does not have /srv/cache")
    );
    let only_the_rest = RestoreOptions { without_data: true, ..RestoreOptions::default() };
    assert_eq!(cluster.plan(&only_the_rest).unwrap().stores().len(), 1);
}

#[test]
fn machine_without_restic_is_not_chosen() {
    let mut cluster = Cluster::new(json!({"db": with_cache(true.into())})).with_state(Presence::Dead);
    cluster.report.unable.insert("host-1".to_owned(), "restic is not installed".to_owned());
    assert_eq!(cluster.plan(&RestoreOptions::default()).unwrap().to, "host-3");
    assert!(cluster.plan(&on("host-1")).unwrap_err().reason.ends_with("host-1: restic is not installed"));
}
