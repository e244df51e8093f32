//! The leader's task that writes the ACL policy to the log once all servers agree on it.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, ReadMode, Replica, Topic};
use corediscover_catalog::acl::{Announcement, Enforcement, TAG_ACL_POLICY};
use corediscover_catalog::state::tables::acl::{AclEnforcement, AclTokens};
use corediscover_catalog::state::{Catalog, Command, Listed as _, TableCommand};
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::{Member, MemberList};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{MembersReceiver, while_leading};

/// Polling interval while a server's configuration differs from the policy. Raft membership changes send no
/// notification.
const POLL: Duration = Duration::from_millis(1024);

/// One agent's ACL policy task.
pub(crate) struct AclPolicyTask {
    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) members: MembersReceiver,
}

impl AclPolicyTask {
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
        let mut table = self.replica.watch(Topic::Table(AclEnforcement::NAME));
        loop {
            let members = gossip.borrow_and_update().clone();
            let current = policy(&self.replica.load());
            let mut announced = members.servers().filter_map(|server| configured(server, true));
            let differs = announced.any(|announced| announced != current);
            if differs && let Err(error) = self.write(&members).await {
                tracing::warn!("cannot write the cluster's ACL policy: {error:#}");
            }
            tokio::select! {
                () = table.changed() => {}
                Ok(()) = gossip.changed() => {}
                () = tokio::time::sleep(POLL), if differs => {}
            }
        }
    }

    async fn write(&self, members: &MemberList) -> anyhow::Result<()> {
        // The next policy depends on the current one, which an earlier leader may have written.
        self.consensus.barrier(ReadMode::Default).await?;
        let servers: Vec<u64> = self.consensus.status().await.peers.iter().map(|peer| peer.id).collect();
        if let Some(next) = next_policy(&self.replica.snapshot(), &servers, members) {
            self.consensus.propose(Command::Table(TableCommand::AclEnforcement(next))).await?;
            tracing::info!("all servers agree on the ACL policy `{next}`, which now applies to every member");
        }
        Ok(())
    }
}

fn policy(catalog: &Catalog) -> Enforcement {
    catalog.table::<AclEnforcement>().policy
}

fn configured(member: &Member, cluster_has_tokens: bool) -> Option<Enforcement> {
    Announcement::in_effect(member.tags.get(TAG_ACL_POLICY), cluster_has_tokens)
}

/// The policy to write, if any. `servers` are the ids in Raft's configuration.
fn next_policy(catalog: &Catalog, servers: &[u64], members: &MemberList) -> Option<Enforcement> {
    // The index of a table that was never changed is 1.
    let has_tokens = catalog.table_index::<AclTokens>() > 1;
    let of_server = |id: &u64| {
        let is_it = |member: &&Member| ServerMember::of(member).is_some_and(|server| server.id == *id);
        configured(members.servers().find(is_it)?, has_tokens)
    };
    let next = policy(catalog).agreed(&servers.iter().map(of_server).collect::<Vec<_>>());
    (next != policy(catalog)).then_some(next)
}
