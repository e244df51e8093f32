//! Tests how long the table keeps attachments and earlier versions, and who receives them.

use std::sync::Arc;

use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments, Content, Login};
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::rows::{Phase, Role, SignedUnit};
use corediscover_catalog::schedule::transfers::{Transfer, TransferChange};
use corediscover_catalog::state::tables::restoring::RestorePart;
use corediscover_catalog::state::{Command, Depth, Reply, TableCommand};

use super::{Cluster, unit};
use crate::model::restore::{UnitRestore, changes_for};

pub(super) const DB: &str = "db.service";

pub(super) fn attachments(content: &str) -> Attachments {
    let file = AttachedFile { content: Content(content.to_owned().into()), mode: 0o440, owner: 1, group: 2 };
    let login = Login { username: "ci".into(), password: "login-password".into() };
    Attachments {
        salt: "s".repeat(32).into(),
        files: [("conf/env".into(), file)].into(),
        logins: [("registry.example.com".into(), login)].into(),
    }
}

pub(super) fn command(changes: Vec<Change>) -> Command {
    Command::Table(TableCommand::Schedule(ScheduleCommand::Change(changes)))
}

impl Cluster {
    /// `db` is assigned to `a`, and has had a version with each of these contents.
    fn with_contents(contents: &[&str]) -> Self {
        let mut cluster = Self::of(&[]);
        for node in ["a", "b"] {
            let report = serde_json::json!({"MachineID": node, "Inventory": {"Abilities": ["attachments"]}});
            let report = serde_json::from_value(report).unwrap();
            cluster.apply(ScheduleCommand::Attend { node: node.into(), report }).unwrap();
        }
        for content in contents {
            cluster.store(cluster.update_with(attachments(content)));
        }
        cluster
    }

    pub(super) fn store(&mut self, changes: Vec<Change>) {
        self.apply(ScheduleCommand::Change(changes)).unwrap();
    }

    pub(super) fn put_on_a(&self, unit: Arc<SignedUnit>) -> Change {
        let replaces = self.table().units.get(&unit.name).map(|old| old.signed.version);
        let adopt = replaces.is_none().then(|| "a".to_owned()).into_iter().collect();
        let mut change = Change::Put(Box::new(Submission {
            unit,
            desired: Phase::Launched,
            replaces,
            adopt,
            ..Submission::default()
        }));
        change.prepare().unwrap();
        change
    }

    pub(super) fn update_with(&self, attachments: Attachments) -> Vec<Change> {
        let rules = format!("AttachFile=conf\nAttachmentDigest={}", attachments.digest());
        vec![Change::Attach(attachments.into()), self.put_on_a(unit("db", &rules, self.catalog.index()))]
    }

    pub(super) fn return_to(&self, earlier: &SignedUnit) -> Change {
        self.put_on_a(earlier.derive(DB, self.catalog.index()).into())
    }

    #[track_caller]
    fn assert_content(&self, content: &str) {
        assert_eq!(**self.table().attachments_for("a", DB).unwrap(), attachments(content));
    }

    fn restored_elsewhere(&self) -> Self {
        let (mut other, bytes) = (Self::of(&[]), self.catalog.to_bytes(Depth::Full).unwrap().into());
        let part =
            Command::Table(TableCommand::Restoring(RestorePart { id: 1, number: 0, last: true, bytes }));
        assert!(!part.is_streamed());
        assert_eq!(other.catalog.apply(2, &part).result, Ok(Reply::Bool(true)));
        other
    }
}

#[test]
fn digest_keeps_the_format_of_protocol_12() {
    assert_eq!(
        attachments("one").digest(),
        "bb4c2bc47c6233763ca3c67308b34110c5b454e619f3c38de3363a7051817c5a"
    );
}

#[test]
fn only_the_assigned_machine_receives_attachments() {
    let mut table = Cluster::with_contents(&["one"]).table().clone();
    assert_eq!(["a", "b", "c"].map(|node| table.attachments_for(node, DB).is_some()), [true, false, false]);
    Arc::make_mut(&mut table.placements[DB]).slots.get_mut("a").unwrap().role = Role::Released;
    assert_eq!(table.attachments_for("a", DB), None);
}

#[test]
fn contents_reach_no_client_listing_or_debug_output() {
    let cluster = Cluster::with_contents(&["file-password"]);
    let (table, entry) = (cluster.table(), command(cluster.update_with(attachments("file-password"))));
    assert!(!entry.is_streamed() && entry.for_every_agent(&Ok(Reply::Bool(true))).is_none());
    assert_eq!(entry.protocol(), 12);
    let reveals = |bytes: &[u8]| {
        ["file-password", "login-password", "ssssssss"]
            .map(|secret| String::from_utf8_lossy(bytes).contains(secret))
    };
    assert_eq!(reveals(&cluster.catalog.to_bytes(Depth::Full).unwrap()), [true; 3]);
    for bytes in [
        cluster.catalog.to_bytes(Depth::Discovery).unwrap(),
        cluster.catalog.of_every_agent().to_bytes(Depth::Full).unwrap(),
        rmp_serde::to_vec_named(&(table.overview(), table.plan_for("a"))).unwrap(),
        format!("{entry} {entry:?} {table:?}").into_bytes(),
    ] {
        assert_eq!(reveals(&bytes), [false; 3]);
    }
}

#[test]
fn three_earlier_versions_return_with_their_files() {
    let mut cluster = Cluster::with_contents(&["1", "2", "3", "4", "5", "5"]);
    assert_eq!(cluster.table().attachments.len(), 4);
    for content in ["4", "3", "2"] {
        cluster.store(vec![cluster.return_to(cluster.table().histories[DB].previous().unwrap())]);
        cluster.assert_content(content);
    }
    assert_eq!(cluster.table().histories[DB].previous(), None);
}

#[test]
fn failed_rollback_can_be_undone() {
    let mut cluster = Cluster::with_contents(&["1", "2"]);
    let first = cluster.table().histories[DB].previous().unwrap().clone();
    for version in [first.clone(), cluster.table().units[DB].signed.clone()] {
        cluster.store(vec![cluster.return_to(&version)]);
    }
    cluster.assert_content("2");
    assert_eq!(cluster.table().histories[DB].previous().unwrap().text, first.text);
}

#[test]
fn attachments_exist_only_together_with_their_unit() {
    let mut cluster = Cluster::with_contents(&["1", "2"]);
    let mut attach = cluster.update_with(attachments("3"));
    let put = attach.split_off(1);
    cluster.store(attach);
    assert!(
        cluster.apply(ScheduleCommand::Change(put)).unwrap_err().to_string().contains("an attachment of")
    );
    cluster.store(vec![Change::Destroy { name: DB.into() }]);
    assert!(cluster.table().attachments.is_empty() && cluster.table().histories.is_empty());
}

#[test]
fn history_begins_with_protocol_12_because_older_servers_would_drop_it() {
    let mut cluster = Cluster::with_protocol(11);
    cluster.start("db", "# 1");
    cluster.start("db", "# 2");
    assert!(!cluster.table().extended && cluster.table().histories.is_empty());
    cluster.catalog.apply(cluster.catalog.index() + 1, &Command::Protocol { number: 12 });
    cluster.start("db", "# 3");
    assert!(cluster.table().histories[DB].previous().unwrap().text.contains("# 2"));
    assert!(cluster.restored_elsewhere().table().extended);
}

#[test]
fn restore_and_resubmission_bring_attachments_back() {
    let (saved, mut live) = (Cluster::with_contents(&["1", "2"]), Cluster::with_contents(&[]));
    saved.restored_elsewhere().assert_content("2");
    for submission in UnitRestore::new(live.table(), saved.table()).submissions {
        live.store(changes_for(saved.table(), submission));
    }
    live.assert_content("2");
}

#[test]
fn saved_move_cannot_be_continued_after_a_restore() {
    let mut saved = Cluster::with_pinned_unit();
    let units = [(DB.into(), saved.table().units[DB].signed.version)].into();
    let transfer = Transfer { units, from: "b".into(), to: "a".into(), ..Transfer::default() };
    saved.change(Change::Transfer(TransferChange::Begin { id: "1".into(), transfer }));
    let restored = saved.restored_elsewhere();
    assert!(restored.table().transfers.is_empty());
    assert_eq!(restored.table().pins[DB].node, "b");
    let plan = UnitRestore::new(Cluster::of(&["a", "b"]).table(), saved.table());
    assert!(plan.skipped[DB].contains("moving from b to a"));
}
