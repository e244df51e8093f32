//! The leader's task for the security mode: sets `on` once all servers run with `-secure`, and deletes the tokens
//! that machines no longer need. It never lowers the mode.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, ReadMode, Replica, Topic};
use corediscover_base::pace;
use corediscover_catalog::acl::{SecurityMode, TAG_SECURE};
use corediscover_catalog::state::tables::acl::{
    AclMachineCommand, AclMachines, AclSecurity, SecurityCommand,
};
use corediscover_catalog::state::{Catalog, Command, Listed as _, TableCommand};
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::{Member, MemberList, MemberStatus, TAG_NODE_ID};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{MembersReceiver, while_leading};

/// Polling interval while a write is pending. Raft membership changes send no notification.
const POLL: Duration = Duration::from_millis(1024);
/// Delay after a comparison of all machines, per member.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);

/// One agent's task.
pub(crate) struct SecurityTask {
    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) members: MembersReceiver,
}

impl SecurityTask {
    /// Runs until `stop` is cancelled, and writes only while `leading` is true.
    pub(crate) async fn run(
        self,
        leading: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        stop.run_until_cancelled(while_leading(leading, || self.lead())).await;
        Ok(())
    }

    async fn lead(&self) -> ! {
        let mut gossip = self.members.clone();
        let mut mode = self.replica.watch(Topic::Table(AclSecurity::NAME));
        let mut nodes = self.replica.watch(Topic::Nodes);
        loop {
            let members = gossip.borrow_and_update().clone();
            let is_pending = {
                let catalog = self.replica.load();
                may_raise(&catalog, &members) || !obsolete(&catalog, &members).is_empty()
            };
            if is_pending && let Err(error) = self.write(&members).await {
                tracing::warn!("cannot update the security mode or the machine tokens, retrying: {error:#}");
            }
            sleep(pace::pause(members.len(), PAUSE_PER_MEMBER)).await;
            let has_machines = self.replica.load().table::<AclMachines>().enrolled().next().is_some();
            tokio::select! {
                () = mode.changed() => {}
                () = nodes.changed(), if has_machines => {}
                Ok(()) = gossip.changed() => {}
                () = sleep(POLL), if is_pending => {}
            }
        }
    }

    async fn write(&self, members: &MemberList) -> anyhow::Result<()> {
        // The replica must include what earlier leaders wrote.
        self.consensus.barrier(ReadMode::Default).await?;
        let peers = self.consensus.status().await.peers;
        let secure: Vec<u64> = members
            .servers()
            .filter(|server| is_secure(server))
            .filter_map(|server| Some(ServerMember::of(server)?.id))
            .collect();
        let all_secure = !peers.is_empty() && peers.iter().all(|peer| secure.contains(&peer.id));
        if all_secure && may_raise(&self.replica.snapshot(), members) {
            let raise = TableCommand::AclSecurity(SecurityCommand::Raise(SecurityMode::On));
            self.consensus.propose(Command::Table(raise)).await?;
            tracing::info!(
                "all servers run with --secure, so the security mode `on` now applies to every member"
            );
        }
        let node_ids = obsolete(&self.replica.snapshot(), members);
        if !node_ids.is_empty() {
            let remove = TableCommand::AclMachines(AclMachineCommand::Remove { node_ids });
            self.consensus.propose(Command::Table(remove)).await?;
        }
        Ok(())
    }
}

fn is_secure(member: &Member) -> bool {
    member.tags.get(TAG_SECURE).is_some()
}

fn may_raise(catalog: &Catalog, members: &MemberList) -> bool {
    catalog.table::<AclSecurity>().mode != SecurityMode::On && members.servers().any(is_secure)
}

/// The node ids of the machines that have left the cluster or need no tokens.
fn obsolete(catalog: &Catalog, members: &MemberList) -> Vec<String> {
    let is_off = catalog.table::<AclSecurity>().mode == SecurityMode::Off;
    let is_obsolete = |id: &str, node: &str| {
        // Neither source suffices alone: a new leader may not have heard of a member, and a live member's node may
        // have been deregistered.
        let member = members
            .get(node)
            .filter(|member| member.status != MemberStatus::Left && member.tags.get(TAG_NODE_ID) == Some(id));
        member.map_or_else(|| catalog.node_with_id(id).is_none(), |member| is_off && !is_secure(member))
    };
    let enrolled = catalog.table::<AclMachines>().enrolled();
    enrolled.filter(|(id, node)| is_obsolete(id, node)).map(|(id, _)| id.to_owned()).collect()
}
