//! ACL tests: no route leaks or changes anything without a token, and lists and blocking queries cover only
//! what the caller may read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus as _, Local as _, Members as _};
use corediscover_base::protocol;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{self, DefaultPolicy};
use corediscover_catalog::applications::{Define, Definition};
use corediscover_catalog::state::tables::acl::{
    AclPolicyCommand, AclTokenCommand, Grants, Link, Policy, Token,
};
use corediscover_catalog::state::tables::cluster_ca::{ClusterCa, SetClusterCa};
use corediscover_catalog::state::{Catalog, Check, Command, Service, TableCommand};
use corediscover_catalog::sync::plan_acl;
use corediscover_gossip::{Member, MemberStatus};
use corediscover_host::tls::cluster_ca::{new_key, new_root};
use serde_json::Value;

use super::blocking::until;
use super::{Reply, Settings, TestApi};
use crate::{Permission, Route, routes};

/// The secret of a management token.
pub(super) const MANAGEMENT: &str = "aaaaaaaa-1111-4111-8111-111111111111";
/// The secret of a token with few permissions, and its accessor id.
pub(super) const READER: (&str, &str) =
    ("bbbbbbbb-1111-4111-8111-111111111111", "cccccccc-1111-4111-8111-111111111111");
pub(super) const FILTERED: &str = "X-Consul-Results-Filtered-By-ACLs";
const REGISTER: &str = "/v1/catalog/register";
/// A marker that appears in the rows that [`TestApi::seed`] registers.
const ADDRESS: &str = "10.9.9.9";
/// As in Consul, anyone who knows a prepared query's name may execute it. The results are filtered by the
/// caller's permissions.
const EXECUTE: &str = "/v1/query/*/execute";
/// As in Consul, anyone may read the CA's certificate.
const CA_ROOTS: [&str; 2] = ["/v1/connect/ca/roots", "/v1/agent/connect/ca/roots"];
/// Routes whose response is constant in this test. Every other route must show the seeded data to a
/// management token; otherwise the test would prove nothing about that route.
const ALWAYS_THE_SAME: [&str; 6] = [
    "/v1/acl/explain/self",
    "/v1/acl/token/self",
    "/v1/catalog/gateway-services/*",
    "/v1/connect/intentions",
    "/v1/coordinate/datacenters",
    "/v1/health/ingress/*",
];

/// The ids to substitute into paths.
pub(super) struct Ids {
    session: String,
    query: String,
}

/// The observable parts of a response: its status, its index if it is a list, and its body.
type Observed = (u16, Option<String>, String);

/// All state that a request can change.
#[derive(PartialEq)]
pub(super) struct State {
    catalog: Catalog,
    services: BTreeMap<String, Arc<Service>>,
    checks: BTreeMap<String, Arc<Check>>,
    events: usize,
    orders: usize,
}

impl TestApi {
    /// Starts an API with ACLs, a default policy of deny, and the built-in tokens.
    pub(super) async fn guarded() -> Self {
        Self::with_acls(DefaultPolicy::Deny).await
    }

    pub(super) async fn with_acls(default_policy: DefaultPolicy) -> Self {
        let acls = acl::Settings { enabled: true, default_policy, ..acl::Settings::default() };
        let subject = Self::start_from(Settings::default(), &[], false, acls).await;
        subject.consensus.apply(&Command::Protocol { number: protocol::CURRENT }).unwrap();
        for command in plan_acl(&Catalog::default(), Some(&Secret::from(MANAGEMENT)), 1, 1) {
            subject.consensus.propose(command).await.unwrap();
        }
        subject
    }

    /// Creates the token [`READER`] with these rules.
    pub(super) fn grant(&self, rules: &str) {
        let link = Link { name: "reader".to_owned(), ..Link::default() };
        let token = Token {
            accessor_id: READER.1.to_owned(),
            secret_id: Secret::from(READER.0),
            grants: Grants { policies: vec![link], ..Grants::default() },
            ..Token::default()
        };
        for command in [
            TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy(rules)))),
            TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token))),
        ] {
            self.consensus.apply(&Command::Table(command)).unwrap();
        }
    }

    pub(super) async fn send_as(&self, token: &str, method: &str, path: &str, body: &str) -> Reply {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.connect().await.send(method, &format!("{path}{separator}token={token}"), body).await
    }

    /// Sends a request with the management token and asserts that it succeeds.
    pub(super) async fn manage(&self, method: &str, path: &str, body: &str) -> Reply {
        let reply = self.send_as(MANAGEMENT, method, path, body).await;
        assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
        reply
    }

    /// Registers data for every route that could reveal it.
    pub(super) async fn seed(&self) -> Ids {
        self.create_ca();
        self.define_application();
        for path in [
            REGISTER,
            "/v1/coordinate/update",
            "/v1/agent/service/register",
            "/v1/agent/check/register",
            "/v1/config",
            "/v1/agent/acme",
        ] {
            self.manage("PUT", path, body(path)).await;
        }
        self.manage("PUT", "/v1/event/fire/kept", ADDRESS).await;
        let id = |reply: Reply| {
            let created: Value = serde_json::from_slice(&reply.body).unwrap();
            created["ID"].as_str().unwrap().to_owned()
        };
        let session = id(self.manage("PUT", "/v1/session/create", body("/v1/session/create")).await);
        let query = id(self.manage("POST", "/v1/query", body("/v1/query")).await);
        self.manage("PUT", &format!("/v1/kv/kept/key?acquire={session}"), ADDRESS).await;
        self.members.set(vec![Member {
            name: "kept".into(),
            address: ADDRESS.parse().unwrap(),
            port: 8301,
            tags: [].into(),
            status: MemberStatus::Alive,
            incarnation: 1,
        }]);
        Ids { session, query }
    }

    fn define_application(&self) {
        let web = Definition {
            routes: [(80, ["urlprefix-kept.test/".to_owned()].into())].into(),
            ..Definition::default()
        };
        let define = Define { application: "kept".to_owned(), services: [("web".to_owned(), web)].into() };
        self.consensus.apply(&Command::Table(TableCommand::Applications(define))).unwrap();
    }

    fn create_ca(&self) {
        let key = new_key().unwrap().private;
        let root = new_root(&key, "test.consul".to_owned(), Duration::from_hours(72)).unwrap();
        let ca = Box::new(ClusterCa { root: Some(root.into()), key });
        let if_index = self.replica.load().table_index::<ClusterCa>();
        self.consensus
            .apply(&Command::Table(TableCommand::ClusterCa(SetClusterCa { ca, if_index })))
            .unwrap();
    }

    async fn observe(&self, token: &str, route: &Route, ids: &Ids) -> Observed {
        let sent = if route.method == "GET" { "" } else { body(route.path) };
        let reply = self.send_as(token, route.method, &target(route.path, ids), sent).await;
        let index = reply.header("X-Consul-Index").filter(|_| route.permission == Permission::Visible);
        (reply.status, index.map(str::to_owned), reply.text().to_owned())
    }

    /// Like [`TestApi::observe`], without a token. Asserts that the request changes nothing.
    async fn observe_anonymously(&self, route: &Route, ids: &Ids) -> Observed {
        let before = self.state();
        let observed = self.observe("", route, ids).await;
        assert!(self.state() == before, "{} {} changes something: {observed:?}", route.method, route.path);
        observed
    }

    pub(super) fn state(&self) -> State {
        let mut catalog = self.replica.snapshot().as_ref().clone();
        // Ignore the index, which no-op commands also advance.
        catalog.skip_to(u64::MAX);
        State {
            catalog,
            services: self.local.services(),
            checks: self.local.checks(),
            events: self.members.user_events().recent().borrow().len(),
            orders: self.consensus.orders.lock().len(),
        }
    }
}

/// The policy of [`READER`].
pub(super) fn policy(rules: &str) -> Policy {
    Policy {
        id: "dddddddd-1111-4111-8111-111111111111".to_owned(),
        name: "reader".to_owned(),
        rules: rules.to_owned(),
        ..Policy::default()
    }
}

/// Builds a request path that refers to the data from [`TestApi::seed`].
pub(super) fn target(path: &str, ids: &Ids) -> String {
    let parameter: &str = match path {
        "/v1/kv/*" => "kept/key",
        "/v1/health/state/*" => "any",
        "/v1/session/destroy/*" | "/v1/session/renew/*" | "/v1/session/info/*" => &ids.session,
        "/v1/query/*" => &ids.query,
        "/v1/config/*" => "service-defaults/kept",
        "/v1/agent/service/maintenance/*" => "kept?enable=true",
        "/v1/acl/explain/self" => return format!("{path}?resource=key&name=kept/key&access=read"),
        _ => "kept",
    };
    path.replace('*', parameter)
}

/// The request body for a path, if it needs one.
pub(super) fn body(path: &str) -> &'static str {
    match path {
        REGISTER => {
            r#"{"Node":"kept","Address":"10.9.9.9","Service":{"Service":"kept","Port":80,"Connect":{"Native":true}},
                "Checks":[{"CheckID":"serfHealth","Name":"alive","Status":"passing"},
                          {"CheckID":"kept","Name":"up","Status":"passing","ServiceID":"kept"}]}"#
        }
        "/v1/catalog/deregister" | "/v1/session/create" => r#"{"Node":"kept"}"#,
        "/v1/coordinate/update" => {
            r#"{"Node":"kept","Coord":{"Vec":[0,0,0,0,0,0,0,0],"Error":1.5,"Adjustment":0,"Height":0.001}}"#
        }
        "/v1/txn" => {
            r#"[{"KV":{"Verb":"delete-tree","Key":"kept/"}},{"Node":{"Verb":"delete","Node":{"Node":"kept"}}}]"#
        }
        "/v1/query" | "/v1/query/*" => r#"{"Name":"kept","Service":{"Service":"kept"}}"#,
        "/v1/agent/acme" => r#"{"Settings":{"Domains":["kept.test"]}}"#,
        "/v1/agent/service/register" => r#"{"Name":"kept"}"#,
        "/v1/agent/check/register" => r#"{"Name":"kept","TTL":"1h"}"#,
        "/v1/agent/connect/authorize" => {
            r#"{"Target":"kept","ClientCertURI":"spiffe://a/ns/default/dc/dc1/svc/b"}"#
        }
        "/v1/agent/check/update/*" => r#"{"Status":"warning"}"#,
        "/v1/config" => r#"{"Kind":"service-defaults","Name":"kept","Protocol":"http"}"#,
        "/v1/internal/acl/authorize" => r#"[{"Resource":"key","Segment":"kept/key","Access":"write"}]"#,
        "/v1/kv/*" | "/v1/event/fire/*" => ADDRESS,
        _ => "",
    }
}

/// Calls every route twice: on an empty catalog, and after seeding data of every kind. An anonymous caller
/// must see no difference.
#[tokio::test]
async fn no_route_reveals_or_changes_anything_without_a_token() {
    let subject = TestApi::guarded().await;
    let nothing = "eeeeeeee-1111-4111-8111-111111111111";
    let nothing = Ids { session: nothing.to_owned(), query: nothing.to_owned() };
    let decides_itself =
        |route: &Route| matches!(route.permission, Permission::Visible | Permission::PerItem);
    let has_to_show = |route: &Route| {
        route.method == "GET" && decides_itself(route) && !ALWAYS_THE_SAME.contains(&route.path)
    };
    let mut before = Vec::new();
    for route in routes() {
        let anonymous = subject.observe_anonymously(&route, &nothing).await;
        let managers = if has_to_show(&route) {
            Some(subject.observe(MANAGEMENT, &route, &nothing).await)
        } else {
            None
        };
        before.push((route, anonymous, managers));
    }
    let ids = subject.seed().await;
    for (route, anonymous, managers) in before {
        let name = format!("{} {}", route.method, route.path);
        let observed = subject.observe_anonymously(&route, &ids).await;
        assert!(!observed.2.contains(ADDRESS), "{name}: {observed:?}");
        if route.permission != Permission::Anyone && !decides_itself(&route) {
            let refusal = "Permission denied: anonymous token lacks permission";
            assert!(observed.0 == 403 && observed.2.starts_with(refusal), "{name}: {observed:?}");
        } else if CA_ROOTS.contains(&route.path) {
            assert!(observed.0 == 200 && !observed.2.contains("PRIVATE KEY"), "{name}: {observed:?}");
        } else if observed.0 != 403 && route.path != EXECUTE {
            assert_eq!(observed, anonymous, "{name} reveals the seeded data to anonymous callers");
        }
        if let Some(managers) = managers {
            let observed = subject.observe(MANAGEMENT, &route, &ids).await;
            assert_ne!(observed, managers, "{name} shows none of the seeded data: add data for it to `seed`");
        }
    }
}

#[tokio::test]
async fn anonymous_write_to_an_unknown_object_does_not_reach_the_log() {
    let subject = TestApi::guarded().await;
    subject.seed().await;
    let id = "eeeeeeee-1111-4111-8111-111111111111";
    let nameless = format!(r#"{{"Session":"{id}","Service":{{"Service":"kept"}}}}"#);
    let before = (subject.replica.load().index(), subject.consensus.orders.lock().len());
    for (method, path, status, text) in [
        ("PUT", format!("/v1/session/destroy/{id}"), 200, "true"),
        ("PUT", format!("/v1/session/renew/{id}"), 404, "not found"),
        ("POST", "/v1/query".to_owned(), 500, "invalid session"),
        ("DELETE", format!("/v1/query/{id}"), 500, "Cannot modify non-existent prepared query"),
        ("PUT", format!("/v1/query/{id}"), 500, "Cannot modify non-existent prepared query"),
    ] {
        let reply = subject.send_as("", method, &path, &nameless).await;
        assert!(reply.status == status && reply.text().contains(text), "{method} {path}: {}", reply.text());
        assert_eq!((subject.replica.load().index(), subject.consensus.orders.lock().len()), before, "{path}");
    }
}

#[tokio::test]
async fn lists_are_filtered_by_acls_and_set_the_filtered_header() {
    let subject = TestApi::guarded().await;
    subject.grant("node_prefix \"\" { policy = \"read\" }\nservice \"web\" { policy = \"read\" }");
    for service in ["web", "db"] {
        let body = format!(r#"{{"Node":"a","Address":"10.0.0.1","Service":{{"Service":"{service}"}}}}"#);
        subject.manage("PUT", REGISTER, &body).await;
    }
    for (token, path, body, filtered) in [
        (MANAGEMENT, "/v1/catalog/services", r#"{"db":[],"web":[]}"#, None),
        (READER.0, "/v1/catalog/services", r#"{"web":[]}"#, Some("true")),
        (READER.0, "/v1/catalog/service/db", "[]", Some("true")),
        (READER.0, "/v1/catalog/service/none", "[]", None),
        ("", "/v1/catalog/services", "{}", None),
    ] {
        let reply = subject.send_as(token, "GET", path, "").await;
        assert_eq!((reply.status, reply.text()), (200, body), "{path}");
        assert_eq!(reply.header(FILTERED), filtered, "{path}");
    }
    let reply = subject.send_as("unknown", "GET", "/v1/catalog/services", "").await;
    assert_eq!((reply.status, reply.text()), (403, "ACL not found"));
}

#[tokio::test]
async fn readable_prepared_query_is_not_marked_as_filtered() {
    let subject = TestApi::guarded().await;
    subject.grant("query \"web\" { policy = \"read\" }");
    let mut paths = vec!["/v1/query".to_owned()];
    for name in ["web", "db"] {
        let body = format!(r#"{{"Name":"{name}","Token":"x","Service":{{"Service":"{name}"}}}}"#);
        let created = subject.manage("POST", "/v1/query", &body).await;
        let created: Value = serde_json::from_slice(&created.body).unwrap();
        paths.push(format!("/v1/query/{}", created["ID"].as_str().unwrap()));
    }
    for (path, status, filtered) in
        [(&paths[0], 200, Some("true")), (&paths[1], 200, None), (&paths[2], 403, None)]
    {
        let reply = subject.send_as(READER.0, "GET", path, "").await;
        assert_eq!((reply.status, reply.header(FILTERED)), (status, filtered), "{path}");
    }
}

#[tokio::test]
async fn blocking_query_ignores_hidden_changes_and_fails_after_revocation() {
    let subject = TestApi::guarded().await;
    subject.grant("service_prefix \"web\" { policy = \"read\" }\nkey_prefix \"web/\" { policy = \"read\" }");
    let service = |name: &str| {
        format!(r#"{{"Node":"a","Address":"10.0.0.1","Service":{{"ID":"{name}","Service":"{name}"}}}}"#)
    };
    subject.manage("PUT", "/v1/kv/web/0", "x").await;
    subject.manage("PUT", REGISTER, &service("web-0")).await;
    for (path, hidden, visible) in [
        ("/v1/kv/?recurse", ("/v1/kv/db/1", "x".to_owned()), ("/v1/kv/web/1", "x".to_owned())),
        ("/v1/catalog/services?stale", (REGISTER, service("db")), (REGISTER, service("web-1"))),
    ] {
        let index = subject.send_as(READER.0, "GET", path, "").await.index();
        let blocked = format!("{path}&index={index}&wait=60s");
        let writing = async {
            until("the query waits", || subject.replica.watched_topics() > 0).await;
            subject.manage("PUT", hidden.0, &hidden.1).await;
            subject.manage("PUT", visible.0, &visible.1).await;
            subject.replica.load().index()
        };
        let (reply, last) = tokio::join!(subject.send_as(READER.0, "GET", &blocked, ""), writing);
        assert_eq!((reply.status, reply.index()), (200, last), "{path}: {}", reply.text());
    }

    let index = subject.send_as(READER.0, "GET", "/v1/catalog/services", "").await.index();
    let blocked = format!("/v1/catalog/services?index={index}&wait=60s");
    let writing = async {
        until("the query waits", || subject.replica.watched_topics() > 0).await;
        let revoke = AclTokenCommand::Delete { accessor_id: READER.1.to_owned() };
        subject.consensus.apply(&Command::Table(TableCommand::AclTokens(revoke))).unwrap();
        subject.manage("PUT", REGISTER, &service("web-2")).await;
    };
    let (reply, ()) = tokio::join!(subject.send_as(READER.0, "GET", &blocked, ""), writing);
    assert_eq!((reply.status, reply.text()), (403, "ACL not found"));
}
