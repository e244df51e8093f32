//! The process of `app-backups.service`.

mod old_copies;
mod workers;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use corediscover_catalog::volume_backups::{Access, Machine, STATE_DIRECTORY, SetName, VolumeCommand};
use corediscover_client::Client;
use corediscover_host::{runtime, web};
use tokio::sync::{Semaphore, watch};

use self::workers::{LocalSet, Workers};
use crate::agent::Agent;
use crate::capture::staging;
use crate::restic::Program;
use crate::{holder, identity, paths, update, upkeep};

const TICK: Duration = Duration::from_secs(1);
/// Changes that are not urgent, such as a machine's return, are noticed after this time.
const FOLLOW_WAIT: Duration = Duration::from_secs(20);
const UPKEEP_INTERVAL: Duration = Duration::from_mins(1);
/// One large upload must not delay all other sets, and many at once would slow the services down.
const ATTEMPTS_AT_ONCE: usize = 2;

/// The state that the threads share.
struct Service {
    agent: Agent,
    node: String,
    address: IpAddr,
    certificate: String,
    /// This machine's part of the table, as it was last read.
    access: watch::Sender<Arc<Access>>,
    attempts: Semaphore,
}

/// Runs the service. It returns after an upgrade, so that systemd starts the new binary.
pub fn run(client: Client) -> anyhow::Result<()> {
    let runtime = runtime::build().context("cannot start the runtime")?;
    let agent = Agent { client, runtime: runtime.handle().clone() };
    let result = start(agent).and_then(|(service, threads)| service.supervise(&threads));
    // The other threads never end.
    std::mem::forget(runtime);
    result
}

fn start(agent: Agent) -> anyhow::Result<(Arc<Service>, Vec<JoinHandle<()>>)> {
    let (node, address) = locate(&agent);
    paths::remove(&Path::new(STATE_DIRECTORY).join(paths::UNFINISHED))?;
    // The index of a staged copy is only in memory, so the copies of the last run are of no use.
    staging::remove_staged_copies()?;
    update::accept_requests()?;
    let listener = agent.runtime.block_on(holder::listen(address))?;
    let service = Arc::new(Service {
        certificate: identity::create(address)?,
        access: watch::Sender::default(),
        attempts: Semaphore::new(ATTEMPTS_AT_ONCE),
        agent,
        node,
        address,
    });
    let own = identity::read()?;
    let serve = move |service: &Service| {
        let Service { agent, access, .. } = service;
        match agent.runtime.block_on(holder::serve(listener, own, agent.clone(), access.subscribe())) {}
    };
    let threads = vec![
        service.spawn::<()>("holder", serve)?,
        service.spawn("table", Service::follow)?,
        service.spawn("upkeep", Service::keep_up)?,
    ];
    tracing::info!("the backup service of {} is running", service.node);
    Ok((service, threads))
}

/// Waits until the agent knows this machine's node name and address.
fn locate(agent: &Agent) -> (String, IpAddr) {
    let attempt = || {
        let node = agent.node()?;
        let peer = agent.follow(&mut 0, FOLLOW_WAIT)?.peers.remove(&node);
        anyhow::Ok((node, peer.context("the scheduler does not list this machine")?.address))
    };
    let mut log = ErrorLog::default();
    loop {
        if let Some(found) = log.check("cannot start yet", attempt()) {
            return found;
        }
        thread::sleep(TICK);
    }
}

/// Logs a recurring error only when its message changes.
#[derive(Default)]
struct ErrorLog(Option<String>);

impl ErrorLog {
    fn check<T>(&mut self, context: &str, result: anyhow::Result<T>) -> Option<T> {
        let message = result.as_ref().err().map(web::message);
        if let Some(message) = message.as_ref().filter(|_| message != self.0) {
            tracing::warn!("{context}: {message}");
        }
        self.0 = message;
        result.ok()
    }
}

impl Service {
    fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> anyhow::Result<JoinHandle<T>> {
        let service = self.clone();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || work(&service))
            .context("cannot start a thread")
    }

    fn access(&self) -> Arc<Access> {
        self.access.borrow().clone()
    }

    /// Backs up the sets that the executor installs.
    fn supervise(self: &Arc<Self>, threads: &[JoinHandle<()>]) -> anyhow::Result<()> {
        let (mut workers, mut log) = (Workers::default(), ErrorLog::default());
        let (mut next_reading, mut known) = (Instant::now(), BTreeSet::new());
        loop {
            if threads.iter().any(JoinHandle::is_finished) {
                bail!("a thread of the backup service has failed");
            }
            let waiting = update::waiting_units();
            // The executor has only just installed the version that waits.
            if Instant::now() >= next_reading || !waiting.is_subset(&known) {
                let has_moved =
                    self.access().peers.get(&self.node).is_some_and(|peer| peer.address != self.address);
                if (has_moved || is_upgraded()) && !workers.is_busy() {
                    tracing::info!("restarting, because the binary or the machine's address has changed");
                    return Ok(());
                }
                if let Some(sets) = log.check("cannot read the installed units", LocalSet::all()) {
                    workers.set_local(sets);
                }
                next_reading = Instant::now() + TICK;
            }
            workers.step(self, &waiting)?;
            known = waiting;
            thread::sleep(TICK / 10);
        }
    }

    fn follow(&self) {
        let (mut index, mut log) = (0, ErrorLog::default());
        loop {
            let round = self.agent.follow(&mut index, FOLLOW_WAIT).and_then(|access| {
                self.access.send_replace(Arc::new(access));
                self.announce()?;
                old_copies::retire(&self.agent, &self.node, &self.access())
            });
            let is_working = log.check("cannot follow the cluster's table", round).is_some();
            thread::sleep(if is_working { TICK / 4 } else { TICK });
        }
    }

    fn announce(&self) -> anyhow::Result<()> {
        let machine = Machine {
            disk: identity::disk()?,
            certificate: self.certificate.clone(),
            problem: Program::find().err().map(|error| web::message(&error)),
        };
        let access = self.access();
        if access.peers.get(&self.node).is_some_and(|peer| peer.machine.as_deref() != Some(&machine)) {
            self.agent.send(&VolumeCommand::Announce { node: self.node.clone(), machine })?;
        }
        Ok(())
    }

    fn keep_up(&self) {
        let (mut local_errors, mut bucket_errors) = (ErrorLog::default(), ErrorLog::default());
        let (mut last_round, mut last_urgent) = (None::<Instant>, Vec::new());
        loop {
            thread::sleep(TICK);
            let access = self.access();
            // An operator waits for the scan after a rebuild, and expects a deletion to free the space.
            let urgent = access.sets.iter().filter(|(_, set)| set.is_deleted || !set.unscanned.is_empty());
            let urgent: Vec<SetName> = urgent.map(|(name, _)| name.clone()).collect();
            if access.place_of(&self.node).is_none()
                || (last_round.is_some_and(|time| time.elapsed() < UPKEEP_INTERVAL) && urgent == last_urgent)
            {
                continue;
            }
            let ownerless = upkeep::bucket::maintain_ownerless(&self.agent, &self.node, &access);
            bucket_errors.check("cannot maintain the bucket", ownerless);
            local_errors.check(
                "cannot maintain the repositories",
                upkeep::local::maintain(&self.agent, &self.node, &access),
            );
            (last_round, last_urgent) = (Some(Instant::now()), urgent);
        }
    }
}

/// The kernel appends a remark to the path of a binary that was replaced.
fn is_upgraded() -> bool {
    std::env::current_exe().is_ok_and(|path| !path.exists())
}
