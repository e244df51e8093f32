//! The routes for KV entries, health, the catalog, coordinates, sessions, transactions and prepared queries.

use super::routes;
use crate::handlers::{catalog, connect, coordinate, health, kv, proxy_routes, query, session, txn};

routes! {
    /// Reads a KV entry, or lists the entries or keys under a prefix.
    GET "/v1/kv/*" => kv::get.await,
        permission: PerItem, acls: Optional, recheck: KvRead, audit: Keys,
        new_member: Waits, forward: OnRequest, body: KvValue, headers: Indexed, log: Path;

    /// Writes a KV entry, or acquires or releases its lock.
    PUT "/v1/kv/*" => kv::put.await,
        permission: KeyWrite, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: KvValue, headers: Plain, log: Path;

    /// Deletes a KV entry, or all entries under a prefix.
    DELETE "/v1/kv/*" => kv::delete.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: KvValue, headers: Plain, log: Path;

    /// Lists the instances of a service with their nodes and checks.
    GET "/v1/health/service/*" => health::service.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Instances),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: Indexed, log: Path;

    /// Lists the names and tags of all services.
    GET "/v1/catalog/services" => catalog::services.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Services),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: IndexedComplete, log: Path;

    /// Lists the instances of a service.
    GET "/v1/catalog/service/*" => catalog::service.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Instances),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: Indexed, log: Path;

    /// Lists the checks that have a status.
    GET "/v1/health/state/*" => health::state.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Checks),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the checks of a node.
    GET "/v1/health/node/*" => health::node.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(NodeChecks),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the checks of a service.
    GET "/v1/health/checks/*" => health::checks.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Instances),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the Connect-native instances of a service with their nodes and checks.
    GET "/v1/health/connect/*" => connect::health.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Instances),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: Indexed, log: Path;

    /// Returns an empty list, because there are no gateways.
    GET "/v1/health/ingress/*" => catalog::gateway.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: NoRows,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists all nodes.
    GET "/v1/catalog/nodes" => catalog::nodes.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Nodes),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: IndexedComplete, log: Path;

    /// Returns a node with a map of its services.
    GET "/v1/catalog/node/*" => catalog::node.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(NodeServices),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: Indexed, log: Path;

    /// Returns a node with a list of its services.
    GET "/v1/catalog/node-services/*" => catalog::node_services.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(NodeServices),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: Indexed, log: Path;

    /// Lists the Connect-native instances of a service.
    GET "/v1/catalog/connect/*" => connect::catalog.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Instances),
        new_member: EmptyIfStale, forward: Translated, body: General, headers: Indexed, log: Path;

    /// Returns an empty list, because there are no gateways.
    GET "/v1/catalog/gateway-services/*" => catalog::gateway.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: NoRows,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the routes that `corediscover proxy` derives from the catalog.
    GET "/v1/catalog/proxy-routes" => proxy_routes::list.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Catalog),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the known datacenters.
    GET "/v1/catalog/datacenters" => catalog::datacenters.await,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Registers a node, a service or checks directly in the catalog.
    PUT "/v1/catalog/register" => catalog::register.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Removes a node, a service or a check directly from the catalog.
    PUT "/v1/catalog/deregister" => catalog::deregister.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists the network coordinates of all nodes.
    GET "/v1/coordinate/nodes" => coordinate::nodes.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Nodes),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Returns the network coordinate of a node.
    GET "/v1/coordinate/node/*" => coordinate::node.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Node),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the network coordinates of servers by datacenter.
    GET "/v1/coordinate/datacenters" => coordinate::datacenters.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Servers),
        new_member: EmptyIfStale, forward: Never, body: General, headers: Plain, log: Path;

    /// Sets the network coordinate of a node.
    PUT "/v1/coordinate/update" => coordinate::update.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Creates a session.
    PUT "/v1/session/create" => session::create.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Destroys a session.
    PUT "/v1/session/destroy/*" => session::destroy.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Renews the TTL of a session.
    PUT "/v1/session/renew/*" => session::renew.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Returns a session.
    GET "/v1/session/info/*" => session::info.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Session,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Lists the sessions of a node.
    GET "/v1/session/node/*" => session::node.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: NodeSessions,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Lists all sessions.
    GET "/v1/session/list" => session::list.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Sessions,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Lists the KV entries that sessions have locked.
    GET "/v1/session/locks" => session::locks.await,
        permission: PerItem, acls: Optional, recheck: FilteredRead, audit: Locks,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Applies several operations atomically.
    PUT "/v1/txn" => txn::run.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: Transaction, headers: Plain, log: Path;

    /// Executes a prepared query.
    GET "/v1/query/*/execute" => query::execute.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: QueryResults,
        new_member: Waits, forward: Translated, body: General, headers: Indexed, log: Pattern;

    /// Returns the prepared query that a name resolves to.
    GET "/v1/query/*/explain" => query::explain.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Lists the prepared queries.
    GET "/v1/query" => query::list.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Queries,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Creates a prepared query.
    POST "/v1/query" => query::create.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns a prepared query.
    GET "/v1/query/*" => query::get.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: Query,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Updates a prepared query.
    PUT "/v1/query/*" => query::update.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Deletes a prepared query.
    DELETE "/v1/query/*" => query::delete.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;
}
