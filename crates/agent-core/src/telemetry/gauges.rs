//! Gauges that are computed on demand: the state of Raft, the catalog, the members and this process.

use corediscover_base::version::CONSUL_VERSION;
use corediscover_catalog::acme::{Acme, State};
use corediscover_catalog::backups::{Backups, Store};
use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::schedule::{Schedule, messages};
use corediscover_catalog::state::Catalog;
use corediscover_catalog::state::tables::config_entries::ConfigEntries;
use corediscover_catalog::state::tables::sessions::Sessions;
use corediscover_catalog::sync::servers::Health;
use corediscover_gossip::{Member, MemberStatus};
use corediscover_host::{clock, process};

use crate::handle::{AgentHandle, ConsensusState, Order, OrderReply};
use crate::metrics::computed::{self, Definition};
use crate::metrics::counted::BLOCKING_QUERIES;

/// A value that goes up and down.
pub(super) struct Gauge {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) value: f64,
}

#[derive(Default)]
struct Gauges(Vec<Gauge>);

impl Gauges {
    #[allow(clippy::cast_precision_loss, reason = "exact up to 2^53")]
    fn add<const N: usize>(&mut self, gauge: &Definition<N>, labels: [&str; N], value: u64) {
        self.add_fraction(gauge, labels, value as f64);
    }

    fn add_fraction<const N: usize>(&mut self, gauge: &Definition<N>, labels: [&str; N], value: f64) {
        let labels = gauge.labels.into_iter().zip(labels.map(str::to_owned)).collect();
        self.0.push(Gauge { name: gauge.name, help: gauge.help, labels, value });
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// Collects the current values.
pub(super) async fn gauges(agent: &AgentHandle) -> Vec<Gauge> {
    let mut all = Gauges::default();
    let raft = agent.consensus.status().await;
    let leads = raft.state == ConsensusState::Leader;
    if raft.state != ConsensusState::Client {
        all.add(&computed::IS_LEADER, [], leads.into());
        all.add(&computed::APPLIED_INDEX, [], raft.applied_index);
        all.add(&computed::LAST_INDEX, [], raft.last_log_index);
        let catalog = agent.replica.snapshot();
        if leads && let Ok(OrderReply::Report(report)) = agent.consensus.order(Order::Report).await {
            let health = Health::new(&report, &catalog.servers().autopilot);
            all.add(&computed::HEALTHY, [], health.of_all().into());
            all.add(&computed::FAILURE_TOLERANCE, [], number(health.tolerance()));
        }
        add_catalog(&mut all, &catalog, &agent.identity.datacenter);
        add_members(&mut all, agent);
        add_scheduler(&mut all, catalog.table());
        add_certificates(&mut all, catalog.table());
        add_snapshots(&mut all, catalog.table(), &agent.identity.node_name);
        add_federation(&mut all, agent, leads).await;
    }
    add_states(&mut all, agent);
    all.add(&computed::QUERIES_BLOCKING, [], BLOCKING_QUERIES.now());
    all.add(&computed::SYNC_PENDING, [], agent.local.is_sync_pending().into());
    let memory = process::memory();
    all.add(&computed::ALLOCATED, [], memory.allocated);
    all.add(&computed::RESIDENT, [], memory.resident);
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    all.add(&computed::TASKS, [], number(tasks));
    all.add(&computed::VERSION, [CONSUL_VERSION], 1);
    all.0
}

async fn add_federation(all: &mut Gauges, agent: &AgentHandle, leads: bool) {
    for view in agent.federation.view().await.unwrap_or_default().datacenters.iter().skip(1) {
        let alive = view.servers.iter().filter(|server| server.alive).count();
        all.add(&computed::WAN_SERVERS, [&view.name], number(alive));
        if let Some(value) = view.round_trip_ms {
            all.add_fraction(&computed::WAN_RTT, [&view.name], value);
        }
    }
    if leads
        && agent.acl.is_in_force()
        && agent.federation.table().primary.is_some()
        && let Ok(status) = agent.federation.replication_status().await
    {
        let works = status.error.is_none() && status.last_success.is_some();
        all.add(&computed::REPLICATION, [], works.into());
        all.add(&computed::REPLICATION_INDEX, [], status.index);
    }
}

fn add_catalog(all: &mut Gauges, catalog: &Catalog, datacenter: &str) {
    let instances = catalog.services().map(|service| service.instances.len()).sum();
    let sessions = catalog.table::<Sessions>().iter().filter(|session| !session.ttl.is_empty()).count();
    for (gauge, count) in [
        (computed::NODES, catalog.node_count()),
        (computed::SERVICES, catalog.service_count()),
        (computed::INSTANCES, instances),
        (computed::KV_ENTRIES, catalog.kv_count()),
        (computed::CONFIG_ENTRIES, catalog.table::<ConfigEntries>().len()),
    ] {
        all.add(&gauge, [datacenter], number(count));
    }
    all.add(&computed::SESSIONS, [], number(sessions));
}

fn add_scheduler(all: &mut Gauges, table: &Schedule) {
    use messages::Health::{Failed, Pending, Ready, Refused};
    if table.machines.is_empty() {
        return;
    }
    let overview = table.overview();
    let units = || overview.units.values();
    all.add(&computed::UNITS, [], number(units().count()));
    let unplaced = units().filter(|unit| unit.excluded.is_some() && unit.current().next().is_none()).count();
    all.add(&computed::UNPLACED, [], number(unplaced));
    all.add(&computed::OUTAGE, [], overview.outage.into());
    for (node, machine) in &overview.machines {
        all.add(&computed::ONLINE, [node], (machine.presence == Presence::Online).into());
    }
    let mut counts = std::collections::BTreeMap::new();
    for (node, copy) in units().flat_map(|unit| &unit.copies) {
        let health = if copy.state.has_finished() { Ready } else { copy.state.health };
        *counts.entry((node, health)).or_default() += 1;
    }
    for node in overview.machines.keys() {
        for (label, health) in
            [("ready", Ready), ("pending", Pending), ("failed", Failed), ("refused", Refused)]
        {
            all.add(&computed::COPIES, [node, label], counts.get(&(node, health)).copied().unwrap_or(0));
        }
    }
}

fn add_certificates(all: &mut Gauges, table: &Acme) {
    let mut certificates = table.report(clock::now()).certificates;
    certificates.retain(|_, view| view.state != State::Unused);
    for (name, view) in &certificates {
        all.add(&computed::ACME_EXPIRY, [name.as_str()], view.expires_at.unwrap_or_default().unsigned_abs());
    }
    for (name, view) in &certificates {
        all.add(&computed::ACME_FAILING, [name.as_str()], view.last_error.is_some().into());
    }
}

fn add_snapshots(all: &mut Gauges, table: &Backups, node: &str) {
    let time = |store: Option<&Store>| {
        store.and_then(|store| store.newest(clock::now())).map_or(0, |one| one.time.unsigned_abs())
    };
    if table.settings.enabled {
        all.add(&computed::LAST_SAVED, [], time(table.servers.get(node)));
        if table.settings.upload.is_some() {
            all.add(&computed::LAST_UPLOADED, [], time(table.bucket.as_deref()));
        }
    }
}

fn add_members(all: &mut Gauges, agent: &AgentHandle) {
    let members = agent.members.members();
    let alive = |member: &&Member| member.status == MemberStatus::Alive;
    let servers = members.servers().filter(alive).count();
    let clients = members.iter().filter(alive).count() - servers;
    all.add(&computed::SERVERS, [&agent.identity.datacenter], number(servers));
    all.add(&computed::CLIENTS, [&agent.identity.datacenter], number(clients));
}

fn add_states(all: &mut Gauges, agent: &AgentHandle) {
    let members = agent.members.members();
    for (state, status) in
        [("alive", MemberStatus::Alive), ("dead", MemberStatus::Failed), ("left", MemberStatus::Left)]
    {
        let count = members.iter().filter(|member| member.status == status).count();
        all.add(&computed::MEMBERS, [state], number(count));
    }
}
