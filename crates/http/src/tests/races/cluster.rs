//! An agent of a secured cluster, and the targets that root creates in it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use corediscover_agent_core::handle::Local as _;
use corediscover_catalog::acl::{self, DefaultPolicy, SecurityMode};
use corediscover_catalog::api::prepared_query;
use corediscover_catalog::api::session::decode_session;
use corediscover_catalog::state::tables::prepared_queries::{PreparedQueries, PreparedQueryCommand};
use corediscover_catalog::state::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
use corediscover_catalog::state::tables::sessions::SessionCommand;
use corediscover_catalog::state::{Catalog, Changes, Command, NodeRegistration, TableCommand};
use corediscover_catalog::sync::plan_acl;
use corediscover_local::local::{self, LocalState};
use serde_json::{Value, json};

use super::pause::PausedLocal;
use crate::Settings;
use crate::tests::permissions::{MANAGEMENT, READER};
use crate::tests::{Reply, TestApi};

pub(super) const ID: &str = "eeeeeeee-1111-4111-8111-111111111111";
pub(super) const REGISTER: &str = "/v1/catalog/register";
/// The rules of [`READER`]. They allow nothing on `db`, but cover another spelling of that name.
const RULES: &str = r#"
    service "mine" { policy = "write" }
    service "DB" { policy = "write" }
    node "mine" { policy = "write" }
    node "DB" { policy = "write" }
    session "DB" { policy = "write" }
    query "mine" { policy = "write" }"#;

pub(super) struct Cluster {
    pub(super) api: TestApi,
    local: Arc<LocalState>,
}

impl Cluster {
    /// Starts an agent whose catalog has this protocol version, and the node `host`.
    pub(super) async fn start(protocol: u32) -> Self {
        let node = NodeRegistration { node: "n1".to_owned(), ..NodeRegistration::default() };
        let local = LocalState::open(local::Settings::new(node, None)).unwrap();
        let acls =
            acl::Settings { enabled: true, default_policy: DefaultPolicy::Deny, ..acl::Settings::default() };
        let api = TestApi::start_customized(Settings::default(), &[], false, acls, |agent, consensus| {
            agent.local = Arc::new(PausedLocal { state: local.clone(), pause: consensus.pause.clone() });
        })
        .await;
        api.consensus.apply(&Command::Protocol { number: protocol }).unwrap();
        for command in plan_acl(&Catalog::default(), Some(&MANAGEMENT.into()), 1, 1) {
            api.consensus.apply(&command).unwrap();
        }
        api.grant(RULES);
        api.acl.force_mode(SecurityMode::On);
        api.manage("PUT", REGISTER, r#"{"Node":"host","Address":"10.0.0.1"}"#).await;
        assert_eq!(api.send_as(READER.0, "GET", "/v1/acl/token/self", "").await.status, 200);
        Self { api, local }
    }

    /// Gives the service `s`, the check `c`, the query [`ID`] and the reboot lock to `owner`.
    pub(super) async fn assign_ids(&self, owner: &str) {
        let service = json!({"ID": "s", "Name": owner, "Check": {"CheckID": "c", "TTL": "1h"}});
        self.put("/v1/agent/service/register", service).await;
        let (service, check) = (json!({"ID": "s", "Service": owner}), json!({"Name": "c", "ServiceID": "s"}));
        self.put(
            REGISTER,
            json!({"Node": "host", "SkipNodeUpdate": true, "Service": service, "Check": check}),
        )
        .await;

        let query = json!({"ID": ID, "Name": owner, "Service": {"Service": owner}});
        let query = Box::new(prepared_query::decode(&query).unwrap());
        let exists = self.api.consensus.catalog().table::<PreparedQueries>().get(ID).is_some();
        let write = if exists { PreparedQueryCommand::Update } else { PreparedQueryCommand::Create };
        self.apply(TableCommand::PreparedQueries(write(query)));

        self.apply(TableCommand::RebootLock(RebootLockCommand::Free { id: "r".to_owned() }));
        let grant = Grant { id: "r".to_owned(), node: owner.to_owned(), at: 1, services: [].into() };
        let seen = self.api.consensus.catalog().table_index::<RebootLock>();
        self.apply(TableCommand::RebootLock(RebootLockCommand::Take { grant, seen }));
    }

    /// Creates a row of each kind for `db`. With `lags`, the replica gets the rows only with the next read barrier.
    pub(super) async fn create_targets(&self, lags: bool) {
        let before = self.api.replica.snapshot();
        self.put(REGISTER, json!({"Node": "db", "ID": ID, "Address": "10.0.0.2"})).await;
        self.put("/v1/kv/db", json!(1)).await;
        self.put("/v1/config", json!({"Kind": "service-defaults", "Name": "db"})).await;
        let session = decode_session(&json!({"Checks": [], "NodeChecks": []}), ID.to_owned(), "db").unwrap();
        self.apply(TableCommand::Sessions(SessionCommand::Create(Box::new(session))));
        self.assign_ids("db").await;
        if lags {
            self.api.consensus.lags.store(true, Ordering::Relaxed);
            self.api.replica.publish(before, &Changes::default());
        }
    }

    async fn put(&self, path: &str, body: Value) {
        self.api.manage("PUT", path, &body.to_string()).await;
    }

    fn apply(&self, command: TableCommand) {
        self.api.consensus.apply(&Command::Table(command)).unwrap();
    }

    pub(super) async fn send(&self, token: &str, method: &str, path: &str, body: &str) -> Reply {
        let mut client = self.api.connect().await;
        let headers =
            format!("X-Consul-Token: {token}\r\nfleet-lock-protocol: true\r\nContent-Length: {}", body.len());
        client.write(&format!("{method} {path} HTTP/1.1\r\nHost: test\r\n{headers}\r\n\r\n{body}")).await;
        client.read(false).await
    }

    pub(super) fn log_index(&self) -> u64 {
        self.api.consensus.catalog().index()
    }

    /// The data of the leader and of the agent.
    pub(super) fn state(&self) -> impl PartialEq + use<> {
        let mut catalog = self.api.consensus.catalog();
        // A rejected command also advances the index.
        catalog.skip_to(u64::MAX);
        (catalog, self.local.services(), self.local.checks())
    }
}
