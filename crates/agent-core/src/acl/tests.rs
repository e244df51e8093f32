//! Tests of token resolution against a fake server that can become unreachable.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{
    Access, DefaultPolicy, DownPolicy, Resource, SecurityMode, Settings, Tokens,
};
use corediscover_catalog::state::tables::acl::{
    AclPolicyCommand, AclTokenCommand, Grants, Link, Policy, Token,
};
use corediscover_catalog::state::{
    Catalog, Command, NodeRegistration, Registration, Reply, ServerAnswer, TableCommand,
};
use tokio::time::{advance, timeout};
use tokio_util::sync::CancellationToken;

use super::{Acl, Denied, PolicyFile, Setup, TokenKind};
use crate::cluster::{
    Consensus, ConsensusStatus, Freshness, NoLeader, ProposeError, ReadError, ReadMode, Replica, ServerRead,
};
use crate::testing::poll;

const SECRET: &str = "11111111-1111-4111-8111-111111111111";
const TTL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_mins(1);

/// A fake server with one policy, which grants read on node `a`, and one token linked to that policy.
struct Server {
    replica: Arc<Replica>,
    is_there: AtomicBool,
    /// If set, only stale reads complete, as on a server without a leader.
    waits_for_leader: AtomicBool,
    /// Reads wait while a test holds this lock.
    delay: tokio::sync::Mutex<()>,
    requests: AtomicUsize,
}

impl Server {
    fn empty() -> Self {
        Self {
            replica: Arc::default(),
            is_there: AtomicBool::new(true),
            waits_for_leader: AtomicBool::new(false),
            delay: tokio::sync::Mutex::default(),
            requests: AtomicUsize::new(0),
        }
    }

    fn new() -> Arc<Self> {
        let server = Self::empty();
        server.apply(&Command::Protocol { number: 2 });
        let policy = Policy {
            id: "22222222-2222-4222-8222-222222222222".to_owned(),
            name: "reader".to_owned(),
            rules: "node \"a\" { policy = \"read\" }".to_owned(),
            ..Policy::default()
        };
        server.apply(&Command::Table(TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy)))));
        let link = Link { name: "reader".to_owned(), ..Link::default() };
        let token = Token {
            accessor_id: "33333333-3333-4333-8333-333333333333".to_owned(),
            secret_id: Secret::from(SECRET),
            grants: Grants { policies: vec![link], ..Grants::default() },
            ..Token::default()
        };
        server.apply(&Command::Table(TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token)))));
        Arc::new(server)
    }

    fn apply(&self, command: &Command) {
        let mut catalog = self.replica.snapshot().as_ref().clone();
        let outcome = catalog.apply(catalog.index() + 1, command);
        outcome.result.unwrap();
        self.replica.publish(Arc::new(catalog), &outcome.changes);
    }

    fn revoke(&self) {
        let accessor_id = "33333333-3333-4333-8333-333333333333".to_owned();
        self.apply(&Command::Table(TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id })));
    }

    fn questions(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

#[async_trait]
impl Consensus for Server {
    async fn propose(&self, _: Command) -> Result<Reply, ProposeError> {
        Err(NoLeader.into())
    }

    async fn barrier(&self, _: ReadMode) -> Result<Freshness, NoLeader> {
        Err(NoLeader)
    }

    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        drop(self.delay.lock().await);
        if !self.is_there.load(Ordering::Relaxed) {
            return Err(NoLeader.into());
        }
        if read.mode != ReadMode::Stale && self.waits_for_leader.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        Ok((self.replica.load().server_query(&read.query), self.freshness()))
    }

    fn freshness(&self) -> Freshness {
        Freshness { known_leader: true, last_contact: Duration::ZERO }
    }

    async fn status(&self) -> ConsensusStatus {
        unimplemented!("not used by these tests")
    }
}

fn setup(server: &Arc<Server>, replica: Arc<Replica>) -> Setup {
    Setup {
        settings: Settings {
            enabled: true,
            default_policy: DefaultPolicy::Deny,
            token_ttl: TTL,
            ..Settings::default()
        },
        keeps_tokens: false,
        data_dir: None,
        node: "c1".to_owned(),
        datacenter: "dc1".to_owned(),
        replica,
        consensus: server.clone(),
    }
}

/// A client agent, whose replica has no tokens.
fn client(server: &Arc<Server>) -> Setup {
    setup(server, Arc::default())
}

async fn may_read(acl: &Acl, secret: &str, node: &str) -> Result<bool, Denied> {
    let caller = acl.caller(Secret::from(secret)).await?;
    Ok(caller.allows(Resource::Node(node), Access::Read))
}

#[tokio::test(start_paused = true)]
async fn client_caches_tokens_and_uses_the_cache_while_servers_are_down() {
    let server = Server::new();
    let acl = Acl::new(client(&server)).unwrap();
    for _ in 0..3 {
        assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
        assert_eq!(may_read(&acl, SECRET, "b").await, Ok(false));
    }
    assert_eq!(server.questions(), 1);
    advance(TTL).await;
    assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
    assert_eq!(server.questions(), 2);
    server.is_there.store(false, Ordering::Relaxed);
    advance(TTL * 100).await;
    for _ in 0..3 {
        assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
    }
    assert_eq!(server.questions(), 3, "not every request waits for a server");
    assert_eq!(may_read(&acl, "unknown", "a").await, Err(Denied::NoServer));
    server.is_there.store(true, Ordering::Relaxed);
    server.revoke();
    advance(TTL).await;
    assert_eq!(may_read(&acl, SECRET, "a").await, Err(Denied::NotFound));
}

#[tokio::test(start_paused = true)]
async fn request_without_a_token_sees_nodes_while_the_security_mode_is_lowered() {
    for lower in [SecurityMode::Audit, SecurityMode::Off] {
        let server = Server::new();
        let setup = Setup { settings: Settings::default(), ..client(&server) };
        let acl = Acl::of_member(setup, &PolicyFile::open(None).unwrap()).unwrap();
        let set_mode = |mode| acl.0.as_ref().unwrap().state.send_modify(|state| state.cluster_mode = mode);
        set_mode(SecurityMode::On);
        let delay = server.delay.lock().await;
        let mut request = Box::pin(may_read(&acl, "", "a"));
        assert!(timeout(Duration::from_millis(1), &mut request).await.is_err());
        set_mode(lower);
        drop(delay);
        assert_eq!(request.await, Ok(true), "{lower}");
    }
}

#[tokio::test(start_paused = true)]
async fn down_policy_applies_while_servers_are_down() {
    for (down_policy, known, unknown) in [
        (DownPolicy::ExtendCache, Ok(false), Err(Denied::NoServer)),
        (DownPolicy::Allow, Ok(false), Ok(true)),
        (DownPolicy::Deny, Err(Denied::NoServer), Err(Denied::NoServer)),
    ] {
        let server = Server::new();
        let mut setup = client(&server);
        setup.settings.down_policy = down_policy;
        let acl = Acl::new(setup).unwrap();
        may_read(&acl, SECRET, "b").await.unwrap();
        server.is_there.store(false, Ordering::Relaxed);
        assert_eq!(may_read(&acl, SECRET, "b").await, Ok(false), "the cache entry is still fresh");
        advance(TTL).await;
        assert_eq!(may_read(&acl, SECRET, "b").await, known, "{down_policy:?}");
        assert_eq!(may_read(&acl, "other", "b").await, unknown, "{down_policy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn server_rejects_a_revoked_token_immediately() {
    let server = Server::new();
    let acl = Acl::new(setup(&server, server.replica.clone())).unwrap();
    assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
    server.revoke();
    assert_eq!(may_read(&acl, SECRET, "a").await, Err(Denied::NotFound));
    let refusal = acl.caller(Secret::default()).await.unwrap().check(Resource::Key("a"), Access::Write);
    assert_eq!(
        refusal.unwrap_err().to_string(),
        "Permission denied: anonymous token lacks permission 'key:write' on \"a\". The anonymous token is used \
         implicitly when a request does not specify a token."
    );
}

#[tokio::test(start_paused = true)]
async fn server_without_a_leader_rejects_a_revoked_token() {
    let server = Server::new();
    let acl = Acl::new(setup(&server, server.replica.clone())).unwrap();
    assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
    server.waits_for_leader.store(true, Ordering::Relaxed);
    advance(TTL).await;
    assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true), "the local replica suffices");
    server.revoke();
    assert_eq!(may_read(&acl, SECRET, "a").await, Err(Denied::NotFound));
}

#[tokio::test(start_paused = true)]
async fn requests_without_a_token_use_the_default_token() {
    let server = Server::new();
    let mut setup = client(&server);
    let recovery = Some(Secret::from("in need"));
    setup.settings.tokens = Tokens { agent_recovery: recovery, ..Tokens::default() };
    let acl = Acl::new(setup).unwrap();
    assert_eq!(may_read(&acl, "", "a").await, Ok(false));
    acl.set_token(TokenKind::Default, Secret::from(SECRET)).await.unwrap();
    assert_eq!(may_read(&acl, "", "a").await, Ok(true));
    server.is_there.store(false, Ordering::Relaxed);
    let rescuer = acl.caller(Secret::from("in need")).await.unwrap();
    assert!(
        rescuer.allows(Resource::Agent("c1"), Access::Write)
            && !rescuer.allows(Resource::Operator, Access::Read)
    );
}

/// A replica with the node `a`.
fn with_node() -> Arc<Replica> {
    let mut catalog = Catalog::default();
    let node = NodeRegistration { node: "a".to_owned(), ..NodeRegistration::default() };
    catalog.apply(1, &Command::Register(Box::new(Registration { node, ..Registration::default() })));
    Arc::new(Replica::new(catalog))
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "the test spawns its own task")]
async fn dns_keeps_its_permissions_after_a_restart_without_servers() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir: Option<PathBuf> = Some(dir.path().to_owned());
    let server = Server::new();
    let start = |dns: &str| {
        let tokens = Tokens { dns: Some(Secret::from(dns)), ..Tokens::default() };
        let setup = setup(&server, with_node());
        let settings = Settings { tokens, ..setup.settings };
        Acl::new(Setup { settings, data_dir: data_dir.clone(), ..setup }).unwrap()
    };
    let nodes = |acl: &Acl| acl.dns().unwrap().look().visible.part.node_count();
    let acl = start(SECRET);
    assert_eq!(nodes(&acl), 0, "the token is not resolved yet");
    let stop = CancellationToken::new();
    let upkeep = tokio::spawn(acl.clone().keep_up(stop.clone()));
    let is_kept = || nodes(&acl) == 1 && dir.path().join("acl.json").exists();
    poll(TIMEOUT, "the token is resolved and persisted", is_kept).await;
    stop.cancel();
    upkeep.await.unwrap().unwrap();
    server.is_there.store(false, Ordering::Relaxed);
    assert_eq!((nodes(&start(SECRET)), nodes(&start("another token"))), (1, 0));
    let written = std::fs::read_to_string(dir.path().join("acl.json")).unwrap();
    assert!(!written.contains(SECRET), "{written}");
}

/// A server that maintains token revisions, and a client that has cached [`SECRET`].
async fn following() -> (Arc<Server>, Arc<Replica>, Acl) {
    let server = Server::new();
    server.apply(&Command::Protocol { number: 5 });
    let replica = Arc::new(Replica::new(server.replica.load().of_every_agent()));
    let acl = Acl::new(setup(&server, replica.clone())).unwrap();
    assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
    (server, replica, acl)
}

impl Server {
    fn stream_to(&self, replica: &Replica) {
        replica.replace(Arc::new(self.replica.load().of_every_agent()));
    }

    fn add_token(&self, secret: &str, expires_at: Option<u64>) {
        let token = Token {
            accessor_id: format!("of {secret}"),
            secret_id: secret.into(),
            expires_at,
            ..Token::default()
        };
        self.apply(&Command::Table(TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token)))));
    }
}

#[tokio::test(start_paused = true)]
async fn new_tokens_do_not_make_a_client_resolve_others_again() {
    let (server, replica, acl) = following().await;
    for number in 0..20 {
        server.add_token(&number.to_string(), None);
        server.stream_to(&replica);
        assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
    }
    assert_eq!(server.questions(), 1);
}

#[tokio::test(start_paused = true)]
async fn changed_token_is_taken_neither_from_the_cache_nor_from_a_lagging_server() {
    let (server, replica, acl) = following().await;
    let before = server.replica.snapshot();
    server.revoke();
    server.stream_to(&replica);
    server.replica.replace(before);
    server.waits_for_leader.store(true, Ordering::Relaxed);
    assert!(tokio::time::timeout(TIMEOUT, may_read(&acl, SECRET, "a")).await.is_err());
    server.is_there.store(false, Ordering::Relaxed);
    assert_eq!(may_read(&acl, SECRET, "a").await, Err(Denied::NoServer));
}

#[tokio::test(start_paused = true)]
async fn idle_token_survives_a_policy_change_followed_by_an_outage() {
    let (server, replica, acl) = following().await;
    let stop = CancellationToken::new();
    let change = async {
        tokio::time::sleep(TTL).await;
        let policy = Policy { id: "other".to_owned(), name: "other".to_owned(), ..Policy::default() };
        server.apply(&Command::Table(TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy)))));
        server.stream_to(&replica);
        tokio::time::sleep(TTL).await;
        stop.cancel();
    };
    tokio::join!(acl.clone().keep_up(stop.clone()), change).0.unwrap();
    server.is_there.store(false, Ordering::Relaxed);
    assert_eq!(may_read(&acl, SECRET, "a").await, Ok(true));
}

#[tokio::test]
async fn waiting_request_notices_that_its_token_expires() {
    let (server, _, acl) = following().await;
    // A slow machine may need a longer lifetime to resolve the token before it expires.
    for lifetime in (28..36).map(|power| 1_u64 << power) {
        server.add_token(&lifetime.to_string(), Some(super::resolve::now() + lifetime));
        if let Ok(caller) = acl.caller(lifetime.to_string().into()).await {
            tokio::time::timeout(TIMEOUT, acl.changed(&caller)).await.unwrap();
            assert_eq!(may_read(&acl, &lifetime.to_string(), "a").await, Err(Denied::NotFound));
            return;
        }
    }
    panic!("no token was resolved");
}
