//! Autopilot. On the leader, it executes the actions that `model::sync::servers` decides on, one at a time,
//! and handles operator commands about the servers.

mod log;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use corediscover_agent_core::handle::{
    AutopilotHandle as CommandHandler, Consensus as _, NoLeader, Order, OrderError, OrderReply, ProposeError,
    Replica, ServerSelector, Topic,
};
use corediscover_base::protocol::OLDEST_SUPPORTED;
use corediscover_catalog::state::{Catalog, Command, ServersCommand};
use corediscover_catalog::sync::servers::{
    Action, AutopilotState, ConfiguredServer, Policy, RequestRejected, ServerChange, ServerMember, View,
    usable,
};
use corediscover_gossip::{Member, MemberList};
use corediscover_host::platform::Platform;
use corediscover_host::timers::next_tick;
use corediscover_raft::consensus::{Peer, Server};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::log::{audit, describe};
use super::scheduler::Scheduler;
use super::sessions::SessionClock;

/// Polling interval. Polling is needed because a learner can catch up without any notification.
const POLL_INTERVAL: Duration = Duration::from_millis(256);
/// Retry delay after a failed change.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the whole log to be applied; on timeout, this round decides nothing. A worn or shared disk can
/// take most of a second per write, and under load one write is always in progress.
const APPLIED_WAIT: Duration = Duration::from_secs(2);
/// The error for an operator command while earlier log entries are not applied yet.
const BEHIND: &str =
    "the leader has not applied its earlier writes yet because a majority of the servers is slow; try again";

/// The parts of the agent that autopilot uses.
pub(crate) struct Context {
    pub(crate) server: Server,
    pub(crate) replica: Arc<Replica>,
    pub(crate) members: watch::Receiver<MemberList>,
    pub(crate) policy: Policy,
    /// When the data directory of this server was created.
    pub(crate) begun: Option<SystemTime>,
    /// The wall clock.
    pub(crate) platform: Arc<dyn Platform>,
    /// Renews sessions.
    pub(crate) sessions: Arc<SessionClock>,
    pub(crate) scheduler: Arc<Scheduler>,
}

/// One server's autopilot. It acts only while that server is the leader.
pub(crate) struct AutopilotTask {
    context: Context,
    began: Instant,
    autopilot: Mutex<AutopilotState>,
    /// See [`AutopilotTask::members`].
    members: Mutex<Option<UsableMembers>>,
    /// Notified when an operator command has changed something.
    changed: Notify,
    /// Held while an action is decided and executed, so that the next decision sees the result.
    turn: tokio::sync::Mutex<()>,
}

/// The cached result of [`usable`] for a member list and a protocol version.
struct UsableMembers {
    of: MemberList,
    protocol: u32,
    members: Arc<Vec<Member>>,
}

/// The state of the cluster that a decision is based on, as owned data.
pub(super) struct DecisionInput {
    pub(super) configured: Vec<ConfiguredServer>,
    joint: bool,
    members: Arc<Vec<Member>>,
    pub(super) catalog: Arc<Catalog>,
    policy: Policy,
    wall: u64,
}

impl DecisionInput {
    /// Returns `None` until the cluster has formed.
    fn view(&self) -> Option<View<'_>> {
        Some(View {
            configured: &self.configured,
            joint: self.joint,
            members: &self.members,
            cluster: self.catalog.cluster()?,
            catalog: &self.catalog,
            policy: self.policy,
            wall: self.wall,
        })
    }
}

impl AutopilotTask {
    pub(crate) fn new(context: Context) -> Arc<Self> {
        Arc::new(Self {
            context,
            began: Instant::now(),
            autopilot: Mutex::default(),
            members: Mutex::default(),
            changed: Notify::new(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Runs autopilot until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) -> anyhow::Result<()> {
        let mut leaders = self.context.server.leader_changes();
        let mut table = self.context.replica.watch(Topic::Servers);
        // The leader from which this server last learned the ages of recent replacements.
        let mut synced_with = None;
        loop {
            let leader = leaders.borrow_and_update().as_ref().map(|leader| (leader.id, leader.here));
            let leads = leader.is_some_and(|(_, here)| here);
            let new_leader = leader.filter(|(id, here)| !here && synced_with != Some(*id)).map(|(id, _)| id);
            let check_at = if leads {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return Ok(()),
                    check_at = self.evaluate() => check_at,
                }
            } else {
                let catalog = self.context.replica.snapshot();
                self.autopilot.lock().follow(self.began.elapsed(), catalog.servers());
                Instant::now() + Duration::from_hours(1)
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = leaders.changed() => if changed.is_err() { return Ok(()) },
                () = self.changed.notified() => {}
                () = table.changed(), if !leads => {}
                () = self.learn(), if new_leader.is_some() => synced_with = new_leader,
                () = tokio::time::sleep_until(check_at) => {}
            }
        }
    }

    /// Queries the leader for the ages of recent server replacements, retrying until it succeeds.
    async fn learn(&self) {
        loop {
            match self.context.server.order(Order::Report).await {
                Ok(OrderReply::Report(report)) => {
                    let (catalog, now) = (self.context.replica.snapshot(), self.began.elapsed());
                    let mut autopilot = self.autopilot.lock();
                    autopilot.follow(now, catalog.servers());
                    if autopilot.learn(now, &report.replacements) {
                        return;
                    }
                }
                Ok(_) => tracing::debug!("the leader's response is not a server report"),
                Err(error) => {
                    tracing::debug!(%error, "cannot get recent server replacements from the leader");
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The members as filtered by [`usable`]. Cached until they change, because the leader polls several
    /// times a second.
    fn members(&self, protocol: u32) -> Arc<Vec<Member>> {
        let now = self.context.members.borrow().clone();
        let mut last = self.members.lock();
        if let Some(last) = &*last
            && last.of.is_same(&now)
            && last.protocol == protocol
        {
            return last.members.clone();
        }
        let members = usable(now.to_vec(), protocol.max(OLDEST_SUPPORTED));
        *last = Some(UsableMembers { of: now, protocol, members: members.clone() });
        members
    }

    fn facts(&self) -> DecisionInput {
        let (configured, joint) = self.context.server.configuration();
        let catalog = self.context.replica.snapshot();
        DecisionInput {
            configured,
            joint,
            members: self.members(catalog.protocol()),
            catalog,
            policy: self.context.policy,
            wall: self.context.platform.wall_seconds(),
        }
    }

    /// Whether the whole log is applied within [`APPLIED_WAIT`]. It may hold an operator command that this
    /// server has not seen yet.
    async fn has_applied_all(&self) -> bool {
        let applied = async {
            let last = self.context.server.last_log_index().await?;
            self.context.replica.wait_applied(last).await;
            anyhow::Ok(())
        };
        matches!(tokio::time::timeout(APPLIED_WAIT, applied).await, Ok(Ok(())))
    }

    fn next_action(&self, facts: &DecisionInput) -> Option<Action> {
        let view = facts.view()?;
        self.autopilot.lock().step(self.began.elapsed(), &view)
    }

    /// Executes the next action, if there is one, and returns the time of the next check.
    async fn evaluate(&self) -> Instant {
        let _turn = self.turn.lock().await;
        let facts = self.facts();
        // Fast path: usually the whole log is applied and there is nothing to do. Querying Raft for newer
        // entries wakes it up, so do that only before an action.
        if facts.catalog.index() >= self.context.server.log_end() && self.next_action(&facts).is_none() {
            return next_tick(POLL_INTERVAL);
        }
        let has_applied_all = self.has_applied_all().await;
        let facts = self.facts();
        let action = self.next_action(&facts).filter(|_| has_applied_all);
        let Some(action) = action else { return next_tick(POLL_INTERVAL) };
        match self.carry_out(&action).await {
            Ok(()) => {
                audit(&action, &facts);
                Instant::now()
            }
            Err(error) => {
                tracing::warn!(
                    action = describe(&action, &facts),
                    "autopilot cannot change the Raft configuration or server table: {error}"
                );
                Instant::now() + RETRY_INTERVAL
            }
        }
    }

    async fn carry_out(&self, action: &Action) -> Result<(), OrderError> {
        let server = &self.context.server;
        let changed = match action {
            Action::Write(command) => return self.write(Command::Servers(command.clone())).await,
            Action::RaiseProtocol(number) => return self.write(Command::Protocol { number: *number }).await,
            Action::Change(change) => match change {
                ServerChange::AddLearner(member) => server.add_learner(member.id, peer(member)).await,
                ServerChange::Promote(id) => server.promote(*id).await,
                ServerChange::Replace { old, new } => server.replace_voter(*old, *new).await,
                ServerChange::Remove(id) => server.remove_server(*id).await,
                ServerChange::Update(member) => server.update_server(member.id, peer(member)).await,
                ServerChange::HandOver => server.transfer_leadership(None).await,
                ServerChange::Finish => server.finish_change().await,
            },
        };
        changed.map_err(|error| OrderError::Refused(format!("{error:#}")))
    }

    async fn write(&self, command: Command) -> Result<(), OrderError> {
        self.context.server.write_as_leader(command).await.map_err(|error| match error {
            ProposeError::NoLeader(nobody) => nobody.into(),
            error => OrderError::Refused(error.to_string()),
        })
    }

    async fn act(&self, action: Action) -> Result<(), OrderError> {
        let facts = self.facts();
        self.carry_out(&action).await?;
        audit(&action, &facts);
        self.changed.notify_one();
        Ok(())
    }

    async fn transfer(&self, to: Option<&ServerSelector>, facts: &DecisionInput) -> Result<(), OrderError> {
        let to = to.map(|which| find(which, &facts.configured)).transpose()?;
        if to.is_some_and(|server| !server.voter) {
            return Err(OrderError::Refused("that server is not a voter yet".to_owned()));
        }
        let others = facts.configured.iter().filter(|server| server.voter && !server.leader).count();
        if others == 0 {
            return Err(OrderError::Refused("there is no other voting server".to_owned()));
        }
        tracing::info!(
            to = to.map(|server| server.name.as_str()),
            "transferring Raft leadership at an operator's request"
        );
        let moved = self.context.server.transfer_leadership(to.map(|server| server.id)).await;
        moved.map_err(|error| OrderError::Refused(format!("{error:#}")))
    }
}

#[async_trait]
impl CommandHandler for AutopilotTask {
    async fn raise_protocol(&self, number: u32) -> Result<(), ProposeError> {
        // No server can be added while this lock is held.
        let _turn = self.turn.lock().await;
        if !self.has_applied_all().await {
            return Err(ProposeError::Unavailable(BEHIND.to_owned()));
        }
        let facts = self.facts();
        let view = facts.view().ok_or(NoLeader)?;
        if view.catalog.protocol() >= number {
            return Ok(());
        }
        let below = view.servers_below(number);
        if !below.is_empty() {
            return Err(ProposeError::Unavailable(too_old(&below)));
        }
        let action = Action::RaiseProtocol(number);
        self.context.server.write_as_leader(Command::Protocol { number }).await?;
        audit(&action, &facts);
        Ok(())
    }

    async fn carry_out(&self, order: Order) -> Result<OrderReply, OrderError> {
        let _turn = if decides(&order) {
            let turn = self.turn.lock().await;
            if !self.has_applied_all().await {
                return Err(OrderError::Refused(BEHIND.to_owned()));
            }
            Some(turn)
        } else {
            None
        };
        // Lazy, because session renewals are frequent and do not need the facts.
        let facts = LazyLock::new(|| self.facts());
        let view =
            || facts.view().ok_or_else(|| OrderError::Refused("the cluster has not formed yet".to_owned()));
        let now = self.began.elapsed();
        let refused = |RequestRejected(why)| OrderError::Refused(why);
        match order {
            Order::Report => {
                let view = view()?;
                let mut report = self.autopilot.lock().report(now, &view);
                if let Some(holds) = &mut report.holds {
                    let age = self.context.begun.and_then(|begun| begun.elapsed().ok());
                    holds.age_seconds = age.map(|age| age.as_secs());
                }
                Ok(OrderReply::Report(Box::new(report)))
            }
            Order::Standing { id, nomination } => {
                let view = view()?;
                Ok(OrderReply::Standing(self.autopilot.lock().standing(&view, id, nomination)))
            }
            Order::Depart { id } => {
                let view = view()?;
                let departure = self.autopilot.lock().order_departure(now, &view, id).map_err(refused)?;
                let swapped = departure.is_some();
                match departure {
                    Some(action) => self.act(action).await?,
                    None => self.autopilot.lock().admit_departure(now, &view, id).map_err(refused)?,
                }
                Ok(OrderReply::Departing(swapped))
            }
            Order::CancelChange => {
                let view = view()?;
                let cancellation = self.autopilot.lock().order_cancellation(now, &view).map_err(refused)?;
                self.act(cancellation).await?;
                Ok(OrderReply::Done)
            }
            Order::Retire(which) => {
                let view = view()?;
                let server = find(&which, &facts.configured)?;
                let retirement = self.autopilot.lock().order_retirement(&view, server).map_err(refused)?;
                self.act(retirement).await?;
                Ok(OrderReply::Done)
            }
            Order::Transfer(to) => {
                view()?;
                self.transfer(to.as_ref(), &facts).await?;
                Ok(OrderReply::Done)
            }
            Order::Replace { old, new } => {
                let view = view()?;
                let ordered =
                    self.autopilot.lock().order_replacement(now, &view, old.as_deref(), new.as_deref());
                self.act(ordered.map_err(refused)?).await?;
                Ok(OrderReply::Done)
            }
            Order::Want(servers) => {
                view()?;
                self.act(Action::Write(ServersCommand::Want { servers })).await?;
                Ok(OrderReply::Done)
            }
            Order::Renew(session) => Ok(OrderReply::Renewed(self.context.sessions.renew(&session)?)),
            Order::Heartbeat { node, heartbeat } => {
                Ok(OrderReply::Plan(self.context.scheduler.heartbeat(&node, *heartbeat).await?))
            }
            _ => Err(OrderError::Refused("autopilot does not verify logins or sign certificates".to_owned())),
        }
    }
}

fn too_old(servers: &[String]) -> String {
    let (names, run) = (servers.join(", "), if servers.len() == 1 { "runs" } else { "run" });
    format!(
        "{names} {run} an earlier version, which does not support this feature: upgrade every server first"
    )
}

/// Whether this command changes which machines are servers. A leadership transfer does not, and must not wait
/// for a change that the leader cannot complete.
fn decides(order: &Order) -> bool {
    matches!(
        order,
        Order::Depart { .. }
            | Order::Retire(_)
            | Order::Replace { .. }
            | Order::Want(_)
            | Order::CancelChange
    )
}

fn find<'a>(
    which: &ServerSelector,
    configured: &'a [ConfiguredServer],
) -> Result<&'a ConfiguredServer, OrderError> {
    let (found, text) = match which {
        ServerSelector::Address(address) => (
            configured.iter().find(|server| server.address == *address),
            format!("address \"{address}\" was not found in the Raft configuration"),
        ),
        ServerSelector::Id(id) => (
            configured.iter().find(|server| {
                server.incarnation == *id || format!("{:016x}", server.id) == *id || server.name == *id
            }),
            format!("id \"{id}\" was not found in the Raft configuration"),
        ),
    };
    found.ok_or(OrderError::Refused(text))
}

fn peer(member: &ServerMember) -> Peer {
    Peer { name: member.name.clone(), address: member.address, incarnation: member.incarnation.clone() }
}
