//! The stewardship of the servers by the leader: carries out what `model::sync::servers` decides, one action at a time,
//! and answers orders about the servers.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use corediscover_host::platform::Platform;
use corediscover_host::timers::next_tick;
use corediscover_model::catalog::{Catalog, Command, Departure, Purpose, ServersCommand, Settlement};
use corediscover_model::membership::{Member, MemberList};
use corediscover_model::sync::servers::{
    Action, ConfiguredServer, NotNow, Policy, ServerChange, ServerMember, Steward, View, usable,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::sessions::SessionClock;
use crate::consensus::{Peer, Server};
use crate::handle::{
    Consensus as _, NoLeader, Order, OrderError, OrderReply, ProposeError, Replica, Steward as Desk, Topic,
    Which,
};

/// Time between checks of the servers when nothing seems to change: learners catch up meanwhile.
const LOOK_INTERVAL: Duration = Duration::from_millis(256);
/// Pause after a change that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait until the whole log is applied; if that takes longer, nothing is decided this time. A disk that is
/// worn out or shared needs most of a second for each write, and under load one write is always in progress.
const APPLIED_WAIT: Duration = Duration::from_secs(2);
/// The answer to an order while earlier log entries are not applied yet.
const BEHIND: &str =
    "the leader has not applied what it wrote before: a majority of the servers is slow; try again";

/// The parts of the agent that the stewardship uses.
pub(crate) struct Context {
    pub(crate) server: Server,
    pub(crate) replica: Arc<Replica>,
    pub(crate) members: watch::Receiver<MemberList>,
    pub(crate) policy: Policy,
    /// When the data directory of this server was created.
    pub(crate) begun: Option<SystemTime>,
    /// Tells the time of day.
    pub(crate) platform: Arc<dyn Platform>,
    /// Renews sessions.
    pub(crate) sessions: Arc<SessionClock>,
}

/// The stewardship of one server; it acts while that server leads.
pub(crate) struct Stewardship {
    context: Context,
    began: Instant,
    steward: Mutex<Steward>,
    /// See [`Stewardship::members`].
    members: Mutex<Option<Usable>>,
    /// Notified when an order has changed something.
    changed: Notify,
    /// Held while something is decided and carried out, so that the next decision sees the result.
    turn: tokio::sync::Mutex<()>,
}

/// What [`usable`] has made of a list of members with a protocol number.
struct Usable {
    of: MemberList,
    protocol: u32,
    members: Arc<Vec<Member>>,
}

/// The state of the cluster that a decision is based on, as owned data.
struct Facts {
    configured: Vec<ConfiguredServer>,
    joint: bool,
    members: Arc<Vec<Member>>,
    catalog: Arc<Catalog>,
    policy: Policy,
    wall: u64,
}

impl Facts {
    /// `None` before the birth of the cluster.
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

impl Stewardship {
    /// A stewardship that has seen nothing yet.
    pub(crate) fn new(context: Context) -> Arc<Self> {
        Arc::new(Self {
            context,
            began: Instant::now(),
            steward: Mutex::default(),
            members: Mutex::default(),
            changed: Notify::new(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Runs while the server runs.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) -> anyhow::Result<()> {
        let mut leaders = self.context.server.leader_changes();
        let mut table = self.context.replica.watch(Topic::Servers);
        // The leader that has told this server how long ago servers were replaced.
        let mut told_by = None;
        loop {
            let leader = leaders.borrow_and_update().as_ref().map(|leader| (leader.id, leader.here));
            let leads = leader.is_some_and(|(_, here)| here);
            let untold = leader.filter(|(id, here)| !here && told_by != Some(*id)).map(|(id, _)| id);
            let look_at = if leads {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return Ok(()),
                    look_at = self.look() => look_at,
                }
            } else {
                let catalog = self.context.replica.snapshot();
                self.steward.lock().follow(self.began.elapsed(), catalog.servers());
                Instant::now() + Duration::from_hours(1)
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = leaders.changed() => if changed.is_err() { return Ok(()) },
                () = self.changed.notified() => {}
                () = table.changed(), if !leads => {}
                () = self.learn(), if untold.is_some() => told_by = untold,
                () = tokio::time::sleep_until(look_at) => {}
            }
        }
    }

    /// Asks the leader, until it answers, how long ago servers were replaced.
    async fn learn(&self) {
        loop {
            match self.context.server.order(Order::Report).await {
                Ok(OrderReply::Report(report)) => {
                    let (catalog, now) = (self.context.replica.snapshot(), self.began.elapsed());
                    let mut steward = self.steward.lock();
                    steward.follow(now, catalog.servers());
                    if steward.learn(now, &report.replacements) {
                        return;
                    }
                }
                other => tracing::debug!(?other, "the leader has not told when servers were replaced"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The members as [`usable`] gives them. Made again only when they have changed, because the leader looks several times a
    /// second.
    fn members(&self, protocol: u32) -> Arc<Vec<Member>> {
        let now = self.context.members.borrow().clone();
        let mut last = self.members.lock();
        if let Some(last) = &*last
            && last.of.is_same(&now)
            && last.protocol == protocol
        {
            return last.members.clone();
        }
        let members = usable(now.to_vec(), protocol);
        *last = Some(Usable { of: now, protocol, members: members.clone() });
        members
    }

    fn facts(&self) -> Facts {
        let (configured, joint) = self.context.server.configuration();
        let catalog = self.context.replica.snapshot();
        Facts {
            configured,
            joint,
            members: self.members(catalog.protocol()),
            catalog,
            policy: self.context.policy,
            wall: self.context.platform.wall_seconds(),
        }
    }

    /// Whether the whole log is applied within [`APPLIED_WAIT`]. It may hold an order that this server has not seen yet.
    async fn has_applied_all(&self) -> bool {
        let applied = async {
            let last = self.context.server.last_log_index().await?;
            self.context.replica.wait_applied(last).await;
            anyhow::Ok(())
        };
        matches!(tokio::time::timeout(APPLIED_WAIT, applied).await, Ok(Ok(())))
    }

    fn next_action(&self, facts: &Facts) -> Option<Action> {
        let view = facts.view()?;
        self.steward.lock().step(self.began.elapsed(), &view)
    }

    /// Carries out the next action, if there is one; returns the time of the next check.
    async fn look(&self) -> Instant {
        let _turn = self.turn.lock().await;
        let facts = self.facts();
        // Usually the whole log is applied and there is nothing to do. Only an action needs to know what raft has taken since then,
        // and that question wakes raft up.
        if facts.catalog.index() >= self.context.server.log_end() && self.next_action(&facts).is_none() {
            return next_tick(LOOK_INTERVAL);
        }
        let has_applied_all = self.has_applied_all().await;
        let facts = self.facts();
        let action = self.next_action(&facts).filter(|_| has_applied_all);
        let Some(action) = action else { return next_tick(LOOK_INTERVAL) };
        match self.carry_out(&action).await {
            Ok(()) => {
                audit(&action, &facts);
                Instant::now()
            }
            Err(error) => {
                tracing::warn!(?action, "the servers could not be changed: {error}");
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

    async fn transfer(&self, to: Option<&Which>, facts: &Facts) -> Result<(), OrderError> {
        let to = to.map(|which| find(which, &facts.configured)).transpose()?;
        if to.is_some_and(|server| !server.voter) {
            return Err(OrderError::Refused("that server does not vote yet".to_owned()));
        }
        let others = facts.configured.iter().filter(|server| server.voter && !server.leader).count();
        if others == 0 {
            return Err(OrderError::Refused("there is no other voting server".to_owned()));
        }
        tracing::info!(to = to.map(|server| server.name.as_str()), "an operator transfers the leadership");
        let moved = self.context.server.transfer_leadership(to.map(|server| server.id)).await;
        moved.map_err(|error| OrderError::Refused(format!("{error:#}")))
    }
}

#[async_trait]
impl Desk for Stewardship {
    async fn raise_protocol(&self, number: u32) -> Result<(), ProposeError> {
        // No server can be added while this holds the turn.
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
        // Renewals of sessions are many, and need none of it.
        let facts = LazyLock::new(|| self.facts());
        let view =
            || facts.view().ok_or_else(|| OrderError::Refused("the cluster is not born yet".to_owned()));
        let now = self.began.elapsed();
        let refused = |NotNow(why)| OrderError::Refused(why);
        match order {
            Order::Report => {
                let view = view()?;
                let mut report = self.steward.lock().report(now, &view);
                if let Some(holds) = &mut report.holds {
                    let age = self.context.begun.and_then(|begun| begun.elapsed().ok());
                    holds.age_seconds = age.map(|age| age.as_secs());
                }
                Ok(OrderReply::Report(Box::new(report)))
            }
            Order::Standing { id, nomination } => {
                let view = view()?;
                Ok(OrderReply::Standing(self.steward.lock().standing(&view, id, nomination)))
            }
            Order::Depart { id } => {
                let view = view()?;
                let departure = self.steward.lock().order_departure(now, &view, id).map_err(refused)?;
                let swapped = departure.is_some();
                if let Some(action) = departure {
                    self.act(action).await?;
                }
                Ok(OrderReply::Departing(swapped))
            }
            Order::Retire(which) => {
                let view = view()?;
                let server = find(&which, &facts.configured)?;
                let retirement = self.steward.lock().order_retirement(&view, server).map_err(refused)?;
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
                    self.steward.lock().order_replacement(now, &view, old.as_deref(), new.as_deref());
                self.act(ordered.map_err(refused)?).await?;
                Ok(OrderReply::Done)
            }
            Order::Want(servers) => {
                view()?;
                self.act(Action::Write(ServersCommand::Want { servers })).await?;
                Ok(OrderReply::Done)
            }
            Order::Renew(session) => Ok(OrderReply::Renewed(self.context.sessions.renew(&session)?)),
        }
    }
}

fn too_old(servers: &[String]) -> String {
    let (names, run) = (servers.join(", "), if servers.len() == 1 { "runs" } else { "run" });
    format!("{names} {run} an earlier version, which does not know this feature: upgrade every server first")
}

/// Whether this order decides which machines are servers. A leadership transfer does not: it must not wait for a change
/// that the leader cannot complete.
fn decides(order: &Order) -> bool {
    match order {
        Order::Report | Order::Standing { .. } | Order::Transfer(_) | Order::Renew(_) => false,
        Order::Depart { .. } | Order::Retire(_) | Order::Replace { .. } | Order::Want(_) => true,
    }
}

fn find<'a>(which: &Which, configured: &'a [ConfiguredServer]) -> Result<&'a ConfiguredServer, OrderError> {
    let (found, text) = match which {
        Which::Address(address) => (
            configured.iter().find(|server| server.address == *address),
            format!("address \"{address}\" was not found in the Raft configuration"),
        ),
        Which::Id(id) => (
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

/// Logs which server was added, removed or replaced, and why.
fn audit(action: &Action, facts: &Facts) {
    let name = |id: u64| {
        facts
            .configured
            .iter()
            .find(|server| server.id == id)
            .map_or("a former server", |server| &server.name)
    };
    match action {
        Action::Change(ServerChange::Replace { old, new }) => {
            tracing::info!(old = name(*old), new = name(*new), "audit: a server takes the place of another");
        }
        Action::Change(ServerChange::Remove(id)) => {
            tracing::info!(server = name(*id), "audit: a server is removed from the voters");
        }
        Action::Change(change) => tracing::info!(?change, "the servers have changed"),
        Action::Write(ServersCommand::Nominate { node, purpose, .. }) => {
            tracing::info!(node, why = %purpose, "audit: a client was nominated as a server");
        }
        Action::Write(ServersCommand::Retire { id }) => {
            tracing::info!(server = name(*id), "audit: a server is retired and will be removed");
        }
        Action::Write(ServersCommand::Settle { outcome, .. }) => {
            let nomination = facts.catalog.servers().nomination.as_ref();
            let node = nomination.map_or("", |nomination| nomination.node.as_str());
            match (outcome, nomination.map(|nomination| &nomination.purpose)) {
                (Settlement::Withdrawn { why }, _) => {
                    tracing::warn!(node, why, "audit: a client did not become a server");
                }
                (_, Some(Purpose::Replace { node: old, why, .. })) => {
                    let why: &Departure = why;
                    tracing::info!(old, new = node, %why, "audit: a server was replaced");
                }
                _ => tracing::info!(node, "audit: a server was added"),
            }
        }
        Action::Write(command) => tracing::info!(%command, "the servers' table has changed"),
        Action::RaiseProtocol(number) => {
            tracing::info!(
                number,
                "the cluster uses another protocol number: earlier versions cannot be its servers"
            );
        }
    }
}
