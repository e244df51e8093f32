//! `network run`: applies the plan to the kernel and to Docker whenever it changes, and repairs both at intervals.
//!
//! The followers, the kernel and Docker each have a loop, so that a Docker that hangs cannot delay the firewall rules.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::{DEVICE, RequestedSettings};
use corediscover_client::Client;
use corediscover_host::files::{create_private_folder, read_if_there};
use corediscover_host::hint::causes;
use corediscover_host::signals::{ignore_hangup, stop_request};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::configuration::Kernel;
use crate::directory::{self, Listing};
use crate::docker::Docker;
use crate::follower::{Follower, Target};
use crate::machine::{Machine, Report, State, require_root};
use crate::model::docker::{name_is_taken, still_in_use};
use crate::model::plan::Plan;
use crate::model::stable;
use crate::model::status::{Problem, ProblemKind};
use crate::resolver::{self, Resolver};
use crate::{kernel, problem};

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
pub async fn run(client: &Client, machine: &Machine, options: Options) -> anyhow::Result<()> {
    let sockets = resolver::inherited();
    let stop = stop_request(ignore_hangup)?;
    require_root()?;
    create_private_folder(&machine.state_dir)?;
    let _lock = machine.lock().await?;
    let state = load_or_generate(machine)?;
    let (private_key, public_key, plan) = (state.private_key()?, state.public_key()?, state.plan()?);
    let (listing, listings) = watch::channel(Listing::new(machine.load_directory()));
    let mut resolver = Resolver::start(machine, listings.clone());
    if let Some(plan) = &plan {
        resolver.take_over(plan, sockets);
    }
    let (target, targets) = watch::channel(Target { plan, problem: None });
    let (round, rounds) = watch::channel(KernelRound::default());
    let follower = Follower { client, machine, requested: options.settings, state, public_key, target };
    let mut kernel = Kernel { private_key, mtu: options.mtu, forwarded: None };
    tokio::select! {
        _ = stop => {}
        never = follower.run() => never,
        never = directory::follow(client, listing) => never,
        never = directory::store(machine, listings.clone()) => never,
        never = maintain_kernel(machine, &mut kernel, &mut resolver, targets, listings, round) => never,
        never = maintain_docker(machine, rounds) => never,
    }
    resolver.hand_over().await;
    Ok(())
}

/// Configures the kernel once from the stored state, for a unit that cannot start [`run`].
pub async fn restore(machine: &Machine) -> anyhow::Result<()> {
    drop(resolver::inherited());
    if machine.load()?.is_none() {
        return Ok(());
    }
    let _lock = machine.lock().await?;
    let state = load_or_generate(machine)?;
    let Some(plan) = state.plan()? else { return Ok(()) };
    // An existing device may have an MTU that the operator chose.
    let mtu = kernel::routing().await?.link(DEVICE).map(|device| device.mtu);
    let mut kernel = Kernel { private_key: state.private_key()?, mtu, forwarded: None };
    let targets = stable::targets(&plan, &machine.load_directory());
    kernel.configure(&plan, targets, &mut Vec::new()).await.map(drop).map_err(problem::into_error)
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
    machine: &Machine,
    kernel: &mut Kernel,
    resolver: &mut Resolver,
    mut targets: watch::Receiver<Target>,
    mut listings: watch::Receiver<Arc<Listing>>,
    rounds: watch::Sender<KernelRound>,
) -> ! {
    let mut is_starting = true;
    loop {
        let Target { plan, problem } = targets.borrow_and_update().clone();
        let mut round = KernelRound { problems: Vec::from_iter(problem), ..KernelRound::default() };
        if let Some(plan) = &plan {
            let forwards = stable::targets(plan, &listings.borrow_and_update().directory);
            match kernel.configure(plan, forwards, &mut round.problems).await {
                Ok(bridges) => {
                    (round.applied, round.bridges) = (Some(plan.clone()), bridges);
                    let listening = resolver.follow(plan);
                    let recorded = machine.set_has_resolver(listening.is_ok());
                    round.problems.extend(
                        listening.and(recorded).err().map(problem::of_kind(ProblemKind::Applications)),
                    );
                }
                Err(problem) => {
                    round.problems.push(problem);
                    // Existing containers need their names all the same. A missing bridge follows from the problem.
                    drop(resolver.follow(plan));
                }
            }
        }
        rounds.send_replace(round);
        // Docker waits for this, and must also start if the network is broken.
        if std::mem::take(&mut is_starting)
            && let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready])
        {
            tracing::warn!(%error, "cannot notify systemd");
        }
        let next_repair = Instant::now() + REPAIR_INTERVAL;
        loop {
            tokio::select! {
                Ok(()) = targets.changed() => break,
                () = sleep_until(next_repair) => break,
                Ok(()) = listings.changed() => {}
            }
            let Some(plan) = &plan else { continue };
            let forwards = stable::targets(plan, &listings.borrow_and_update().directory);
            // A whole round tries again, and reports the error.
            if kernel.forward(plan, forwards).await.is_err() {
                break;
            }
        }
    }
}

async fn maintain_docker(machine: &Machine, mut rounds: watch::Receiver<KernelRound>) -> ! {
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
