//! `network run`: applies the plan to the kernel and to Docker whenever it changes, and repairs both at intervals.
//!
//! The follower, the kernel and Docker each have a loop, so that a Docker that hangs cannot delay the firewall rules.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::{DEVICE, RequestedSettings};
use corediscover_client::Client;
use corediscover_host::files::{create_private_folder, read_if_there};
use corediscover_host::hint::causes;
use tokio::sync::watch;

use crate::docker::Docker;
use crate::follower::{Follower, Target};
use crate::kernel::{self, wireguard};
use crate::machine::{Machine, Report, State, require_root};
use crate::model::docker::{name_is_taken, still_in_use};
use crate::model::plan::{Key, Plan};
use crate::model::routing::Link;
use crate::model::status::{Problem, ProblemKind};
use crate::problem;

/// iptables does not report changes, so a reload of the firewall is only noticed by polling.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    pub settings: RequestedSettings,
    /// The MTU of the WireGuard device, or `None` to follow the underlying interface.
    pub mtu: Option<u32>,
}

/// The result of the kernel's loop.
#[derive(Clone, Default)]
struct KernelRound {
    /// The plan, if the kernel is ready for its containers.
    applied: Option<Plan>,
    bridges: Vec<String>,
    problems: Vec<Problem>,
}

/// Runs until the process is terminated, which leaves the network working.
pub async fn run(client: &Client, machine: &Machine, options: Options) -> anyhow::Result<Infallible> {
    require_root()?;
    create_private_folder(&machine.state_dir)?;
    let _lock = machine.lock().await?;
    let state = load_or_generate(machine)?;
    let (private_key, public_key) = (state.private_key()?, state.public_key()?);
    let (target, targets) = watch::channel(Target { plan: state.plan()?, problem: None });
    let (round, rounds) = watch::channel(KernelRound::default());
    let follower = Follower { client, machine, requested: options.settings, state, public_key, target };
    Ok(tokio::select! {
        never = follower.run() => never,
        never = maintain_kernel(targets, round, private_key, options.mtu) => never,
        never = maintain_docker(machine, rounds) => never,
    })
}

/// Configures the kernel once from the stored state, for a unit that cannot start [`run`].
pub async fn restore(machine: &Machine) -> anyhow::Result<()> {
    if machine.load()?.is_none() {
        return Ok(());
    }
    let _lock = machine.lock().await?;
    let state = load_or_generate(machine)?;
    let Some(plan) = state.plan()? else { return Ok(()) };
    // An existing device may have an MTU that the operator chose.
    let mtu = kernel::routing().await?.link(DEVICE).map(|device| device.mtu);
    configure_kernel(&plan, state.private_key()?, mtu).await.map(drop).map_err(problem::into_error)
}

fn load_or_generate(machine: &Machine) -> anyhow::Result<State> {
    let machine_id = read_if_there(Path::new("/etc/machine-id"))?.unwrap_or_default();
    let machine_id = String::from_utf8_lossy(&machine_id).trim().to_owned();
    match machine.load()? {
        Some(state) if state.machine_id == machine_id => return Ok(state),
        // With the same key, a clone would take over the original's traffic.
        Some(_) => {
            tracing::warn!("the stored key belongs to another machine-id, so this machine gets a new key");
        }
        None => {}
    }
    let state = State::generate(machine_id).context("cannot generate a WireGuard key")?;
    machine.store(&state)?;
    Ok(state)
}

async fn maintain_kernel(
    mut targets: watch::Receiver<Target>,
    rounds: watch::Sender<KernelRound>,
    private_key: Key,
    mtu: Option<u32>,
) -> Infallible {
    let mut is_starting = true;
    loop {
        let Target { plan, problem } = targets.borrow_and_update().clone();
        let mut round = KernelRound { problems: Vec::from_iter(problem), ..KernelRound::default() };
        if let Some(plan) = plan {
            match configure_kernel(&plan, private_key, mtu).await {
                Ok(bridges) => (round.applied, round.bridges) = (Some(plan), bridges),
                Err(problem) => round.problems.push(problem),
            }
        }
        rounds.send_replace(round);
        // Docker waits for this, and must also start if the network is broken.
        if std::mem::take(&mut is_starting)
            && let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready])
        {
            tracing::warn!(%error, "cannot notify systemd");
        }
        tokio::select! {
            Ok(()) = targets.changed() => {}
            () = tokio::time::sleep(REPAIR_INTERVAL) => {}
        }
    }
}

/// Returns the bridges that existed before.
async fn configure_kernel(plan: &Plan, private_key: Key, mtu: Option<u32>) -> Result<Vec<String>, Problem> {
    let rules = kernel::change_rules(|rules| rules.changes(plan)).await;
    let links = async {
        let routing = kernel::routing().await?;
        // No tunnel is opened without the isolation, but an open one still follows the plan.
        anyhow::ensure!(
            rules.is_ok() || routing.link(DEVICE).is_some_and(Link::is_up),
            "the firewall rules are missing"
        );
        if routing.link(DEVICE).is_none() {
            wireguard::create(plan.settings.port).await?;
        }
        if let Some(update) = wireguard::Device::read().await?.update_for(plan, private_key) {
            update.apply().await?;
        }
        let mtu = mtu.or_else(|| routing.fitting_mtu(plan.advertised));
        let changed = kernel::change_routing(&routing.changes(plan, mtu)).await;
        changed.and(kernel::enable_proxy_arp(plan))?;
        Ok(routing.bridges().map(str::to_owned).collect())
    }
    .await;
    rules.map_err(problem::of_kind(ProblemKind::Firewall))?;
    links.map_err(problem::of_kind(ProblemKind::Device))
}

async fn maintain_docker(machine: &Machine, mut rounds: watch::Receiver<KernelRound>) -> Infallible {
    let mut connection = None;
    let mut published: Option<Report> = None;
    loop {
        rounds.changed().await.expect("the kernel's loop never ends");
        let KernelRound { applied, bridges, problems } = rounds.borrow_and_update().clone();
        let mut report = Report { problems, ..Report::default() };
        if let Some(plan) = applied {
            // Docker starts several programs to report its version, so a working connection is kept.
            let configure = async {
                let docker = match connection.take() {
                    Some(docker) => docker,
                    None => Docker::connect(&machine.docker_socket).await?,
                };
                configure_docker(&docker, &plan, &bridges, &mut report).await.map(|()| docker)
            };
            match configure.await {
                Ok(docker) => connection = Some(docker),
                Err(error) => report.problems.push(problem::of_kind(ProblemKind::Docker)(error)),
            }
        }
        if published.as_ref() != Some(&report) {
            log_changes(published.as_ref().map_or(&[], |before| &before.problems), &report.problems);
            match machine.publish(&report) {
                Ok(()) => published = Some(report),
                Err(error) => tracing::warn!("{}", causes(&error)),
            }
        }
    }
}

async fn configure_docker(
    docker: &Docker,
    plan: &Plan,
    bridges: &[String],
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut existing = Vec::new();
    for network in docker.networks().await? {
        if network.is_obsolete(plan) {
            let containers = docker.containers(&network).await?;
            if containers.is_empty() {
                let Err(error) = docker.remove(&network).await else { continue };
                report.problems.push(problem::of_kind(ProblemKind::Leftover)(error));
            } else {
                report.problems.push(still_in_use(&network.name, &containers, plan));
            }
        }
        existing.push(network);
    }
    for network in &plan.networks {
        let result = match existing.iter().find(|found| found.name == network.name) {
            Some(found) if found.implements(network) => Ok(()),
            Some(found) if found.is_obsolete(plan) => continue,
            Some(_) => Err(name_is_taken(&network.name)),
            None => {
                let mtu =
                    kernel::routing().await?.link(DEVICE).context("the WireGuard device is missing")?.mtu;
                docker.create(network, mtu).await.map_err(problem::of_kind(ProblemKind::Docker))
            }
        };
        match result {
            Ok(()) => report.networks.extend([network.name.clone()]),
            Err(problem) => report.problems.push(problem),
        }
    }
    let is_used =
        |bridge: &String| existing.iter().any(|network| network.own_bridge.as_ref() == Some(bridge));
    for bridge in bridges.iter().filter(|bridge| !plan.has_bridge(bridge) && !is_used(bridge)) {
        // Docker has already removed the bridge if it had to create it.
        if kernel::routing().await?.link(bridge).is_some() {
            kernel::change_routing(&[format!("link delete {bridge}")]).await?;
        }
    }
    Ok(())
}

fn log_changes(before: &[Problem], now: &[Problem]) {
    for problem in now.iter().filter(|problem| !before.contains(problem)) {
        tracing::warn!(hint = problem.fix, "{}", problem.message);
    }
    if now.is_empty() && !before.is_empty() {
        tracing::info!("the earlier problems are resolved");
    }
}
