//! Builds an agent: binds all sockets, creates the parts, and starts their tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use corediscover_agent_config::{Connect, Settings, Source, remember_protection};
use corediscover_agent_core::acl::PolicyFile;
use corediscover_agent_core::federation::Federation;
use corediscover_agent_core::handle::{AgentHandle, History, Leaving, MEETS_IN_ETCD};
use corediscover_agent_core::join_address::rpc_address;
use corediscover_agent_core::telemetry;
use corediscover_host::descriptors;
use corediscover_host::pid_file::PidFile;
use corediscover_host::site::Site;
use corediscover_host::tasks::{Spawner, Tasks};
use corediscover_http::InProcessApi;
use corediscover_local::checks;
use corediscover_local::local::LocalState;
use corediscover_raft::rpc;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{acl_tasks, assembly, consul_data, reload};
use crate::federation::{self, WanFederation};
use crate::formation::cluster_node::{self, ClusterNode};
use crate::formation::gossip_members::GossipMembers;
use crate::keys::https::Https;
use crate::keys::{auto_encrypt, check_certificates};
use crate::sockets::Sockets;
use crate::tasks::alerts::AlertTask;
use crate::tasks::backups::BackupTask;
use crate::tasks::leader::{AcmeTask, ApplicationsTask, CaSettings, CaTask};
use crate::tasks::leadership::agent_leads;
use crate::tasks::node_name::NodeNameTask;
use crate::watches::{self, Watches};
use crate::{Agent, Birth, data_dir, protection, tasks};

/// All sockets, bound but not served yet.
struct Bound {
    cluster: cluster_node::Bound,
    dns: Option<corediscover_dns::Bound>,
    http: corediscover_http::Listeners,
    https: Option<Https>,
    sockets: Sockets,
}

/// See [`Agent::start`].
///
/// The body of an `async fn` is compiled in each crate that awaits it, and this one reaches nearly all of the agent.
/// Behind a trait object it is compiled once, with this crate's optimisation level.
pub(crate) fn start(
    settings: Settings,
    how: Birth,
    source: Arc<Source>,
) -> BoxFuture<'static, anyhow::Result<Agent>> {
    Box::pin(build(settings, how, source))
}

async fn build(mut settings: Settings, how: Birth, source: Arc<Source>) -> anyhow::Result<Agent> {
    settings.log_notes();
    if let Some(reason) = &settings.advertise_reason {
        tracing::info!("advertising the address {}: {reason}", settings.advertise);
    }
    let tasks = Tasks::default();
    let spawner = tasks.spawner();
    let lock = data_dir::lock(&settings)?;
    settings.refuse_ignored_protection()?;
    remember_protection(&settings);
    let consul_id = consul_data::take_over(&settings)?;
    settings.node_id = settings.node_id.or(consul_id);
    let policy_file = PolicyFile::open(settings.data_dir.as_deref())?;
    let node = ClusterNode::load(settings, how, Site::default(), spawner.clone())?;
    let Bound { cluster, dns, http, https, sockets } = bind(&node).await?;
    let running = Box::pin(node.start(cluster)).await?;
    let federation = WanFederation::start(&node, &running);
    let requester = node.stranger();
    let (meets_in_etcd, keys) = (node.meets_in_etcd(), node.keys().clone());
    let encryption = node.encryption();
    let ClusterNode { settings, node_id, replica, has_formed_cluster, .. } = node;
    let consensus = running.roles.consensus();
    let acl_setup = assembly::acl_setup(&settings, &replica, &consensus);
    let acl = acl_tasks::start(acl_setup, policy_file, &settings, &running, &node_id, &spawner)?;
    let local = LocalState::open(assembly::local_settings(&settings, &node_id)?)?;
    let leaving = Leaving::default();
    let mut identity = assembly::identity(&settings, &node_id, &sockets);
    identity.debug_config.insert(MEETS_IN_ETCD.to_owned(), meets_in_etcd.into());
    let agent = AgentHandle {
        identity: Arc::new(identity),
        replica: replica.clone(),
        consensus: consensus.clone(),
        members: Arc::new(GossipMembers {
            gossip: running.gossip.clone(),
            consensus: consensus.clone(),
            replica: replica.clone(),
            requester: requester.clone(),
            spawner: spawner.clone(),
        }),
        local: local.clone(),
        dead_nodes: running.dead_nodes,
        leaving: leaving.clone(),
        history: History::default(),
        keys: keys.clone(),
        acl: acl.clone(),
        federation: Federation::new(Arc::new(federation.clone())),
    };
    auto_encrypt::start(&settings, &agent, requester, &encryption, &spawner)?;
    start_upkeep(
        &settings,
        &agent,
        has_formed_cluster,
        &agent_leads(running.state.clone(), &spawner),
        &spawner,
    );
    let open_files_max = descriptors::raise_limit();
    local.start(replica.clone(), consensus, agent.acl.clone(), &spawner);
    let connectors = Arc::new(ArcSwap::from_pointee(check_certificates::read(&settings)?));
    checks::start(local.clone(), replica, open_files_max, connectors.clone(), &spawner);
    if let Some(bound) = dns {
        corediscover_dns::start(bound, &agent, assembly::dns_settings(&settings)?, &spawner)?;
    }
    tasks::start(&agent, settings.remote_exec, &spawner);
    telemetry::start(agent.clone(), settings.telemetry.clone(), &spawner);
    let watches = Watches::new(InProcessApi::new(agent.clone(), spawner.stop_token()), spawner.clone());
    watches.set(watches::prepare(&settings.watches)?);
    let (reload_sender, requests) = reload::channel();
    let inspector = protection::inspector(&settings, &sockets, &encryption);
    let parts = reload::Parts {
        local: local.clone(),
        https,
        encryption,
        inspector: inspector.clone(),
        connectors,
        watches: Some(watches),
    };
    tasks.start("reload", reload::run(source, parts, requests, spawner.stop_token()));
    let http_settings = assembly::http_settings(&settings, open_files_max, reload_sender, inspector)?;
    let api = InProcessApi::with(agent.clone(), http_settings.clone(), spawner.stop_token());
    federation::serve_agent(&federation, &agent, api, &spawner);
    tasks.start("http", corediscover_http::run(http, agent, http_settings, spawner.stop_token()));
    let pid_file = settings.pid_file.as_deref().map(PidFile::write).transpose()?;
    let agent = Agent {
        tasks,
        settings,
        local,
        roles: running.roles,
        leaving,
        keys,
        acl,
        state: running.state,
        sockets,
        _lock: lock,
        _pid_file: pid_file,
    };
    agent.announce();
    Ok(agent)
}

/// Starts the tasks that maintain the cluster's CA, its ACME certificates, its snapshots, its alerts and the node's saved name.
fn start_upkeep(
    settings: &Settings,
    agent: &AgentHandle,
    has_formed_cluster: Arc<AtomicBool>,
    leading: &watch::Receiver<bool>,
    spawner: &Spawner,
) {
    let AgentHandle { replica, consensus, .. } = agent.clone();
    let Connect { enabled, is_default, leaf_ttl, cluster_id, .. } = settings.connect.clone();
    let ca = CaTask {
        settings: CaSettings { enabled, is_default, leaf_ttl, cluster_id },
        has_formed_cluster: has_formed_cluster.clone(),
        replica: replica.clone(),
        consensus: consensus.clone(),
    };
    spawner.start_cancellable("cluster CA", ca.run(leading.clone()));
    let acme = AcmeTask { replica: replica.clone(), consensus: consensus.clone() };
    spawner.start_cancellable("ACME", acme.run(leading.clone()));
    let applications = ApplicationsTask { replica: replica.clone(), consensus: consensus.clone() };
    spawner.start_cancellable("applications", applications.run(leading.clone()));
    if let Some(data_dir) = settings.data_dir.clone() {
        let (name, node_id) = (settings.node_name.clone(), agent.identity.node_id.clone());
        let task = NodeNameTask { name, node_id, data_dir, replica: replica.clone() };
        spawner.start_cancellable("node name", task.run());
    }
    let directory = settings.data_dir.as_ref().map(|path| path.join(corediscover_backup::directory::NAME));
    let backups =
        BackupTask { node: settings.node_name.clone(), directory, has_formed_cluster, replica, consensus };
    spawner.start_cancellable("scheduled snapshots", backups.run(leading.clone()));
    let alerts =
        AlertTask { agent: agent.clone(), data_dir: settings.data_dir.clone(), leading: leading.clone() };
    spawner.start_cancellable("alerts", alerts.run());
}

/// Binds all sockets; fails if an address is in use.
async fn bind(node: &ClusterNode) -> anyhow::Result<Bound> {
    let settings = &node.settings;
    let cluster = node.bind().await?;
    WanFederation::check(node).await?;
    let dns = settings.ports.dns.map(|port| bind_dns(settings, port)).transpose()?;
    let mut http = corediscover_http::bind(&assembly::http_addresses(settings)).await?;
    http.give(&settings.http_rules.sockets)?;
    let https = Https::new(settings, node.encryption().automatic())?;
    if let Some(https) = &https {
        http.add_https(&https.addresses, &https.served).await?;
    }
    let sockets = Sockets {
        gossip: cluster.gossip.address(),
        rpc: cluster.rpc.as_ref().map(rpc::Listener::address).transpose()?,
        dns: dns.as_ref().map_or_default(corediscover_dns::Bound::addresses),
        http: http.addresses(),
        https: http.https_addresses(),
    };
    Ok(Bound { cluster, dns, http, https, sockets })
}

/// With both of the image's ports, one is enough: on the host's network, a resolver often holds port 53.
fn bind_dns(settings: &Settings, port: u16) -> anyhow::Result<corediscover_dns::Bound> {
    let bound = corediscover_dns::bind(&settings.dns, port);
    let is_recursor = |address: &std::net::IpAddr| {
        settings
            .recursors
            .iter()
            .any(|text| rpc_address(text, 53).is_ok_and(|recursor| recursor == (*address, 53).into()))
    };
    if !settings.dns_on_port_53 || settings.dns.iter().any(is_recursor) {
        return bound;
    }
    match (corediscover_dns::bind(&settings.dns, 53), bound) {
        (Ok(first), Ok(second)) => Ok(first.and(second)),
        (Ok(bound), Err(error)) | (Err(error), Ok(bound)) => {
            tracing::warn!(
                "DNS is served on only one of the ports 53 and {port}: {}",
                corediscover_host::hint::causes(&error)
            );
            Ok(bound)
        }
        (Err(_), Err(error)) => Err(error),
    }
}
