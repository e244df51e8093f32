//! The description of a route, which decides how its requests are treated. `router::table` lists the routes.

mod columns;
mod pattern;
mod permission;

use corediscover_catalog::acme;

pub(crate) use self::columns::{
    Acls, Audit, BodyKind, Discovery, Forward, Headers, Log, NewMember, Owner, Recheck,
};
pub(crate) use self::pattern::{Pattern, VERSION};
pub use self::permission::Permission;

/// An endpoint: an HTTP method and a path pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// `GET`, `PUT`, `POST` or `DELETE`.
    pub method: &'static str,
    /// The path; `*` stands for the parameter, which may contain slashes.
    pub path: &'static str,
    /// The permission that is checked before the handler runs.
    pub permission: Permission,
    pub(crate) acls: Acls,
    pub(crate) recheck: Recheck,
    pub(crate) audit: Audit,
    pub(crate) new_member: NewMember,
    pub(crate) forward: Forward,
    pub(crate) body: BodyKind,
    pub(crate) headers: Headers,
    pub(crate) log: Log,
    pub(crate) summary: &'static str,
    pub(crate) pattern: Pattern,
    /// The route's position in the table.
    pub(crate) number: usize,
}

impl Route {
    /// One sentence of Markdown that describes what the route does.
    pub fn summary(&self) -> &'static str {
        self.summary
    }

    /// Whether a request that names another datacenter is sent there.
    pub(crate) fn is_forwarded(&self) -> bool {
        match self.forward {
            Forward::OnRequest | Forward::Translated | Forward::ByDnsName | Forward::ToOwner(_) => true,
            Forward::Never | Forward::ByHandler => false,
        }
    }

    /// Whether the handler may check the user of the connection. Ordinary reads save the memory for that.
    pub(crate) fn needs_peer(&self) -> bool {
        self.method != "GET" || self.permission == Permission::AgentWrite || self.path == acme::PROXY_PATH
    }

    /// Whether server errors carry the index headers.
    pub(crate) fn is_indexed(&self) -> bool {
        matches!(self.headers, Headers::Indexed | Headers::IndexedComplete)
    }

    /// Whether a response can report that ACLs have hidden no rows.
    pub(crate) fn reports_completeness(&self) -> bool {
        matches!(self.headers, Headers::Complete | Headers::IndexedComplete)
    }

    /// Whether the response is selected from all checks, whatever the path parameter is.
    pub(crate) fn lists_all_checks(&self) -> bool {
        self.audit == Audit::Discovery(Discovery::Checks)
    }

    /// Whether the body contains KV values.
    pub(crate) fn takes_value(&self) -> bool {
        matches!(self.body, BodyKind::KvValue | BodyKind::Transaction)
    }

    /// Whether the body is a snapshot of the catalog, or a part of one.
    pub(crate) fn takes_snapshot(&self) -> bool {
        matches!(self.body, BodyKind::Snapshot | BodyKind::Import)
    }
}
