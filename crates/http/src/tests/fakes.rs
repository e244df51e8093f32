//! Fakes for the agent handle. They succeed immediately unless a test configures them otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use corediscover_agent_core::handle::{
    Consensus, ConsensusState, ConsensusStatus, Freshness, JoinReport, Local, LocalError, Maintenance,
    Members, NoLeader, NoSuchMember, Order, OrderError, OrderReply, Peer, ProposeError, ReadError, ReadMode,
    Replica, RoundTrips, ServerRead, ServerSelector, Topic, UserEvents, blocking,
};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::tables::sessions::Sessions;
use corediscover_catalog::state::{
    Catalog, Changes, Check, Command, Reply, ServerAnswer, ServersCommand, Service, Status,
};
use corediscover_catalog::sync::servers::{Mode, Report, ServerReport};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_gossip::{Member, MemberList, OtherCluster, UserEvent};
use corediscover_host::tls::cluster_ca;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::races::pause::Pause;

/// A single-server cluster that commits immediately.
pub(super) struct FakeConsensus {
    replica: Arc<Replica>,
    writer: Mutex<Catalog>,
    pub(super) has_leader: AtomicBool,
    pub(super) barriers: AtomicUsize,
    /// If set, the replica is updated only by a read barrier.
    pub(super) lags: AtomicBool,
    pub(super) last_contact: Mutex<Duration>,
    /// The leader's report on the servers.
    pub(super) report: Mutex<Report>,
    /// The operator commands received, except report requests.
    pub(super) orders: Mutex<Vec<Order>>,
    /// If set, server reads fail with this message.
    pub(super) unreadable: Mutex<Option<String>>,
    /// If set, all operator commands and recoveries fail with this message.
    pub(super) refusal: Mutex<Option<String>>,
    /// Whether the last recovery was requested with `force`.
    pub(super) forced: AtomicBool,
    pub(super) pause: Arc<Pause>,
}

impl FakeConsensus {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            writer: Mutex::default(),
            has_leader: AtomicBool::new(true),
            barriers: AtomicUsize::new(0),
            lags: AtomicBool::default(),
            last_contact: Mutex::default(),
            report: Mutex::new(Report {
                mode: Mode::Auto,
                replace_after_ms: 30_000,
                wanted: 3,
                wanted_by_operator: false,
                servers: Vec::new(),
                pending: None,
                proposal: None,
                last: None,
                reason: None,
                epoch: 0,
                predecessors: Vec::new(),
                replacements: Vec::new(),
                holds: None,
            }),
            orders: Mutex::default(),
            unreadable: Mutex::default(),
            refusal: Mutex::default(),
            forced: AtomicBool::default(),
            pause: Arc::default(),
        }
    }

    /// The leader's catalog.
    pub(super) fn catalog(&self) -> Catalog {
        self.writer.lock().clone()
    }

    /// Applies a command as the next log entry.
    pub(super) fn apply(&self, command: &Command) -> Result<Reply, ProposeError> {
        let mut catalog = self.writer.lock();
        let index = catalog.index() + 1;
        let outcome = catalog.apply(index, command);
        if !self.lags.load(Ordering::Relaxed) {
            self.replica.publish(Arc::new(catalog.clone()), &outcome.changes);
        }
        Ok(outcome.result?)
    }
}

#[async_trait]
impl Consensus for FakeConsensus {
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        self.pause.step().await;
        if !self.has_leader.load(Ordering::Relaxed) {
            return Err(NoLeader.into());
        }
        // Raise the protocol version, like a leader whose servers all support it.
        let number = command.protocol();
        if number > self.replica.load().protocol() {
            self.apply(&Command::Protocol { number })?;
        }
        self.apply(&command)
    }

    async fn barrier(&self, _: ReadMode) -> Result<Freshness, NoLeader> {
        self.pause.step().await;
        self.barriers.fetch_add(1, Ordering::Relaxed);
        if self.lags.load(Ordering::Relaxed) {
            self.replica.publish(Arc::new(self.writer.lock().clone()), &Changes::default());
        }
        if self.has_leader.load(Ordering::Relaxed) { Ok(self.freshness()) } else { Err(NoLeader) }
    }

    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        self.pause.step().await;
        if let Some(why) = self.unreadable.lock().clone() {
            return Err(ReadError::Failed(why));
        }
        if read.mode != ReadMode::Stale {
            self.barrier(read.mode).await?;
        }
        let topic = Topic::from(read.query.awaited());
        let (index, wait) = read.blocking.map_or((0, Duration::ZERO), |wanted| (wanted.index, wanted.wait));
        let (_, response) = blocking(&self.replica, topic, index, wait, |catalog| {
            let response = catalog.server_query(&read.query);
            (response.index, response)
        })
        .await;
        Ok((response, self.freshness()))
    }

    fn freshness(&self) -> Freshness {
        Freshness {
            known_leader: self.has_leader.load(Ordering::Relaxed),
            last_contact: *self.last_contact.lock(),
        }
    }

    async fn status(&self) -> ConsensusStatus {
        let has_leader = self.has_leader.load(Ordering::Relaxed);
        let peer = Peer {
            id: 1,
            name: "n1".into(),
            address: "10.0.0.1:8300".into(),
            voter: true,
            leader: has_leader,
            incarnation: "40e4a748-2192-161a-0510-9bf59fe950b5".into(),
        };
        ConsensusStatus {
            state: if has_leader { ConsensusState::Leader } else { ConsensusState::Candidate },
            term: 2,
            leader_address: has_leader.then(|| peer.address.clone()),
            leader_name: has_leader.then(|| peer.name.clone()),
            last_log_index: 9,
            last_log_term: Some(2),
            commit_index: 9,
            applied_index: 9,
            peers: vec![peer],
            storage: None,
        }
    }

    async fn recover(&self, cluster: ClusterId, force: bool) -> Result<ClusterId, OrderError> {
        self.forced.store(force, Ordering::Relaxed);
        match self.refusal.lock().clone() {
            Some(why) => Err(OrderError::Refused(why)),
            None => Ok(cluster),
        }
    }

    async fn order(&self, order: Order) -> Result<OrderReply, OrderError> {
        self.pause.step().await;
        if !self.has_leader.load(Ordering::Relaxed) {
            return Err(NoLeader.into());
        }
        if let Order::Renew(id) = &order {
            return Ok(OrderReply::Renewed(self.replica.load().table::<Sessions>().get(id).cloned()));
        }
        if let Order::Sign(request) = &order {
            let certificate = cluster_ca::sign(self.replica.load().table(), request).unwrap();
            return Ok(OrderReply::Signed(Box::new(certificate)));
        }
        if order == Order::Report {
            return Ok(OrderReply::Report(Box::new(self.report.lock().clone())));
        }
        if let Some(why) = self.refusal.lock().clone() {
            return Err(OrderError::Refused(why));
        }
        if let Order::Retire(ServerSelector::Id(id) | ServerSelector::Address(id)) = &order {
            let stays =
                |server: &ServerReport| ![&server.incarnation, &server.name, &server.address].contains(&id);
            self.report.lock().servers.retain(stays);
        }
        if let Order::Want(servers) = order {
            let command = Command::Servers(ServersCommand::Want { servers });
            self.propose(command).await.map_err(|error| OrderError::Refused(error.to_string()))?;
        }
        self.orders.lock().push(order);
        Ok(OrderReply::Done)
    }
}

/// A member list that the test sets.
pub(super) struct FakeMembers {
    current: watch::Sender<MemberList>,
    events: UserEvents,
    pub(super) measured: RoundTrips,
}

impl Default for FakeMembers {
    fn default() -> Self {
        let events = UserEvents::default();
        events.judge_with(|_| true);
        Self { current: watch::channel(MemberList::default()).0, events, measured: RoundTrips::default() }
    }
}

impl FakeMembers {
    pub(super) fn set(&self, members: Vec<Member>) {
        self.current.send_replace(members.into_iter().collect());
    }
}

#[async_trait]
impl Members for FakeMembers {
    fn members(&self) -> MemberList {
        self.current.borrow().clone()
    }

    fn changes(&self) -> watch::Receiver<MemberList> {
        self.current.subscribe()
    }

    fn round_trips(&self) -> RoundTrips {
        self.measured.clone()
    }

    fn user_events(&self) -> UserEvents {
        self.events.clone()
    }

    async fn fire(&self, event: UserEvent) {
        self.events.hear(event);
    }

    async fn join(&self, addresses: &[String]) -> JoinReport {
        let mut report = JoinReport::default();
        for address in addresses {
            if address == "10.0.0.2" {
                report.joined += 1;
            } else {
                report.failures.push((address.clone(), "connection refused".into()));
            }
        }
        report
    }

    async fn other_clusters(&self) -> Vec<OtherCluster> {
        Vec::new()
    }

    async fn leave(&self) {}

    async fn force_leave(&self, name: &str, _prune: bool) -> Result<(), NoSuchMember> {
        let known = self.members().iter().any(|member| member.name == name);
        if known { Ok(()) } else { Err(NoSuchMember(name.into())) }
    }
}

/// Services and checks in memory.
#[derive(Default)]
pub(super) struct FakeLocal {
    services: Mutex<BTreeMap<String, Arc<Service>>>,
    checks: Mutex<BTreeMap<String, Arc<Check>>>,
    pub(super) registrations: Mutex<Vec<ServiceRegistration>>,
}

impl FakeLocal {
    fn put_check(&self, registration: &CheckRegistration) {
        let service = self.services.lock().get(&registration.service_id).cloned().unwrap_or_default();
        let check = Check {
            node: "n1".into(),
            check_id: registration.check_id.clone(),
            name: registration.name.clone(),
            status: registration.status.unwrap_or(Status::Critical),
            notes: registration.notes.clone(),
            service_id: registration.service_id.clone(),
            service_name: service.name.clone(),
            service_tags: service.tags.clone().into(),
            kind: registration.definition.kind.name().into(),
            ..Check::default()
        };
        self.checks.lock().insert(check.check_id.clone(), Arc::new(check));
    }
}

#[async_trait]
impl Local for FakeLocal {
    fn services(&self) -> BTreeMap<String, Arc<Service>> {
        self.services.lock().clone()
    }

    fn checks(&self) -> BTreeMap<String, Arc<Check>> {
        self.checks.lock().clone()
    }

    async fn register_service(&self, registration: ServiceRegistration) -> Result<(), LocalError> {
        let service = registration.service.clone();
        self.services.lock().insert(service.id.clone(), Arc::new(service));
        registration.checks.iter().for_each(|check| self.put_check(check));
        self.registrations.lock().push(registration);
        Ok(())
    }

    async fn deregister_service(&self, service_id: &str) -> Result<(), LocalError> {
        let removed = self.services.lock().remove(service_id);
        removed.map(|_| ()).ok_or_else(|| LocalError::UnknownService(service_id.into()))
    }

    async fn register_check(&self, registration: CheckRegistration) -> Result<(), LocalError> {
        if registration.definition.kind.runs_command() {
            return Err(LocalError::ScriptsDisabled);
        }
        let service_id = registration.service_id.clone();
        if !service_id.is_empty() && !self.services.lock().contains_key(&service_id) {
            return Err(LocalError::UnknownServiceOfCheck(service_id));
        }
        self.put_check(&registration);
        Ok(())
    }

    async fn deregister_check(&self, check_id: &str) -> Result<(), LocalError> {
        let removed = self.checks.lock().remove(check_id);
        removed.map(|_| ()).ok_or_else(|| LocalError::UnknownCheck(check_id.into()))
    }

    async fn update_ttl(&self, check_id: &str, status: Status, output: &str) -> Result<(), LocalError> {
        let mut checks = self.checks.lock();
        let check = checks.get_mut(check_id).ok_or_else(|| LocalError::UnknownCheck(check_id.into()))?;
        if check.kind != "ttl" {
            return Err(LocalError::NotTtl(check_id.into()));
        }
        let check = Arc::make_mut(check);
        check.status = status;
        check.output = output.into();
        Ok(())
    }

    async fn maintain(&self, maintenance: Maintenance) -> Result<(), LocalError> {
        let service_id = maintenance.service_id.unwrap_or_default();
        if !service_id.is_empty() && !self.services.lock().contains_key(&service_id) {
            return Err(LocalError::UnknownService(service_id));
        }
        let check_id = match service_id.as_str() {
            "" => "_node_maintenance".to_owned(),
            id => format!("_service_maintenance:{id}"),
        };
        let mut checks = self.checks.lock();
        if maintenance.enable {
            let check = Check {
                check_id: check_id.clone(),
                service_id,
                notes: maintenance.reason,
                ..Check::default()
            };
            checks.insert(check_id, Arc::new(check));
        } else {
            checks.remove(&check_id);
        }
        Ok(())
    }
}
