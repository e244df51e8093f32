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
    fn add(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.0.push(Gauge { name, help, labels: Vec::new(), value: value as f64 });
    }

    /// Adds a label to the last gauge.
    fn with(&mut self, label: &'static str, value: &str) {
        if let Some(gauge) = self.0.last_mut() {
            gauge.labels.push((label, value.to_owned()));
        }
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
        all.add("server.isLeader", "1 if this server is the leader.", leads.into());
        all.add(
            "raft.applied_index",
            "Index of the last Raft log entry applied on this server.",
            raft.applied_index,
        );
        all.add("raft.last_index", "Index of the last Raft log entry on this server.", raft.last_log_index);
        let catalog = agent.replica.snapshot();
        if leads && let Ok(OrderReply::Report(report)) = agent.consensus.order(Order::Report).await {
            let health = Health::new(&report, &catalog.servers().autopilot);
            all.add("autopilot.healthy", "1 if all servers are healthy.", health.of_all().into());
            let help = "Servers that may fail before quorum is lost.";
            all.add("autopilot.failure_tolerance", help, number(health.tolerance()));
        }
        add_catalog(&mut all, &catalog, &agent.identity.datacenter);
        add_members(&mut all, agent);
        add_scheduler(&mut all, catalog.table());
        add_certificates(&mut all, catalog.table());
        add_snapshots(&mut all, catalog.table(), &agent.identity.node_name);
        add_federation(&mut all, agent, leads).await;
    }
    add_states(&mut all, agent);
    all.add("rpc.queries_blocking", "Blocking queries waiting at this agent.", BLOCKING_QUERIES.now());
    let help = "1 while a change of this agent's services or checks has not reached the catalog.";
    all.add("agent.sync_pending", help, agent.local.is_sync_pending().into());
    let memory = process::memory();
    all.add("runtime.alloc_bytes", "Bytes allocated and in use.", memory.allocated);
    all.add("runtime.sys_bytes", "Resident memory of the process, including its code.", memory.resident);
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    all.add("runtime.num_goroutines", "Running or waiting async tasks.", number(tasks));
    all.add("version", "The version of Consul that clients see.", 1);
    all.with("version", CONSUL_VERSION);
    all.0
}

async fn add_federation(all: &mut Gauges, agent: &AgentHandle, leads: bool) {
    for view in agent.federation.view().await.unwrap_or_default().datacenters.iter().skip(1) {
        let alive = view.servers.iter().filter(|server| server.alive).count();
        all.add("wan.servers", "Servers of another datacenter that this server reaches.", number(alive));
        all.with("datacenter", &view.name);
        if let Some(value) = view.round_trip_ms {
            let labels = vec![("datacenter", view.name.clone())];
            all.0.push(Gauge {
                name: "wan.rtt",
                help: "Round-trip time to another datacenter in milliseconds.",
                labels,
                value,
            });
        }
    }
    if leads
        && agent.acl.is_in_force()
        && agent.federation.table().primary.is_some()
        && let Ok(status) = agent.federation.replication_status().await
    {
        let works = status.error.is_none() && status.last_success.is_some();
        all.add("leader.replication.acl-tokens.status", "1 while ACL replication works.", works.into());
        all.add(
            "leader.replication.acl-tokens.index",
            "The primary's ACL index that was replicated last.",
            status.index,
        );
    }
}

fn add_catalog(all: &mut Gauges, catalog: &Catalog, datacenter: &str) {
    let instances = catalog.services().map(|service| service.instances.len()).sum();
    let sessions = catalog.table::<Sessions>().iter().filter(|session| !session.ttl.is_empty()).count();
    for (name, help, count) in [
        ("state.nodes", "Nodes in the catalog.", catalog.node_count()),
        ("state.services", "Distinct service names in the catalog.", catalog.service_count()),
        ("state.service_instances", "Service instances in the catalog.", instances),
        ("state.kv_entries", "Entries in the KV store.", catalog.kv_count()),
        ("state.config_entries", "Configuration entries.", catalog.table::<ConfigEntries>().len()),
    ] {
        all.add(name, help, number(count));
        all.with("datacenter", datacenter);
    }
    all.add("session_ttl.active", "Sessions with a TTL.", number(sessions));
}

fn add_scheduler(all: &mut Gauges, table: &Schedule) {
    use messages::Health::{Failed, Pending, Ready, Refused};
    if table.machines.is_empty() {
        return;
    }
    let overview = table.overview();
    let units = || overview.units.values();
    all.add("scheduler.units", "Units in the scheduler's table.", number(units().count()));
    let unplaced = units().filter(|unit| unit.excluded.is_some() && unit.current().next().is_none()).count();
    all.add("scheduler.unplaced", "Units that fit on no machine.", number(unplaced));
    all.add("scheduler.outage", "1 while more than half of the machines are silent.", overview.outage.into());
    for (node, machine) in &overview.machines {
        all.add(
            "scheduler.online",
            "1 if the machine sends heartbeats.",
            (machine.presence == Presence::Online).into(),
        );
        all.with("node", node);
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
            all.add(
                "scheduler.copies",
                "Units by machine and health.",
                counts.get(&(node, health)).copied().unwrap_or(0),
            );
            all.with("node", node);
            all.with("health", label);
        }
    }
}

fn add_certificates(all: &mut Gauges, table: &Acme) {
    let mut certificates = table.report(clock::now()).certificates;
    certificates.retain(|_, view| view.state != State::Unused);
    for (name, view) in &certificates {
        let help = "Unix time at which the ACME certificate expires; 0 if there is none yet.";
        all.add("acme.expiry", help, view.expires_at.unwrap_or_default().unsigned_abs());
        all.with("name", name.as_str());
    }
    for (name, view) in &certificates {
        all.add(
            "acme.failing",
            "1 if the last attempt to get a certificate failed.",
            view.last_error.is_some().into(),
        );
        all.with("name", name.as_str());
    }
}

fn add_snapshots(all: &mut Gauges, table: &Backups, node: &str) {
    let time = |store: Option<&Store>| {
        store.and_then(|store| store.newest(clock::now())).map_or(0, |one| one.time.unsigned_abs())
    };
    if table.settings.enabled {
        all.add(
            "snapshots.last_saved",
            "Unix time of this server's newest scheduled snapshot.",
            time(table.servers.get(node)),
        );
        if table.settings.upload.is_some() {
            all.add(
                "snapshots.last_uploaded",
                "Unix time of the newest uploaded snapshot.",
                time(table.bucket.as_deref()),
            );
        }
    }
}

fn add_members(all: &mut Gauges, agent: &AgentHandle) {
    let members = agent.members.members();
    let alive = |member: &&Member| member.status == MemberStatus::Alive;
    let servers = members.servers().filter(alive).count();
    let clients = members.iter().filter(alive).count() - servers;
    all.add("members.servers", "Servers that are alive.", number(servers));
    all.with("datacenter", &agent.identity.datacenter);
    all.add("members.clients", "Client agents that are alive.", number(clients));
    all.with("datacenter", &agent.identity.datacenter);
}

fn add_states(all: &mut Gauges, agent: &AgentHandle) {
    let members = agent.members.members();
    for (state, status) in
        [("alive", MemberStatus::Alive), ("dead", MemberStatus::Failed), ("left", MemberStatus::Left)]
    {
        let count = members.iter().filter(|member| member.status == status).count();
        all.add("memberlist.node.instances", "Members by their state.", number(count));
        all.with("node_state", state);
    }
}
