//! Starts the background tasks for ACLs. Every agent runs all of them, because any member may become the leader of a cluster with
//! ACLs, regardless of its own configuration.

use std::sync::Arc;

use corediscover_agent_config::Settings;
use corediscover_agent_core::acl::{Acl, MachineTokenTask, PolicyFile, Setup};
use corediscover_host::platform::HostPlatform;
use corediscover_host::tasks::Spawner;

use crate::formation::cluster_node::RunningNode;
use crate::tasks::leader::{AclDuty, AclPolicyTask, SecurityTask};
use crate::tasks::leadership::agent_leads;

/// Creates the agent's ACLs and starts their tasks.
pub(crate) fn start(
    setup: Setup,
    policy_file: PolicyFile,
    settings: &Settings,
    node: &RunningNode,
    node_id: &str,
    spawner: &Spawner,
) -> anyhow::Result<Acl> {
    let (replica, consensus) = (setup.replica.clone(), setup.consensus.clone());
    let acl = Acl::of_member(setup, &policy_file)?;
    let stop = || spawner.stop_token();
    if let Some(task) = MachineTokenTask::open(&acl, node_id, settings.data_dir.as_deref())? {
        spawner.start("machine tokens", task.run(stop()));
    }
    spawner.start("acl", acl.clone().keep_up(stop()));
    spawner
        .start("acl policy", acl.clone().follow_cluster_policy(policy_file, node.gossip.changes(), stop()));

    let leading = agent_leads(node.state.clone(), spawner);
    let duty = AclPolicyTask {
        replica: replica.clone(),
        consensus: consensus.clone(),
        members: node.gossip.changes(),
    };
    spawner.start("acl policy duty", duty.run(leading.clone(), stop()));
    let duty = SecurityTask {
        replica: replica.clone(),
        consensus: consensus.clone(),
        members: node.gossip.changes(),
    };
    spawner.start("security duty", duty.run(leading.clone(), stop()));

    let management = acl.initial_management().cloned();
    let duty = AclDuty { management, replica, consensus, platform: Arc::new(HostPlatform) };
    let (gate, stop) = (acl.clone(), stop());
    spawner.start("acl duty", async move {
        match stop.run_until_cancelled(gate.await_in_force()).await {
            Some(()) => duty.run(leading, stop).await,
            None => Ok(()),
        }
    });
    Ok(acl)
}
