//! The routes of the container network.

use super::routes;
use crate::handlers::network;

routes! {
    /// Returns the container network's settings, networks and peers.
    GET "/v1/network/topology" => network::topology.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: FailsIfStale, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns the names, stable addresses and containers of all applications.
    GET "/v1/network/directory" => network::directory.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: FailsIfStale, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns the routes of the applications' services that the token may read, even of those without containers.
    GET "/v1/network/routes" => network::routes.await,
        permission: Visible, acls: Optional, recheck: FilteredRead, audit: Discovery(Routes),
        new_member: EmptyIfStale, forward: Never, body: General, headers: Plain, log: Path;

    /// Adds this machine to the container network, or updates its peer.
    PUT "/v1/network/peer" => network::join.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Releases this machine's peer and its address blocks.
    DELETE "/v1/network/peer" => network::leave.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Creates a named container network.
    PUT "/v1/network/networks/*" => network::create.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Deletes a named container network.
    DELETE "/v1/network/networks/*" => network::delete.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
}
