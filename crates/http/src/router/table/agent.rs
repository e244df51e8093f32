//! The routes for this agent, its services and checks, and user events.

use super::routes;
use crate::handlers::agent::{self, audit, explain, info, monitor, register, token};
use crate::handlers::event;

routes! {
    /// Marks a TTL check as passing.
    PUT "/v1/agent/check/pass/*" => register::pass.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Marks a TTL check as warning.
    PUT "/v1/agent/check/warn/*" => register::warn.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Marks a TTL check as critical.
    PUT "/v1/agent/check/fail/*" => register::fail.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Sets the status and output of a TTL check.
    PUT "/v1/agent/check/update/*" => register::update.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Registers a check with this agent.
    PUT "/v1/agent/check/register" => register::check.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Removes a check from this agent.
    PUT "/v1/agent/check/deregister/*" => register::remove_check.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Registers a service with this agent.
    PUT "/v1/agent/service/register" => register::service.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Removes a service from this agent.
    PUT "/v1/agent/service/deregister/*" => register::remove_service.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Turns maintenance mode on or off for a service.
    PUT "/v1/agent/service/maintenance/*" => register::service_maintenance.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns one of this agent's services.
    GET "/v1/agent/service/*" => agent::service.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Lists this agent's services.
    GET "/v1/agent/services" => agent::services,
        permission: PerItem, acls: Optional, recheck: Read, audit: Discovery(LocalServices),
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Lists this agent's checks.
    GET "/v1/agent/checks" => agent::all_checks,
        permission: PerItem, acls: Optional, recheck: Read, audit: Discovery(LocalChecks),
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Reports the health of one of this agent's services.
    GET "/v1/agent/health/service/id/*" => agent::health_by_id,
        permission: PerItem, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Reports the health of this agent's instances of a service.
    GET "/v1/agent/health/service/name/*" => agent::health_by_name,
        permission: PerItem, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns this agent's configuration and state.
    GET "/v1/agent/self" => info::describe.await,
        permission: AgentRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Lists the members of the cluster as this agent sees them.
    GET "/v1/agent/members" => agent::members.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: Discovery(Members),
        new_member: Serves, forward: Never, body: General, headers: Complete, log: Path;

    /// Lists the last 512 changes to nodes, services, checks and servers that this agent has seen.
    GET "/v1/agent/history" => agent::history.await,
        permission: AgentRead, acls: Optional, recheck: Read, audit: Discovery(Catalog),
        new_member: FailsIfStale, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists the requests that security mode `on` would deny.
    GET "/v1/agent/audit" => audit::list,
        permission: AclRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Clears the list of audited requests.
    DELETE "/v1/agent/audit" => audit::clear,
        permission: AclWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Lists the join addresses at which this agent found a different cluster.
    GET "/v1/agent/other-clusters" => agent::other_clusters.await,
        permission: AgentRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Explains why a DNS name does or does not resolve. Without a name, lists all that is missing from DNS.
    GET "/v1/agent/explain/*" => explain::explain.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: Discovery(Explanation),
        new_member: FailsIfStale, forward: ByDnsName, body: General, headers: Plain, log: Path;

    /// Describes this agent's machine.
    GET "/v1/agent/host" => info::host,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns this agent's version.
    GET "/v1/agent/version" => info::version,
        permission: AgentRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns this agent's metrics.
    GET "/v1/agent/metrics" => info::metrics.await,
        permission: AgentRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Streams this agent's log.
    GET "/v1/agent/monitor" => monitor::monitor,
        permission: AgentRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Sets one of this agent's own tokens.
    PUT "/v1/agent/token/*" => token::set.await,
        permission: AgentWrite, acls: Required, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Pattern;

    /// Turns maintenance mode on or off for this node.
    PUT "/v1/agent/maintenance" => register::node_maintenance.await,
        permission: NodeWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Makes this agent join the member at an address.
    PUT "/v1/agent/join/*" => agent::join.await,
        permission: AgentWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Marks a failed member as having left.
    PUT "/v1/agent/force-leave/*" => agent::force_leave.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Makes this agent leave the cluster and exit.
    PUT "/v1/agent/leave" => agent::leave.await,
        permission: AgentWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Replaces this server, but keeps the agent in the cluster.
    PUT "/v1/agent/leave/prepare" => agent::prepare_leave.await,
        permission: AgentWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Reloads this agent's configuration.
    PUT "/v1/agent/reload" => agent::reload.await,
        permission: AgentWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Serves, forward: Never, body: General, headers: Plain, log: Path;

    /// Fires a user event.
    PUT "/v1/event/fire/*" => event::fire.await,
        permission: EventWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: Event, headers: Plain, log: Path;

    /// Lists the user events that this agent has received recently.
    GET "/v1/event/list" => event::list.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: Events,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;
}
