//! The routes for configuration entries, Connect, the listings of web UIs, and snapshots.

use super::routes;
use crate::handlers::connect::{self, cluster_ca, mesh};
use crate::handlers::operator::import;
use crate::handlers::{config, internal, snapshot};

routes! {
    /// Returns a configuration entry, or lists the entries of a kind.
    GET "/v1/config/*" => config::get.await,
        permission: PerItem, acls: Optional, recheck: FilteredRead, audit: ConfigEntries,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Deletes a configuration entry.
    DELETE "/v1/config/*" => config::delete.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Creates or updates a configuration entry.
    PUT "/v1/config" => config::put.await,
        permission: PerItem, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns an empty list, because intentions are not supported.
    GET "/v1/connect/intentions" => mesh::intentions.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: NoRows,
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the root certificates of the cluster CA.
    GET "/v1/connect/ca/roots" => cluster_ca::roots.await,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns the configuration of the cluster CA.
    GET "/v1/connect/ca/configuration" => cluster_ca::configuration.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Fails, because the CA is configured only on the servers.
    PUT "/v1/connect/ca/configuration" => cluster_ca::set_configuration.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists the root certificates of the cluster CA.
    GET "/v1/agent/connect/ca/roots" => cluster_ca::roots.await,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns a certificate and its private key for a service.
    GET "/v1/agent/connect/ca/leaf/*" => cluster_ca::leaf.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Decides whether a client may connect to a Connect-native service.
    POST "/v1/agent/connect/authorize" => connect::authorize,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Fails, because discovery chains are not supported.
    GET "/v1/discovery-chain/*" => mesh::discovery_chain,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Fails, because discovery chains are not supported.
    POST "/v1/discovery-chain/*" => mesh::discovery_chain,
        permission: Anyone, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists all nodes with their services and checks.
    GET "/v1/internal/ui/nodes" => internal::nodes.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Catalog),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Returns a node with its services and checks.
    GET "/v1/internal/ui/node/*" => internal::node.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(NodeServices),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists all services with a summary of their health.
    GET "/v1/internal/ui/services" => internal::services.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Catalog),
        new_member: EmptyIfStale, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Saves a snapshot of the cluster's state.
    GET "/v1/snapshot" => snapshot::save.await,
        permission: AclWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: Snapshot, headers: Plain, log: Path;

    /// Restores the cluster's state from a snapshot.
    PUT "/v1/snapshot" => snapshot::restore.await,
        permission: AclWrite, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: Snapshot, headers: Plain, log: Path;

    /// Imports the rows that `corediscover migrate` has read from Consul.
    PUT "/v1/operator/import" => import::run.await,
        permission: AclWrite, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: Import, headers: Plain, log: Path;
}
