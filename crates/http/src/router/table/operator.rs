//! The routes for operating the cluster: servers, encryption, federation, the scheduler and reboots.

use super::routes;
use crate::handlers::operator::{self, federation, keyring, reboot, security, usage};
use crate::handlers::{scheduler, status};

routes! {
    /// Returns the address of the leader.
    GET "/v1/status/leader" => status::leader.await,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists the addresses of the servers.
    GET "/v1/status/peers" => status::peers.await,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists the Raft peers.
    GET "/v1/operator/raft/configuration" => operator::raft_configuration.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Removes a Raft peer.
    DELETE "/v1/operator/raft/peer" => operator::remove_peer.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Transfers leadership to another server.
    POST "/v1/operator/raft/transfer-leader" => operator::transfer_leader.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Transfers leadership to another server.
    PUT "/v1/operator/raft/transfer-leader" => operator::transfer_leader.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns the autopilot configuration.
    GET "/v1/operator/autopilot/configuration" => operator::autopilot.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Changes the autopilot configuration.
    PUT "/v1/operator/autopilot/configuration" => operator::set_autopilot.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Reports the health of the servers.
    GET "/v1/operator/autopilot/health" => operator::autopilot_health.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Reports the state of autopilot.
    GET "/v1/operator/autopilot/state" => operator::autopilot_state.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Lists the gossip encryption keys.
    GET "/v1/operator/keyring" => keyring::list.await,
        permission: KeyringRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: ByHandler, body: General, headers: Plain, log: Path;

    /// Installs an encryption key on all members.
    POST "/v1/operator/keyring" => keyring::install.await,
        permission: KeyringWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: ByHandler, body: General, headers: Plain, log: Path;

    /// Makes an encryption key the primary key.
    PUT "/v1/operator/keyring" => keyring::use_key.await,
        permission: KeyringWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: ByHandler, body: General, headers: Plain, log: Path;

    /// Removes an encryption key from all members.
    DELETE "/v1/operator/keyring" => keyring::remove.await,
        permission: KeyringWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: ByHandler, body: General, headers: Plain, log: Path;

    /// Installs the cluster's first encryption key on this agent.
    PUT "/v1/operator/keyring/begin" => keyring::begin.await,
        permission: KeyringWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Sets whether unencrypted traffic is accepted.
    PUT "/v1/operator/keyring/plain-text/*" => keyring::plain_text.await,
        permission: KeyringWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns the cluster's security `Mode`, `DefaultPolicy` and `TokensReady`, even without a leader.
    GET "/v1/operator/security" => security::show,
        permission: Anyone, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Serves, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Sets the cluster's security mode, with a body such as `{"Mode": "audit"}`.
    PUT "/v1/operator/security" => security::set.await,
        permission: AclWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Reports the state of federation with other datacenters.
    GET "/v1/operator/federation" => federation::show.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Enables federation with other datacenters.
    PUT "/v1/operator/federation" => federation::enable.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Disables federation with other datacenters.
    DELETE "/v1/operator/federation" => federation::disable.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Counts the nodes, services and instances in the catalog.
    GET "/v1/operator/usage" => usage::usage.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Lists the servers, and the pending and the most recent replacement.
    GET "/v1/operator/servers" => operator::servers.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Sets the desired number of servers.
    PUT "/v1/operator/servers" => operator::set_servers.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Replaces a server with a client.
    PUT "/v1/operator/servers/replace" => operator::replace_server.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Cancels the promotion of a client.
    PUT "/v1/operator/servers/cancel" => operator::cancel_change.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Starts a successor of a cluster that has lost its quorum.
    PUT "/v1/operator/recover" => operator::recover.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns the state of the reboot lock.
    GET "/v1/operator/reboot-lock" => reboot::show.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: FailsIfStale, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Releases the reboot lock on behalf of its holder.
    DELETE "/v1/operator/reboot-lock" => reboot::free.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;

    /// Returns the scheduler's units and machines.
    GET "/v1/scheduler/state" => scheduler::state.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Returns the signed files of the units in `?name=`.
    GET "/v1/scheduler/units" => scheduler::units.await,
        permission: OperatorWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Returns the previous versions of the units in `?name=`.
    GET "/v1/scheduler/previous" => scheduler::previous.await,
        permission: OperatorWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Returns the salts of units' attachments.
    GET "/v1/scheduler/salts" => scheduler::salts.await,
        permission: OperatorWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Path;

    /// Applies a list of changes atomically, such as `[{"Restart": {"Name": "db.service"}}]`.
    PUT "/v1/scheduler/changes" => scheduler::change.await,
        permission: OperatorWrite, acls: Optional, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: Units, headers: Plain, log: Path;

    /// Sends the heartbeat of this machine's executor.
    PUT "/v1/agent/scheduler" => scheduler::heartbeat.await,
        permission: AgentWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns a unit's attached files and logins to this machine's executor.
    GET "/v1/agent/scheduler/attachments" => scheduler::attachments.await,
        permission: AgentWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns the images on which this machine's executor reports.
    GET "/v1/agent/scheduler/images" => scheduler::images.await,
        permission: AgentWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Returns the index of the scheduler's table. The executor blocks on it, so that it gets a new plan at once.
    GET "/v1/agent/scheduler/index" => scheduler::index.await,
        permission: AgentWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Indexed, log: Path;

    /// Removes this machine from the scheduler.
    DELETE "/v1/agent/scheduler" => scheduler::leave.await,
        permission: AgentWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Acquires the reboot lock through the FleetLock protocol.
    POST "/v1/pre-reboot" => reboot::pre_reboot.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;

    /// Releases the reboot lock through the FleetLock protocol.
    POST "/v1/steady-state" => reboot::steady_state.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;
}
