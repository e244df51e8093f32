//! Audits the reads from which ACLs remove rows without an error. A listing that would always be empty is
//! recorded even if it is empty now, because its program would miss the first row.
//!
//! The handlers' filters cannot do this. They run only after a blocking query has waited, see only the rows that
//! match now, and do not report which permission hid a row. `tests/audit.rs` checks for every route that the audit
//! and the handler agree.

use corediscover_agent_core::acl::Auditor;
use corediscover_agent_core::handle::{ReadMode, ServerRead};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, DefaultPolicy, Kind, Resource};
use corediscover_catalog::applications::Applications;
use corediscover_catalog::state::tables::config_entries::{ConfigEntries, needed_to_read};
use corediscover_catalog::state::tables::prepared_queries::{PreparedQueries, PreparedQuery};
use corediscover_catalog::state::tables::sessions::Sessions;
use corediscover_catalog::state::{Catalog, Check, KvQuery, KvRows, NodeRow, Selection, ServerQuery};
use serde_json::Value;

use crate::api::Api;
use crate::message::request::Request;
use crate::route::{Audit, Discovery};

pub(super) async fn audit(api: &Api, auditor: &Auditor, rows: Audit, request: &Request) {
    let catalog = api.agent.replica.snapshot();
    RowAudit { api, auditor, catalog: &catalog }.rows(rows, request).await;
}

struct RowAudit<'a> {
    api: &'a Api,
    auditor: &'a Auditor,
    catalog: &'a Catalog,
}

impl RowAudit<'_> {
    async fn rows(&self, rows: Audit, request: &Request) {
        let (sessions, queries) = (self.catalog.table::<Sessions>(), self.catalog.table::<PreparedQueries>());
        let name = request.rest.as_str();
        match rows {
            Audit::NoRows => {}
            Audit::Discovery(rows) => self.discovery(rows, name),
            Audit::Keys if request.lists_keys() => {
                let query = KvQuery::Keys { prefix: name.to_owned(), separator: String::new() };
                self.keys(name, ServerQuery::Keys(query)).await;
            }
            Audit::Keys => self.read(Resource::Key(name)),
            Audit::Locks => self.keys("", ServerQuery::Locks).await,
            Audit::QueryResults => self.query_results(name).await,
            Audit::Sessions => {
                self.all(
                    Kind::Session,
                    Resource::Session,
                    sessions.iter().map(|session| session.node.as_str()),
                );
            }
            Audit::NodeSessions => self.read(Resource::Session(name)),
            Audit::Session => {
                if let Some(session) = sessions.get(&name.to_ascii_lowercase()) {
                    self.read(Resource::Session(&session.node));
                }
            }
            Audit::Queries | Audit::Query if request.caller.allows(Resource::Acl, Access::Write) => {}
            Audit::Queries => {
                self.all(Kind::Query, Resource::Query, queries.all().filter_map(PreparedQuery::ruled_name));
            }
            Audit::Query => {
                if let Some(name) = queries.get(name).and_then(PreparedQuery::ruled_name) {
                    self.read(Resource::Query(name));
                }
            }
            Audit::Events if request.query.text("name").is_empty() => {
                let events = self.api.agent.members.user_events().recent().borrow().clone();
                self.all(Kind::Event, Resource::Event, events.iter().map(|event| event.name.as_str()));
            }
            Audit::Events => self.read(Resource::Event(request.query.text("name"))),
            Audit::ConfigEntries => match request.kind_and_name() {
                (kind, Some(name)) => self.config(kind, name),
                (kind, None) => self
                    .catalog
                    .table::<ConfigEntries>()
                    .list(Some(kind).filter(|kind| !kind.is_empty()))
                    .for_each(|entry| self.config_entry(&entry.content)),
            },
        }
    }

    fn discovery(&self, rows: Discovery, name: &str) {
        if Selection::Discovery.is_readable_in_full(&self.auditor.strict) {
            return;
        }
        let (agent, catalog) = (&self.api.agent, self.catalog);
        match rows {
            Discovery::Instances => {
                self.needed_for(name).for_each(|resource| self.read(resource));
            }
            Discovery::Services => {
                let services = catalog.nodes().flat_map(|row| row.services.values());
                self.all(Kind::Service, Resource::Service, services.map(|service| service.name.as_str()));
            }
            Discovery::Routes => {
                let routes = catalog.table::<Applications>().routes();
                self.all(Kind::Service, Resource::Service, routes.keys().map(String::as_str));
            }
            Discovery::Nodes => {
                self.all(Kind::Node, Resource::Node, catalog.nodes().map(|row| row.node.node.as_str()));
            }
            Discovery::Node => self.read(Resource::Node(name)),
            Discovery::Servers => {
                catalog
                    .instances("consul")
                    .for_each(|server| self.read(Resource::Node(&server.row.node.node)));
            }
            Discovery::NodeServices => match catalog.node(name).or_else(|| catalog.node_with_id(name)) {
                Some(row) => self.node(row),
                None => self.read(Resource::Node(name)),
            },
            Discovery::NodeChecks => {
                self.read(Resource::Node(name));
                catalog
                    .node(name)
                    .into_iter()
                    .flat_map(|row| row.checks.iter())
                    .for_each(|check| self.check(check));
            }
            // Any check may enter the requested state later.
            Discovery::Checks => {
                for check in catalog.nodes().flat_map(|row| row.checks.iter()) {
                    self.read(Resource::Node(&check.node));
                    self.check(check);
                }
            }
            Discovery::Catalog => catalog.nodes().for_each(|row| self.node(row)),
            // An explanation is definite only for a caller who may read every node.
            Discovery::Explanation => {
                self.read(Resource::Node(""));
                catalog.nodes().for_each(|row| self.node(row));
            }
            Discovery::LocalServices => {
                agent
                    .local
                    .services()
                    .values()
                    .for_each(|service| self.read(Resource::Service(&service.name)));
            }
            Discovery::LocalChecks => agent.local.checks().values().for_each(|check| self.check(check)),
            Discovery::Members => {
                agent.members.members().iter().for_each(|member| self.read(Resource::Node(&member.name)));
            }
        }
    }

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
        match found.map(|(response, _)| response.rows.into_keys()) {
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
