//! Tests for sessions and their locks, driven by log commands.

use bytes::Bytes;
use corediscover_base::names::ClusterId;

use super::{Behavior, Session, SessionCommand, Sessions};
use crate::state::{
    Catalog, CatalogError, Check, Command, Condition, Depth, Deregistration, KvDelete, KvEntry, KvQuery,
    KvRows, KvWrite, NodeRegistration, Outcome, Registration, Reply, Service, Status, TableCommand,
    TableName,
};

const ONE: &str = "aaaaaaaa-1111-4111-8111-111111111111";
const TWO: &str = "bbbbbbbb-1111-4111-8111-111111111111";

/// A catalog with the node `n`, its check `alive`, and the service `web` with the check `web-up`.
struct SessionFixture(Catalog);

impl SessionFixture {
    fn new() -> Self {
        let mut world = Self(Catalog::default());
        world.apply(&Command::Protocol { number: 2 });
        world.check("alive", "", Status::Passing);
        world.check("web-up", "web", Status::Passing);
        world
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.0.apply(self.0.index() + 1, command)
    }

    fn check(&mut self, id: &str, service: &str, status: Status) {
        let check = Check { check_id: id.into(), service_id: service.into(), status, ..Check::default() };
        let web = Service { id: service.into(), name: service.into(), ..Service::default() };
        let registration = Registration {
            node: NodeRegistration { node: "n".into(), ..NodeRegistration::default() },
            skip_node_update: false,
            service: (!service.is_empty()).then_some(web),
            checks: vec![check],
        };
        self.apply(&Command::Register(Box::new(registration))).result.unwrap();
    }

    fn session(&mut self, command: SessionCommand) -> Outcome {
        self.apply(&Command::Table(TableCommand::Sessions(command)))
    }

    fn create(&mut self, session: Session) -> Result<Reply, CatalogError> {
        let session = Session { node: "N".into(), ..session };
        self.session(SessionCommand::Create(Box::new(session))).result
    }

    fn write(&mut self, key: &str, value: &str, condition: Condition) -> Result<Reply, CatalogError> {
        let value = Bytes::copy_from_slice(value.as_bytes());
        self.apply(&Command::KvWrite(KvWrite { key: key.into(), value, flags: 0, condition })).result
    }

    fn acquire(&mut self, key: &str, session: &str) -> Result<Reply, CatalogError> {
        self.write(key, "v", Condition::Acquire(session.into()))
    }

    fn key(&self, key: &str) -> Option<KvEntry> {
        let KvRows::Entries(rows) = self.0.kv_query(&KvQuery::Get { key: key.into() }).rows else { panic!() };
        rows.first().map(|entry| KvEntry::clone(entry))
    }

    /// The holder of a key and how often it was locked.
    fn lock(&self, key: &str) -> (Option<String>, u64) {
        self.key(key).map(|entry| (entry.session, entry.lock_index)).unwrap()
    }
}

fn with_id(id: &str) -> Session {
    Session { id: id.into(), ..Session::default() }
}

const DONE: Result<Reply, CatalogError> = Ok(Reply::Bool(true));
const NOT_DONE: Result<Reply, CatalogError> = Ok(Reply::Bool(false));

#[test]
fn lock_is_exclusive_and_lock_index_counts_acquisitions() {
    let mut world = SessionFixture::new();
    world.create(with_id(ONE)).unwrap();
    world.create(with_id(TWO)).unwrap();
    assert_eq!(world.acquire("k", ONE), DONE);
    assert_eq!(world.acquire("k", TWO), NOT_DONE);
    assert_eq!(world.acquire("k", &ONE.to_uppercase()), DONE, "the holder may write again");
    assert_eq!(world.lock("k"), (Some(ONE.into()), 1));
    assert_eq!(world.write("k", "v", Condition::Release(TWO.into())), NOT_DONE);
    assert_eq!(world.write("k", "v", Condition::Release(ONE.into())), DONE);
    assert_eq!(world.acquire("k", TWO), DONE);
    assert_eq!(world.lock("k"), (Some(TWO.into()), 2));
    assert_eq!(world.write("k", "v", Condition::None), DONE, "locks are advisory");
    assert_eq!(world.lock("k"), (Some(TWO.into()), 0));
    let unknown = "cccccccc-1111-4111-8111-111111111111";
    assert_eq!(world.acquire("k", unknown), Err(CatalogError::NoSuchSession(unknown.into())));
    let error = world.acquire("k", "x").unwrap_err().to_string();
    assert_eq!(error, "failed session lookup: index error: UUID must be 36 characters");
}

type Change = Box<dyn Fn(&mut SessionFixture)>;

#[test]
fn session_is_invalidated_with_its_node_or_any_of_its_checks() {
    let gone = |service: Option<&str>, check: Option<&str>| {
        let (service_id, check_id) = (service.map(str::to_owned), check.map(str::to_owned));
        Command::Deregister(Deregistration { node: "n".into(), service_id, check_id })
    };
    let critical = |world: &mut SessionFixture| world.check("alive", "", Status::Critical);
    let warning = |world: &mut SessionFixture| world.check("alive", "", Status::Warning);
    let apply = |command: Command| move |world: &mut SessionFixture| drop(world.apply(&command));
    let cases: Vec<(&str, Change, bool)> = vec![
        ("a warning", Box::new(warning), false),
        ("a critical check", Box::new(critical), true),
        ("a removed check", Box::new(apply(gone(None, Some("alive")))), true),
        ("an unrelated removed check", Box::new(apply(gone(None, Some("other")))), false),
        ("a removed service with its check", Box::new(apply(gone(Some("web"), None))), true),
        ("a removed node", Box::new(apply(gone(None, None))), true),
    ];
    for (what, change, ends) in cases {
        let mut world = SessionFixture::new();
        let node_checks = vec!["alive".to_owned()];
        let service_checks = vec!["web-up".to_owned()];
        world.create(Session { node_checks, service_checks, ..with_id(ONE) }).unwrap();
        world.acquire("k", ONE).unwrap();
        change(&mut world);
        assert_eq!(world.0.table::<Sessions>().get(ONE).is_none(), ends, "{what}");
        assert_eq!(world.lock("k").0.is_none(), ends, "{what}");
    }
}

#[test]
fn session_creation_rejects_missing_nodes_and_missing_or_critical_checks() {
    let mut world = SessionFixture::new();
    world.check("bad", "", Status::Critical);
    let with = |check: &str| Session { checks: vec![check.into()], ..with_id(ONE) };
    assert_eq!(world.create(with("none")), Err(CatalogError::NoCheck("none".into())));
    assert_eq!(world.create(with("bad")), Err(CatalogError::CriticalCheck("bad".into())));
    let elsewhere = Session { node: "m".into(), ..with_id(ONE) };
    let refused = world.session(SessionCommand::Create(Box::new(elsewhere)));
    assert_eq!(refused.result, Err(CatalogError::NoNode));
    assert!(refused.changes.is_empty());
}

#[test]
fn invalidation_releases_or_deletes_keys_and_starts_the_lock_delay() {
    for (behavior, lock_delay) in [(Behavior::Release, 5), (Behavior::Delete, 5), (Behavior::Release, 0)] {
        let mut world = SessionFixture::new();
        world.create(Session { lock_delay, behavior, ..with_id(ONE) }).unwrap();
        world.create(with_id(TWO)).unwrap();
        for key in ["a", "released", "deleted"] {
            world.acquire(key, ONE).unwrap();
        }
        world.write("released", "v", Condition::Release(ONE.into())).unwrap();
        let delete = KvDelete { key: "deleted".into(), recurse: false, modify_index: None };
        world.apply(&Command::KvDelete(delete));
        let ended = world.session(SessionCommand::Destroy { id: ONE.into() });
        assert_eq!(ended.changes.keys.iter().map(|key| &**key).collect::<Vec<_>>(), ["a"]);
        assert!(ended.changes.tables.contains(&TableName::Sessions));
        assert_eq!(world.key("a").is_some(), behavior == Behavior::Release);
        assert_eq!(world.acquire("released", TWO), DONE);
        assert_eq!(world.acquire("deleted", TWO), DONE);
        assert_eq!(world.acquire("a", TWO), if lock_delay == 0 { DONE } else { NOT_DONE });
        // Only the leader that owns the timers can end the delay, and only with the matching start index.
        let since = ended.index;
        world.session(SessionCommand::Count { timekeeper: 7 });
        for (timekeeper, since, ends) in [(6, since, false), (7, since - 1, false), (7, since, true)] {
            let delays = vec![("a".to_owned(), since)];
            let over = SessionCommand::TimeOver { timekeeper, sessions: Vec::new(), delays };
            assert!(world.session(over).changes.is_empty(), "the end of a delay wakes no query");
            let free = ends || lock_delay == 0;
            assert_eq!(world.acquire("a", TWO), if free { DONE } else { NOT_DONE });
        }
    }
}

#[test]
fn no_op_commands_raise_no_index() {
    let mut world = SessionFixture::new();
    world.create(with_id(ONE)).unwrap();
    world.acquire("k", ONE).unwrap();
    let (keys, sessions) = (world.0.table_indexes(), world.0.table_index::<Sessions>());
    world.acquire("k", ONE).unwrap();
    world.acquire("k", TWO).unwrap_err();
    assert!(world.session(SessionCommand::Destroy { id: TWO.into() }).changes.is_empty());
    assert!(world.session(SessionCommand::Count { timekeeper: 1 }).changes.is_empty());
    assert_eq!((world.0.table_indexes(), world.0.table_index::<Sessions>()), (keys, sessions));
}

#[test]
fn sessions_survive_snapshots_but_not_cluster_recovery() {
    let mut world = SessionFixture::new();
    world.create(Session { lock_delay: 1, ..with_id(ONE) }).unwrap();
    world.create(with_id(TWO)).unwrap();
    world.acquire("k", ONE).unwrap();
    let read = |depth| Catalog::from_bytes(&world.0.to_bytes(depth).unwrap()).unwrap();
    assert_eq!(read(Depth::Full), world.0);
    let client = read(Depth::Discovery);
    assert!(client.table::<Sessions>().iter().eq(world.0.table::<Sessions>().iter()));
    let mut client = SessionFixture(client);
    let ended = client.session(SessionCommand::Destroy { id: ONE.into() });
    assert!(ended.changes.keys.is_empty(), "a client has no keys");
    let successor = SessionFixture(world.0.succeeded_by(ClusterId::from_random(1), 1));
    assert_eq!(successor.0.table::<Sessions>().iter().count(), 0);
    assert_eq!(successor.lock("k").0, None);
    assert_eq!(successor.0.table::<Sessions>().delays().count(), 1);
}
