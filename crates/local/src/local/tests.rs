//! Tests of the local state. They use real directories, and a mock Raft log that applies commands immediately.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use corediscover_agent_core::acl::{Acl, Setup, TokenKind};
use corediscover_agent_core::handle::{
    Consensus, ConsensusStatus, Freshness, Local, LocalError, Maintenance, NoLeader, ProbeBoard,
    ProposeError, ReadError, ReadMode, Replica, ServerRead,
};
use corediscover_agent_core::testing::poll;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{self, DefaultPolicy};
use corediscover_catalog::health::{CheckDefinition, CheckKind};
use corediscover_catalog::state::{
    Catalog, Command, Deregistration, Registration, Reply, ServerAnswer, Service, Status,
};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration, agent_node, plan_acl};
use corediscover_host::tasks::Tasks;
use parking_lot::Mutex;

use super::{ConfiguredCheck, LocalState, Settings};

/// A mock Raft log that applies each command immediately, unless it has no leader.
struct MockLog {
    replica: Arc<Replica>,
    catalog: Mutex<Catalog>,
    has_no_leader: AtomicBool,
    proposals: AtomicUsize,
}

impl MockLog {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::default(),
            catalog: Mutex::default(),
            has_no_leader: AtomicBool::new(false),
            proposals: AtomicUsize::new(0),
        })
    }

    fn write(&self, command: &Command) -> Result<Reply, ProposeError> {
        let mut catalog = self.catalog.lock();
        let index = catalog.index() + 1;
        let outcome = catalog.apply(index, command);
        self.replica.publish(Arc::new(catalog.clone()), &outcome.changes);
        Ok(outcome.result?)
    }

    fn lose_leader(&self, lost: bool) {
        self.has_no_leader.store(lost, Ordering::SeqCst);
    }

    /// The services of our node in the catalog.
    fn services(&self) -> Vec<String> {
        let catalog = self.replica.snapshot();
        catalog.node("m1").map_or_default(|row| row.services.keys().map(ToString::to_string).collect())
    }

    /// Status and output of a check of our node in the catalog.
    fn check(&self, id: &str) -> Option<(Status, String)> {
        let catalog = self.replica.snapshot();
        let check = catalog.node("m1")?.checks.get(id)?;
        Some((check.status, check.output.clone()))
    }
}

#[async_trait]
impl Consensus for MockLog {
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        if self.has_no_leader.load(Ordering::SeqCst) {
            return Err(NoLeader.into());
        }
        self.proposals.fetch_add(1, Ordering::SeqCst);
        self.write(&command)
    }

    async fn barrier(&self, _mode: ReadMode) -> Result<Freshness, NoLeader> {
        if self.has_no_leader.load(Ordering::SeqCst) { Err(NoLeader) } else { Ok(self.freshness()) }
    }

    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        if self.has_no_leader.load(Ordering::SeqCst) {
            return Err(NoLeader.into());
        }
        Ok((self.replica.load().server_query(&read.query), self.freshness()))
    }

    fn freshness(&self) -> Freshness {
        Freshness { known_leader: true, last_contact: Duration::ZERO }
    }

    async fn status(&self) -> ConsensusStatus {
        unreachable!("not used by the local state")
    }
}

struct Agent {
    local: Arc<LocalState>,
    machine: Arc<MockLog>,
    tasks: Tasks,
}

fn settings(data_dir: Option<&Path>) -> Settings {
    let node = agent_node("id-1", "m1", "10.0.0.1".parse().unwrap(), "dc1", &BTreeMap::new());
    Settings::new(node, data_dir.map(Path::to_owned))
}

impl Agent {
    fn start(settings: Settings) -> Self {
        Self::start_on(settings, MockLog::new())
    }

    fn start_on(settings: Settings, machine: Arc<MockLog>) -> Self {
        Self::start_with(settings, machine, Acl::default())
    }

    fn start_with(settings: Settings, machine: Arc<MockLog>, acl: Acl) -> Self {
        let local = LocalState::open(settings).unwrap();
        let tasks = Tasks::default();
        local.start(machine.replica.clone(), machine.clone(), acl, &tasks.spawner());
        Self { local, machine, tasks }
    }

    async fn stop(self) {
        self.tasks.run_until(async {}).await.unwrap();
    }
}

async fn until(what: &str, probe: impl FnMut() -> bool) {
    poll(Duration::from_secs(10), what, probe).await;
}

fn service(id: &str, checks: Vec<CheckRegistration>) -> ServiceRegistration {
    let service = Service { id: id.to_owned(), name: "web".to_owned(), port: 80, ..Service::default() };
    ServiceRegistration { service, checks, replace_existing_checks: false, token: Secret::default() }
}

fn check(id: &str, service_id: &str, kind: CheckKind) -> CheckRegistration {
    let is_ttl = matches!(kind, CheckKind::Ttl { .. });
    CheckRegistration {
        check_id: id.to_owned(),
        name: id.to_owned(),
        notes: String::new(),
        service_id: service_id.to_owned(),
        status: None,
        definition: CheckDefinition {
            kind,
            interval: if is_ttl { Duration::ZERO } else { Duration::from_secs(10) },
            timeout: None,
            success_before_passing: 0,
            failures_before_warning: 0,
            failures_before_critical: 0,
            deregister_critical_service_after: None,
            output_max_size: None,
        },
        token: Secret::default(),
    }
}

fn ttl(id: &str, service_id: &str, seconds: u64) -> CheckRegistration {
    check(id, service_id, CheckKind::Ttl { ttl: Duration::from_secs(seconds) })
}

fn tcp(id: &str, service_id: &str) -> CheckRegistration {
    check(id, service_id, CheckKind::Tcp { address: "127.0.0.1:1".to_owned(), tls: None })
}

fn files(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().is_file())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

#[tokio::test(start_paused = true)]
async fn registrations_and_removals_reach_the_catalog() {
    let agent = Agent::start(settings(None));
    agent.local.register_service(service("web-1", vec![ttl("web-1:ttl", "", 10)])).await.unwrap();
    until("registered", || agent.machine.services() == ["web-1"]).await;
    assert_eq!(agent.machine.check("web-1:ttl"), Some((Status::Critical, String::new())));
    agent.local.update_ttl("web-1:ttl", Status::Passing, "fine").await.unwrap();
    until("passing", || agent.machine.check("web-1:ttl") == Some((Status::Passing, "fine".to_owned()))).await;
    agent.local.deregister_service("web-1").await.unwrap();
    until("removed", || agent.machine.services().is_empty()).await;
    assert_eq!(agent.machine.check("web-1:ttl"), None);
    assert!(agent.local.checks().is_empty());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unknown_ids_get_the_consul_error_messages() {
    let local = LocalState::open(settings(None)).unwrap();
    let refused = [
        local.deregister_service("x").await,
        local.deregister_check("x").await,
        local.register_check(tcp("c", "x")).await,
        local.update_ttl("x", Status::Passing, "").await,
    ];
    let texts: Vec<String> = refused.into_iter().map(|refused| refused.unwrap_err().to_string()).collect();
    assert_eq!(
        texts,
        [
            "Unknown service ID \"x\". Ensure that the service ID is passed, not the service name.",
            "Unknown check ID \"x\". Ensure that the check ID is passed, not the check name.",
            "ServiceID \"x\" does not exist",
            "Unknown check ID \"x\". Ensure that the check ID is passed, not the check name.",
        ]
    );
    local.register_check(tcp("c", "")).await.unwrap();
    let not_ttl = local.update_ttl("c", Status::Passing, "").await;
    assert_eq!(not_ttl, Err(LocalError::NotTtl("c".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_registrations_are_synchronised_later() {
    let agent = Agent::start(settings(None));
    agent.machine.lose_leader(true);
    agent.local.register_service(service("web-1", vec![])).await.unwrap();
    tokio::time::sleep(Duration::from_mins(1)).await;
    std::assert_matches!(agent.machine.services()[..], []);
    assert!(agent.local.is_sync_pending());
    agent.machine.lose_leader(false);
    // The maximum backoff is 15 s.
    tokio::time::sleep(Duration::from_secs(16)).await;
    assert_eq!(agent.machine.services(), ["web-1"]);
    assert!(!agent.local.is_sync_pending());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sync_reverts_changes_to_this_node_by_other_writers() {
    let agent = Agent::start(settings(None));
    agent.local.register_service(service("web-1", vec![])).await.unwrap();
    until("registered", || agent.machine.services() == ["web-1"]).await;
    let node = settings(None).node;
    let stray = Service { id: "stray".to_owned(), name: "stray".to_owned(), ..Service::default() };
    let registration = Registration { node, service: Some(stray), ..Registration::default() };
    agent.machine.write(&Command::Register(Box::new(registration))).unwrap();
    until("stray is removed", || agent.machine.services() == ["web-1"]).await;
    let removal = Deregistration { node: "m1".to_owned(), ..Deregistration::default() };
    agent.machine.write(&Command::Deregister(removal)).unwrap();
    until("the node is restored", || agent.machine.services() == ["web-1"]).await;
    let proposals = agent.machine.proposals.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(agent.machine.proposals.load(Ordering::SeqCst), proposals);
    agent.local.stop_sync();
    let removal = Deregistration { node: "m1".to_owned(), ..Deregistration::default() };
    agent.machine.write(&Command::Deregister(removal)).unwrap();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert!(agent.machine.services().is_empty(), "an agent that leaves must not register itself again");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn last_writer_sets_the_tags_with_enable_tag_override() {
    let agent = Agent::start(settings(None));
    let tagged = |tag: &str| {
        let ServiceRegistration { service, .. } = service("web-1", vec![]);
        Service { tags: vec![tag.to_owned()], enable_tag_override: true, ..service }
    };
    let in_catalog = |tag: &str| {
        let catalog = agent.machine.replica.snapshot();
        let service = catalog.node("m1").and_then(|row| row.services.get("web-1").cloned());
        service.is_some_and(|service| service.tags == [tag])
    };
    for tag in ["replica", "primary"] {
        let registration = ServiceRegistration { service: tagged(tag), ..service("web-1", vec![]) };
        agent.local.register_service(registration).await.unwrap();
        until("the registration's tag", || in_catalog(tag)).await;
        let (node, service) = (settings(None).node, Some(tagged("theirs")));
        let override_them = Registration { node, service, ..Registration::default() };
        agent.machine.write(&Command::Register(Box::new(override_them))).unwrap();
        until("adopted", || agent.local.services()["web-1"].tags == ["theirs"]).await;
        assert!(in_catalog("theirs"));
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reload_replaces_overridden_tags_only_if_the_file_changed() {
    let tagged = |tag: &str| {
        let mut registration = service("web-1", vec![]);
        registration.service.tags = vec![tag.to_owned()];
        registration.service.enable_tag_override = true;
        registration
    };
    let agent = Agent::start(Settings { services: vec![tagged("old")], ..settings(None) });
    let in_catalog = |tag: &str| {
        let catalog = agent.machine.replica.snapshot();
        let service = catalog.node("m1").and_then(|row| row.services.get("web-1").cloned());
        service.is_some_and(|service| service.tags == [tag])
    };
    until("the file's tag", || in_catalog("old")).await;
    let (node, theirs) = (settings(None).node, Some(tagged("theirs").service));
    let override_them = Registration { node, service: theirs, ..Registration::default() };
    agent.machine.write(&Command::Register(Box::new(override_them))).unwrap();
    until("adopted", || agent.local.services()["web-1"].tags == ["theirs"]).await;
    agent.local.reload(vec![tagged("old")], vec![]).await.unwrap();
    until("adopted again", || agent.local.services()["web-1"].tags == ["theirs"]).await;
    assert!(in_catalog("theirs"), "the file has not changed");
    agent.local.reload(vec![tagged("new")], vec![]).await.unwrap();
    until("the file's new tag", || in_catalog("new")).await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn status_changes_sync_immediately_and_output_changes_are_deferred() {
    let agent = Agent::start(settings(None));
    agent.local.register_check(ttl("beat", "", 100_000)).await.unwrap();
    agent.local.update_ttl("beat", Status::Passing, "1").await.unwrap();
    until("synced", || agent.machine.check("beat") == Some((Status::Passing, "1".to_owned()))).await;
    agent.local.update_ttl("beat", Status::Passing, "2").await.unwrap();
    assert_eq!(agent.local.checks()["beat"].output, "2");
    tokio::time::sleep(Duration::from_secs(149)).await;
    assert_eq!(agent.machine.check("beat"), Some((Status::Passing, "1".to_owned())));
    tokio::time::sleep(Duration::from_secs(302)).await;
    assert_eq!(agent.machine.check("beat"), Some((Status::Passing, "2".to_owned())));
    agent.local.update_ttl("beat", Status::Warning, "3").await.unwrap();
    until("synced", || agent.machine.check("beat") == Some((Status::Warning, "3".to_owned()))).await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_outputs_of_a_check_that_never_passed_sync_immediately() {
    let agent = Agent::start(settings(None));
    agent.local.register_check(ttl("beat", "", 100_000)).await.unwrap();
    for (output, in_catalog) in [("refused", "refused"), ("503", "503"), ("404", "404"), ("404 again", "404")]
    {
        agent.local.update_ttl("beat", Status::Critical, output).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(agent.machine.check("beat"), Some((Status::Critical, in_catalog.to_owned())));
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_returns_before_the_sync_loses_its_old_checks() {
    let agent = Agent::start(settings(None));
    tokio::time::sleep(Duration::from_secs(1)).await;
    agent.local.register_service(service("web", vec![ttl("old", "", 100)])).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(agent.machine.check("old").is_some());
    // These calls do not yield, so the sync sees both changes together.
    agent.local.shared.deregister_service("web").unwrap();
    agent.local.shared.register_service(service("web", vec![])).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(agent.machine.check("old"), None);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn check_can_lower_but_not_raise_the_output_limit() {
    let local = LocalState::open(settings(None)).unwrap();
    for (own, kept) in [(5, 5), (10_000, 4096)] {
        let mut check = ttl("beat", "", 10);
        check.definition.output_max_size = Some(own);
        local.register_check(check).await.unwrap();
        local.update_ttl("beat", Status::Passing, &"x".repeat(5000)).await.unwrap();
        let want = format!("{} ... (captured {kept} of 5000 bytes)", "x".repeat(kept));
        assert_eq!(local.checks()["beat"].output, want);
    }
}

#[tokio::test(start_paused = true)]
async fn a_ttl_check_expires_without_reports() {
    let agent = Agent::start(settings(None));
    agent.local.register_check(ttl("beat", "", 10)).await.unwrap();
    agent.local.update_ttl("beat", Status::Passing, "ok").await.unwrap();
    tokio::time::sleep(Duration::from_secs(9)).await;
    agent.local.update_ttl("beat", Status::Passing, "ok").await.unwrap();
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert_eq!(agent.machine.check("beat").unwrap().0, Status::Passing);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let expired = "TTL expired (last output before timeout follows): ok".to_owned();
    assert_eq!(agent.machine.check("beat"), Some((Status::Critical, expired)));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn registering_again_restarts_the_deregister_critical_timer() {
    let agent = Agent::start(settings(None));
    let registration = || {
        let mut deadly = ttl("deadly", "", 10);
        deadly.definition.deregister_critical_service_after = Some(Duration::from_mins(1));
        service("web-1", vec![deadly])
    };
    agent.local.register_service(registration()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(65)).await;
    agent.local.register_service(registration()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(45)).await;
    assert_eq!(agent.machine.services(), ["web-1"]);
    tokio::time::sleep(Duration::from_mins(1)).await;
    std::assert_matches!(agent.machine.services()[..], []);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_stays_critical_is_removed() {
    let agent = Agent::start(settings(None));
    let mut deadly = ttl("deadly", "", 10);
    deadly.definition.deregister_critical_service_after = Some(Duration::from_mins(1));
    agent.local.register_service(service("web-1", vec![deadly])).await.unwrap();
    agent.local.register_service(service("web-2", vec![ttl("patient", "", 10)])).await.unwrap();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(agent.machine.services(), ["web-1", "web-2"]);
    tokio::time::sleep(Duration::from_secs(45)).await;
    assert_eq!(agent.machine.services(), ["web-2"]);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reregistration_keeps_check_states_and_unlisted_checks_by_default() {
    let local = LocalState::open(settings(None)).unwrap();
    local.register_service(service("web-1", vec![ttl("a", "", 10), tcp("b", "")])).await.unwrap();
    local.update_ttl("a", Status::Passing, "ok").await.unwrap();
    let generation = local.orders().borrow()["b"].generation;
    local.register_service(service("web-1", vec![ttl("a", "", 10)])).await.unwrap();
    assert_eq!(local.checks()["a"].status, Status::Passing);
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(local.orders().borrow()["b"].generation, generation, "an unchanged check keeps running");
    let mut replacing = service("web-1", vec![ttl("a", "", 10)]);
    replacing.replace_existing_checks = true;
    local.register_service(replacing).await.unwrap();
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["a"]);
    assert!(local.orders().borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn results_of_a_replaced_check_are_dropped() {
    let local = LocalState::open(settings(None)).unwrap();
    local.register_check(tcp("a", "")).await.unwrap();
    let old = local.orders().borrow()["a"].generation;
    let other = check("a", "", CheckKind::Tcp { address: "127.0.0.1:2".to_owned(), tls: None });
    local.register_check(other).await.unwrap();
    local.report("a", old, Status::Passing, "late");
    assert_eq!(local.checks()["a"].status, Status::Critical);
    let new = local.orders().borrow()["a"].generation;
    local.report("a", new, Status::Passing, "here");
    assert_eq!(local.checks()["a"].status, Status::Passing);
}

fn alias(id: &str, service_id: &str, of: &str) -> CheckRegistration {
    check(id, service_id, CheckKind::Alias { node: String::new(), service: of.to_owned() })
}

#[tokio::test(start_paused = true)]
async fn aliases_immediately_reflect_their_service_the_node_and_other_aliases() {
    let local = LocalState::open(settings(None)).unwrap();
    local.register_service(service("side", vec![alias("side", "", "db")])).await.unwrap();
    local.register_service(service("outer", vec![alias("outer", "", "side")])).await.unwrap();
    local.register_check(alias("node", "", "db")).await.unwrap();
    assert!(local.orders().borrow().is_empty(), "local aliases need no probes");
    let state = |id: &str| (local.checks()[id].status, local.checks()[id].output.clone());
    let missing = (Status::Critical, "Service db could not be found on node ".to_owned());
    assert_eq!((state("side"), state("node")), (missing.clone(), missing.clone()));

    local.register_service(service("db", vec![ttl("beat", "", 100)])).await.unwrap();
    local.update_ttl("beat", Status::Passing, "ok").await.unwrap();
    let passing = (Status::Passing, "All checks passing.".to_owned());
    for id in ["side", "outer", "node"] {
        assert_eq!(state(id), passing, "{id}");
    }
    local.update_ttl("beat", Status::Warning, "slow").await.unwrap();
    let slow = "Aliased check \"beat\" failing: slow";
    assert_eq!(state("side"), (Status::Warning, slow.to_owned()));
    let outer = format!("Aliased check \"side\" failing: {slow}");
    assert_eq!(state("outer"), (Status::Warning, outer));
    local.update_ttl("beat", Status::Passing, "ok").await.unwrap();
    let reason = String::new();
    local.maintain(Maintenance { service_id: None, enable: true, reason }).await.unwrap();
    let maintained = "Aliased check \"Node Maintenance Mode\" failing: ".to_owned();
    assert_eq!(state("side"), (Status::Critical, maintained));
    local.deregister_service("db").await.unwrap();
    assert_eq!(state("side"), missing);
}

#[tokio::test(start_paused = true)]
async fn alias_of_this_node_ignores_its_own_status() {
    let local = LocalState::open(settings(None)).unwrap();
    let kind = CheckKind::Alias { node: "M1".to_owned(), service: String::new() };
    local.register_check(check("whole", "", kind)).await.unwrap();
    assert_eq!(local.checks()["whole"].status, Status::Passing);
    local.register_check(ttl("disk", "", 3600)).await.unwrap();
    assert_eq!(local.checks()["whole"].status, Status::Critical);
    local.update_ttl("disk", Status::Passing, "").await.unwrap();
    assert_eq!(local.checks()["whole"].status, Status::Passing);
}

#[tokio::test(start_paused = true)]
async fn alias_turns_critical_when_the_aliased_ttl_expires() {
    let agent = Agent::start(settings(None));
    agent.local.register_service(service("db", vec![ttl("beat", "", 10)])).await.unwrap();
    agent.local.register_service(service("side", vec![alias("side", "", "db")])).await.unwrap();
    agent.local.update_ttl("beat", Status::Passing, "").await.unwrap();
    until("it passes", || agent.machine.check("side").is_some_and(|(status, _)| status == Status::Passing))
        .await;
    tokio::time::sleep(Duration::from_secs(11)).await;
    until("it fails", || agent.machine.check("side").is_some_and(|(status, _)| status == Status::Critical))
        .await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn api_script_checks_require_enable_script_checks() {
    let dir = tempfile::tempdir().unwrap();
    let script = |id: &str| check(id, "", CheckKind::Script { args: vec!["true".to_owned()] });
    let open = |remote_commands| {
        LocalState::open(Settings { remote_commands, ..settings(Some(dir.path())) }).unwrap()
    };
    let local = open(false);
    assert_eq!(local.register_check(script("a")).await, Err(LocalError::ScriptsDisabled));
    let refused = local.register_service(service("web", vec![script("a")])).await;
    assert_eq!(refused, Err(LocalError::ScriptsDisabled));
    assert!(local.services().is_empty() && local.checks().is_empty());

    let local = open(true);
    local.register_service(service("web", vec![script("a"), ttl("beat", "", 100)])).await.unwrap();
    local.register_check(script("b")).await.unwrap();
    assert_eq!(local.orders().borrow().keys().collect::<Vec<_>>(), ["a", "b"]);
    // The checks are still on disk at the next start, but `enable_script_checks` is now off.
    let local = open(false);
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["beat"]);
    assert!(local.orders().borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn outputs_can_be_discarded() {
    let local = LocalState::open(Settings { discards_output: true, ..settings(None) }).unwrap();
    local.register_check(ttl("beat", "", 100)).await.unwrap();
    local.update_ttl("beat", Status::Passing, "at 12:00:01").await.unwrap();
    assert_eq!(
        (local.checks()["beat"].status, local.checks()["beat"].output.as_str()),
        (Status::Passing, "")
    );
}

#[tokio::test(start_paused = true)]
async fn a_restart_restores_services_checks_states_and_maintenance() {
    let dir = tempfile::tempdir().unwrap();
    let machine = MockLog::new();
    let agent = Agent::start_on(settings(Some(dir.path())), machine.clone());
    let local = &agent.local;
    local.register_service(service("web/1", vec![ttl("long", "", 3600), ttl("short", "", 5)])).await.unwrap();
    local.register_check(tcp("disk", "")).await.unwrap();
    local.register_check(tcp("extra", "web/1")).await.unwrap();
    local.update_ttl("long", Status::Passing, "fine").await.unwrap();
    let maintenance = |service_id: Option<&str>| Maintenance {
        service_id: service_id.map(str::to_owned),
        enable: true,
        reason: "moving".to_owned(),
    };
    local.maintain(maintenance(None)).await.unwrap();
    local.maintain(maintenance(Some("web/1"))).await.unwrap();
    // Registering again does not end the maintenance.
    local.register_service(service("web/1", vec![])).await.unwrap();
    let (services, checks) = (local.services(), local.checks());
    assert_eq!(checks.len(), 6);
    agent.stop().await;

    let agent = Agent::start_on(settings(Some(dir.path())), machine.clone());
    assert_eq!(agent.local.services(), services);
    assert_eq!(agent.local.checks(), checks);
    assert_eq!(agent.local.checks()["long"].output, "fine");
    assert_eq!(agent.local.checks()["_service_maintenance:web/1"].notes, "moving");
    agent.local.deregister_check("extra").await.unwrap();
    let end = Maintenance { enable: false, ..maintenance(Some("web/1")) };
    agent.local.maintain(end).await.unwrap();
    agent.local.deregister_check("disk").await.unwrap();
    agent.stop().await;

    let local = LocalState::open(settings(Some(dir.path()))).unwrap();
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["_node_maintenance", "long", "short"]);
    local.deregister_service("web/1").await.unwrap();
    assert_eq!(files(&dir.path().join("services")), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn ttl_that_expired_while_the_agent_was_down_is_critical() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(settings(Some(dir.path())));
    let beat = CheckRegistration { status: Some(Status::Passing), ..ttl("beat", "", 1) };
    agent.local.register_check(beat).await.unwrap();
    agent.local.update_ttl("beat", Status::Passing, "ok").await.unwrap();
    // The tokio clock is paused, but expiry times on disk use the real one: move the saved time into the past.
    agent.stop().await;
    let path = dir.path().join("checks/state/all.json");
    let mut states: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert!(states["data"][0]["expires"].as_u64().unwrap() > 1_000_000_000_000);
    states["data"][0]["expires"] = 1.into();
    corediscover_host::files::write_atomic(&path, states.to_string().as_bytes(), 0o600).unwrap();
    let local = LocalState::open(settings(Some(dir.path()))).unwrap();
    assert_eq!(local.checks()["beat"].status, Status::Critical);
    assert_eq!(local.checks()["beat"].output, "");
}

#[tokio::test(start_paused = true)]
async fn corrupt_file_is_renamed_and_the_others_are_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let local = LocalState::open(settings(Some(dir.path()))).unwrap();
    for id in ["web-1", "web-2"] {
        local.register_service(service(id, vec![])).await.unwrap();
    }
    drop(local);
    let services = dir.path().join("services");
    corediscover_host::files::write_atomic(&services.join("web-1.json"), b"{\"service", 0o600).unwrap();
    corediscover_host::files::write_atomic(&services.join(".web-3.json.1.new"), b"half", 0o600).unwrap();
    let local = LocalState::open(settings(Some(dir.path()))).unwrap();
    assert_eq!(local.services().keys().collect::<Vec<_>>(), ["web-2"]);
    assert_eq!(files(&services), ["web-1.json.corrupt", "web-2.json"]);
}

#[tokio::test(start_paused = true)]
async fn service_that_cannot_be_saved_is_rejected_and_withdrawn() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(settings(Some(dir.path())));
    agent.local.register_service(service("web-1", vec![])).await.unwrap();
    until("registered", || agent.machine.services() == ["web-1"]).await;
    // Root can write to any directory, so move the directory away instead of changing its mode.
    let services = dir.path().join("services");
    let away = dir.path().join("away");
    std::fs::rename(&services, &away).unwrap();
    let refused = agent.local.register_service(service("web-2", vec![ttl("a", "", 10)])).await;
    let text = refused.unwrap_err().to_string();
    assert!(text.starts_with("failed persisting: cannot write ") && text.contains("web-2.json"), "{text}");
    let refused = agent.local.deregister_service("web-1").await;
    assert!(matches!(refused, Err(LocalError::Persist(_))), "{refused:?}");
    let refused = agent.local.register_check(ttl("a", "web-1", 10)).await;
    assert!(matches!(refused, Err(LocalError::Persist(_))), "{refused:?}");
    assert_eq!(agent.local.services().keys().collect::<Vec<_>>(), ["web-1"]);
    assert!(agent.local.checks().is_empty());
    until("withdrawn", || agent.machine.services() == ["web-1"]).await;
    agent
        .local
        .register_service(service("web-1", vec![]))
        .await
        .expect("an unchanged service needs no write");
    std::fs::rename(&away, &services).unwrap();
    agent.local.register_service(service("web-2", vec![])).await.unwrap();
    until("registered", || agent.machine.services() == ["web-1", "web-2"]).await;
    agent.stop().await;
    assert_eq!(files(&services), ["web-1.json", "web-2.json"]);
}

#[tokio::test(start_paused = true)]
async fn failed_write_rolls_back_a_service_update() {
    let dir = tempfile::tempdir().unwrap();
    let local = LocalState::open(settings(Some(dir.path()))).unwrap();
    local.register_service(service("web-1", vec![ttl("a", "", 10), tcp("b", "")])).await.unwrap();
    local.register_check(tcp("loose", "")).await.unwrap();
    local.update_ttl("a", Status::Passing, "fine").await.unwrap();
    let (services, checks) = (local.services(), local.checks());
    let orders = || {
        local.orders().borrow().iter().map(|(id, order)| (id.clone(), order.generation)).collect::<Vec<_>>()
    };
    let orders_before = orders();
    std::fs::rename(dir.path().join("services"), dir.path().join("away")).unwrap();
    let mut other = service("web-1", vec![tcp("a", ""), ttl("new", "", 5), tcp("loose", "")]);
    other.service.port = 99;
    other.replace_existing_checks = true;
    assert!(matches!(local.register_service(other).await, Err(LocalError::Persist(_))));
    assert_eq!((local.services(), local.checks(), orders()), (services, checks, orders_before));
    local.update_ttl("a", Status::Warning, "").await.expect("it is a TTL check again");
}

#[test]
fn rejects_a_file_as_the_data_directory_with_a_hint() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let Err(error) = LocalState::open(settings(Some(file.path()))) else { panic!("opened a file") };
    let text = corediscover_host::hint::report(&error);
    assert!(text.starts_with("error: ") && text.contains("-data-dir"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn configuration_accepted_by_a_reload_is_accepted_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let checks = vec![ConfiguredCheck { file: "up.json".to_owned(), check: ttl("up", "web", 100) }];
    let agent = Agent::start(settings(Some(dir.path())));
    agent.local.register_service(service("web", vec![ttl("own", "web", 100)])).await.unwrap();
    agent.local.reload(vec![], checks.clone()).await.unwrap();
    agent.stop().await;

    let local = LocalState::open(Settings { checks, ..settings(Some(dir.path())) }).unwrap();
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["own", "up"]);
    assert_eq!(local.checks()["up"].service_name, "web");
}

#[tokio::test(start_paused = true)]
async fn configured_services_are_not_persisted_and_follow_reloads() {
    let dir = tempfile::tempdir().unwrap();
    let configured = Settings {
        services: vec![service("web-1", vec![ttl("a", "web-1", 100)])],
        ..settings(Some(dir.path()))
    };
    let agent = Agent::start(configured.clone());
    until("registered", || agent.machine.services() == ["web-1"]).await;
    agent.local.register_check(ttl("b", "web-1", 100)).await.unwrap();
    agent.local.update_ttl("a", Status::Passing, "").await.unwrap();
    assert_eq!(files(&dir.path().join("services")), ["web-1.json"], "only the client's check");
    let services = vec![service("web-1", vec![ttl("a", "web-1", 100)]), service("web-2", vec![])];
    agent.local.reload(services, vec![]).await.unwrap();
    until("reloaded", || agent.machine.services() == ["web-1", "web-2"]).await;
    assert_eq!(agent.local.checks()["a"].status, Status::Passing);
    agent.local.reload(vec![service("web-2", vec![])], vec![]).await.unwrap();
    until("reloaded", || agent.machine.services() == ["web-2"]).await;
    let stray = agent
        .local
        .reload(vec![], vec![ConfiguredCheck { file: "x.json".to_owned(), check: tcp("x", "nowhere") }])
        .await;
    let text = format!("{:#}", stray.unwrap_err());
    assert!(text.contains("x.json") && text.contains("\"nowhere\" does not exist"), "{text}");
    assert_eq!(agent.local.services().keys().collect::<Vec<_>>(), ["web-2"]);
    agent.stop().await;

    let local = LocalState::open(configured).unwrap();
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["a", "b"]);
    let local = LocalState::open(settings(Some(dir.path()))).unwrap();
    assert!(local.services().is_empty() && local.checks().is_empty());
}

#[tokio::test(start_paused = true)]
async fn api_service_replaced_by_the_configuration_does_not_reappear() {
    let dir = tempfile::tempdir().unwrap();
    let start = |services: &[ServiceRegistration]| {
        LocalState::open(Settings { services: services.to_vec(), ..settings(Some(dir.path())) }).unwrap()
    };
    let local = start(&[]);
    local.register_service(service("web", vec![ttl("own", "", 100)])).await.unwrap();
    let configured = start(&[service("web", vec![])]);
    assert_eq!(configured.checks().keys().collect::<Vec<_>>(), ["own"], "a client's check stays");
    assert!(start(&[]).services().is_empty());

    local.register_service(service("db", vec![])).await.unwrap();
    local.reload(vec![service("db", vec![])], vec![]).await.unwrap();
    local.reload(vec![], vec![]).await.unwrap();
    assert!(start(&[]).services().is_empty());
}

#[tokio::test(start_paused = true)]
async fn api_check_replaced_by_the_configuration_does_not_reappear() {
    let dir = tempfile::tempdir().unwrap();
    let configured = |id: &str| ConfiguredCheck { file: "a.json".to_owned(), check: ttl(id, "", 100) };
    let start = |checks: Vec<ConfiguredCheck>| {
        LocalState::open(Settings { checks, ..settings(Some(dir.path())) }).unwrap()
    };
    let local = start(vec![]);
    let of_service = vec![ttl("first", "", 100), ttl("second", "", 100)];
    local.register_service(service("web", of_service)).await.unwrap();
    local.register_check(ttl("disk", "", 100)).await.unwrap();
    let maintenance = Maintenance { service_id: None, enable: true, reason: "moving".to_owned() };
    local.maintain(maintenance).await.unwrap();
    assert_eq!(start(vec![configured("first"), configured("disk")]).checks().len(), 4);
    let local = start(vec![]);
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["_node_maintenance", "second"]);

    local.register_check(ttl("disk", "", 100)).await.unwrap();
    local.reload(vec![], vec![configured("second"), configured("disk")]).await.unwrap();
    local.reload(vec![], vec![]).await.unwrap();
    assert_eq!(start(vec![]).checks().keys().collect::<Vec<_>>(), ["_node_maintenance"]);
}

#[tokio::test(start_paused = true)]
async fn missing_service_loses_its_checks_but_keeps_maintenance_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let start = |services: Vec<ServiceRegistration>| {
        LocalState::open(Settings { services, ..settings(Some(dir.path())) }).unwrap()
    };
    let local = start(vec![service("web", vec![]), service("db", vec![])]);
    local.register_check(ttl("of-web", "web", 100)).await.unwrap();
    local.register_check(ttl("of-db", "db", 100)).await.unwrap();
    let service_id = Some("web".to_owned());
    local.maintain(Maintenance { service_id, enable: true, reason: "moving".to_owned() }).await.unwrap();
    assert!(start(vec![]).checks().is_empty());
    assert_eq!(files(&dir.path().join("services")), ["web.json"], "only the maintenance");
    let local = start(vec![service("web", vec![]), service("db", vec![])]);
    assert_eq!(local.checks().keys().collect::<Vec<_>>(), ["_service_maintenance:web"]);
}

#[tokio::test(start_paused = true)]
async fn maintenance_resumes_when_its_service_returns() {
    let dir = tempfile::tempdir().unwrap();
    let start = |services: Vec<ServiceRegistration>| {
        LocalState::open(Settings { services, ..settings(Some(dir.path())) }).unwrap()
    };
    let is_on = |local: &LocalState| local.checks().contains_key("_service_maintenance:web");
    let local = start(vec![service("web", vec![])]);
    let service_id = Some("web".to_owned());
    local.maintain(Maintenance { service_id, enable: true, reason: "moving".to_owned() }).await.unwrap();
    local.reload(vec![], vec![]).await.unwrap();
    assert!(!is_on(&local));
    local.reload(vec![service("web", vec![])], vec![]).await.unwrap();
    assert!(is_on(&local));

    let local = start(vec![]);
    assert!(!is_on(&local));
    local.register_service(service("web", vec![])).await.unwrap();
    assert!(is_on(&local) && is_on(&start(vec![])));
    local.deregister_service("web").await.unwrap();
    local.register_service(service("web", vec![])).await.unwrap();
    assert!(!is_on(&local), "deregistering the service ends its maintenance");
}

/// The secret of a management token.
const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";

/// Returns a cluster with ACLs enabled, and the agent's ACL state.
fn with_acls() -> (Arc<MockLog>, Acl) {
    let machine = MockLog::new();
    machine.write(&Command::Protocol { number: 2 }).unwrap();
    for command in plan_acl(&Catalog::default(), Some(&Secret::from(MANAGEMENT)), 1, 1) {
        machine.write(&command).unwrap();
    }
    let acl = Acl::new(Setup {
        settings: acl::Settings {
            enabled: true,
            default_policy: DefaultPolicy::Deny,
            ..acl::Settings::default()
        },
        keeps_tokens: false,
        data_dir: None,
        node: "m1".to_owned(),
        datacenter: "dc1".to_owned(),
        replica: machine.replica.clone(),
        consensus: machine.clone(),
    });
    (machine, acl.unwrap())
}

#[tokio::test(start_paused = true)]
async fn service_syncs_only_if_its_token_or_the_default_token_allows_it() {
    let (machine, acl) = with_acls();
    let agent = Agent::start_with(settings(None), machine, acl.clone());
    agent.local.register_service(service("without", vec![ttl("without:ttl", "", 1000)])).await.unwrap();
    let with = ServiceRegistration { token: Secret::from(MANAGEMENT), ..service("with", vec![]) };
    agent.local.register_service(with).await.unwrap();
    let full_syncs = Duration::from_mins(5);
    tokio::time::sleep(full_syncs).await;
    assert_eq!(
        (agent.machine.services(), agent.machine.check("without:ttl")),
        (vec!["with".to_owned()], None)
    );
    acl.set_token(TokenKind::Default, Secret::from(MANAGEMENT)).await.unwrap();
    tokio::time::sleep(full_syncs).await;
    assert_eq!(agent.machine.services(), ["with", "without"]);
    assert!(agent.machine.check("without:ttl").is_some());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sync_retries_a_service_whose_token_could_not_be_resolved() {
    let (machine, acl) = with_acls();
    let agent = Agent::start_with(settings(None), machine, acl);
    tokio::time::sleep(Duration::from_secs(1)).await;
    agent.machine.lose_leader(true);
    let with = ServiceRegistration { token: Secret::from(MANAGEMENT), ..service("with", vec![]) };
    agent.local.register_service(with).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    std::assert_matches!(agent.machine.services()[..], []);
    agent.machine.lose_leader(false);
    // The maximum backoff is 15 s, and the next full sync is a minute after the first.
    tokio::time::sleep(Duration::from_secs(16)).await;
    assert_eq!(agent.machine.services(), ["with"]);
    agent.stop().await;
}
