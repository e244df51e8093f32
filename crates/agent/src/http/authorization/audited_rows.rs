//! Audits the reads from which ACLs remove rows without an error. A listing that would always be empty is
//! recorded even if it is empty now, because its program would miss the first row.
//!
//! `tests/audit.rs` fails if a route that filters its response is missing here.

use corediscover_model::acl::{Access, DefaultPolicy, Kind, Resource, Secret};
use corediscover_model::catalog::tables::config_entries::{ConfigEntries, needed_to_read};
use corediscover_model::catalog::tables::prepared_queries::{PreparedQueries, PreparedQuery};
use corediscover_model::catalog::tables::sessions::Sessions;
use corediscover_model::catalog::{Catalog, Check, KvQuery, KvRows, NodeRow, Selection, ServerQuery};
use serde_json::Value;

use crate::acl::Auditor;
use crate::handle::{ReadMode, ServerRead};
use crate::http::config::place;
use crate::http::request::Request;
use crate::http::{Api, Route};

pub(super) async fn audit(api: &Api, auditor: &Auditor, route: &Route, request: &Request) {
    let catalog = api.agent.replica.snapshot();
    let rows = Rows { api, auditor, catalog: &catalog };
    let name = request.rest.as_str();
    match route.path {
        "/v1/kv/*" if request.query.has("keys") || request.query.has("recurse") => {
            let query = KvQuery::Keys { prefix: name.to_owned(), separator: String::new() };
            rows.keys(name, ServerQuery::Keys(query)).await;
        }
        "/v1/kv/*" => rows.read(Resource::Key(name)),
        "/v1/session/locks" => rows.keys("", ServerQuery::Locks).await,
        "/v1/query/*/execute" => rows.query_results(name).await,
        path => {
            rows.of_tables(path, request);
            if !Selection::Discovery.is_readable_in_full(&auditor.strict) {
                rows.of_discovery(path, name);
            }
        }
    }
}

struct Rows<'a> {
    api: &'a Api,
    auditor: &'a Auditor,
    catalog: &'a Catalog,
}

impl Rows<'_> {
    fn read(&self, resource: Resource<'_>) {
        self.auditor.note(resource, Access::Read);
    }

    /// Audits a listing of all resources of one kind.
    fn all<'n>(
        &self,
        kind: Kind,
        resource: fn(&'n str) -> Resource<'n>,
        names: impl Iterator<Item = &'n str>,
    ) {
        match self.auditor.strict.reads_under(kind, "") {
            Some(true) => {}
            Some(false) => self.auditor.note_listing(resource("")),
            None => names.for_each(|name| self.read(resource(name))),
        }
    }

    async fn keys(&self, prefix: &str, query: ServerQuery) {
        match self.auditor.strict.reads_under(Kind::Key, prefix) {
            Some(true) => return,
            Some(false) => return self.auditor.note_listing(Resource::Key(prefix)),
            None => {}
        }
        // The result depends on the keys that exist, and only servers have them.
        let found = self.api.agent.consensus.read(ServerRead::new(query, ReadMode::Stale)).await;
        match found.map(|(answer, _)| answer.rows.into_keys()) {
            Ok(KvRows::Keys(keys)) => keys.iter().for_each(|key| self.read(Resource::Key(key))),
            Ok(KvRows::Entries(entries)) => {
                for entry in entries {
                    self.read(Resource::Key(&entry.key));
                }
            }
            Err(_) => self.read(Resource::KeyPrefix(prefix)),
        }
    }

    async fn query_results(&self, name: &str) {
        let Ok(Some(query)) = self.catalog.table::<PreparedQueries>().resolve(name) else { return };
        let service = query.service.service.as_str();
        if query.token.is_empty() {
            return self.needed_for(service).for_each(|resource| self.read(resource));
        }
        let Ok(caller) = self.api.agent.acl.caller(Secret::from(query.token.as_str())).await else { return };
        let Some(identity) = caller.identity().filter(|identity| !identity.accessor_id.is_empty()) else {
            return;
        };
        let strict = identity.permissions.with_default(DefaultPolicy::Deny);
        for resource in self.needed_for(service) {
            if caller.allows(resource, Access::Read) && !strict.allows(resource, Access::Read) {
                self.auditor.record(resource, Access::Read);
            }
        }
    }

    /// The resources that one must read to see all instances of a service.
    fn needed_for<'s>(&'s self, service: &'s str) -> impl Iterator<Item = Resource<'s>> {
        let instances = self.catalog.instances(service);
        let stored = instances
            .flat_map(|one| [Resource::Service(&one.service.name), Resource::Node(&one.row.node.node)]);
        stored.chain(self.catalog.service(service).is_none().then_some(Resource::Service(service)))
    }

    fn of_tables(&self, path: &str, request: &Request) {
        let (sessions, queries) = (self.catalog.table::<Sessions>(), self.catalog.table::<PreparedQueries>());
        let name = request.rest.as_str();
        match path {
            "/v1/session/list" => {
                self.all(
                    Kind::Session,
                    Resource::Session,
                    sessions.iter().map(|session| session.node.as_str()),
                );
            }
            "/v1/session/node/*" => self.read(Resource::Session(name)),
            "/v1/session/info/*" => {
                if let Some(session) = sessions.get(&name.to_ascii_lowercase()) {
                    self.read(Resource::Session(&session.node));
                }
            }
            "/v1/query" | "/v1/query/*" if request.caller.allows(Resource::Acl, Access::Write) => {}
            "/v1/query" => {
                self.all(Kind::Query, Resource::Query, queries.all().filter_map(PreparedQuery::ruled_name));
            }
            "/v1/query/*" => {
                if let Some(name) = queries.get(name).and_then(PreparedQuery::ruled_name) {
                    self.read(Resource::Query(name));
                }
            }
            "/v1/event/list" if request.query.text("name").is_empty() => {
                let events = self.api.agent.members.user_events().recent().borrow().clone();
                self.all(Kind::Event, Resource::Event, events.iter().map(|event| event.name.as_str()));
            }
            "/v1/event/list" => self.read(Resource::Event(request.query.text("name"))),
            "/v1/config/*" => match place(request) {
                (kind, Some(name)) => self.config(kind, name),
                (kind, None) => self
                    .catalog
                    .table::<ConfigEntries>()
                    .list(Some(kind).filter(|kind| !kind.is_empty()))
                    .for_each(|entry| self.config_entry(&entry.content)),
            },
            _ => {}
        }
    }

    fn of_discovery(&self, path: &str, name: &str) {
        let (agent, catalog) = (&self.api.agent, self.catalog);
        match path {
            "/v1/health/service/*"
            | "/v1/health/checks/*"
            | "/v1/catalog/service/*"
            | "/v1/health/connect/*"
            | "/v1/catalog/connect/*" => {
                self.needed_for(name).for_each(|resource| self.read(resource));
            }
            "/v1/catalog/services" => {
                let services = catalog.nodes().flat_map(|row| row.services.values());
                self.all(Kind::Service, Resource::Service, services.map(|service| service.name.as_str()));
            }
            "/v1/catalog/nodes" | "/v1/coordinate/nodes" => {
                self.all(Kind::Node, Resource::Node, catalog.nodes().map(|row| row.node.node.as_str()));
            }
            "/v1/coordinate/node/*" => self.read(Resource::Node(name)),
            "/v1/coordinate/datacenters" => {
                catalog
                    .instances("consul")
                    .for_each(|server| self.read(Resource::Node(&server.row.node.node)));
            }
            "/v1/catalog/node/*" | "/v1/catalog/node-services/*" | "/v1/internal/ui/node/*" => {
                match catalog.node(name).or_else(|| catalog.node_with_id(name)) {
                    Some(row) => self.node(row),
                    None => self.read(Resource::Node(name)),
                }
            }
            "/v1/health/node/*" => {
                self.read(Resource::Node(name));
                catalog
                    .node(name)
                    .into_iter()
                    .flat_map(|row| row.checks.iter())
                    .for_each(|check| self.check(check));
            }
            // Any check may enter the requested state later.
            "/v1/health/state/*" => {
                for check in catalog.nodes().flat_map(|row| row.checks.iter()) {
                    self.read(Resource::Node(&check.node));
                    self.check(check);
                }
            }
            "/v1/catalog/proxy-routes"
            | "/v1/internal/ui/nodes"
            | "/v1/internal/ui/services"
            | "/v1/agent/history" => catalog.nodes().for_each(|row| self.node(row)),
            // An explanation is definite only for a caller who may read every node.
            "/v1/agent/explain/*" => {
                self.read(Resource::Node(""));
                catalog.nodes().for_each(|row| self.node(row));
            }
            "/v1/agent/services" => {
                agent
                    .local
                    .services()
                    .values()
                    .for_each(|service| self.read(Resource::Service(&service.name)));
            }
            "/v1/agent/checks" => agent.local.checks().values().for_each(|check| self.check(check)),
            "/v1/agent/members" => {
                agent.members.members().iter().for_each(|member| self.read(Resource::Node(&member.name)));
            }
            _ => {}
        }
    }

    fn config_entry(&self, content: &str) {
        let fields: Value = serde_json::from_str(content).unwrap_or_default();
        let (kind, name) = (fields["Kind"].as_str(), fields["Name"].as_str());
        self.config(kind.unwrap_or_default(), name.unwrap_or_default());
    }

    fn config(&self, kind: &str, name: &str) {
        if let Some(resource) = needed_to_read(kind, name) {
            self.read(resource);
        }
    }

    fn node(&self, row: &NodeRow) {
        self.read(Resource::Node(&row.node.node));
        row.services.values().for_each(|service| self.read(Resource::Service(&service.name)));
    }

    fn check(&self, check: &Check) {
        self.read(if check.is_node_level() {
            Resource::Node(&check.node)
        } else {
            Resource::Service(&check.service_name)
        });
    }
}
