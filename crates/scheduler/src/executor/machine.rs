//! One step of the executor: checks the plan, observes systemd and the agent, and applies the resulting actions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::metadata::{Metadata, parse_pairs};
use corediscover_base::unit_file::lines;
use corediscover_catalog::network::RESOLVER;
use corediscover_catalog::schedule::inventory::{
    APPLICATIONS, ATTACHMENTS, CONTAINER_FORMAT_2, IMAGES, Inventory, LASTING_CONTAINERS, REPLICA_RULES,
    VOLUME_BACKUPS, WITHOUT_RESOLVER,
};
use corediscover_catalog::schedule::jobs;
use corediscover_catalog::schedule::messages::{Assignment, Health, Plan, Report};
use corediscover_catalog::schedule::signer::Signer;
use corediscover_catalog::schedule::{
    HEARTBEAT_INTERVAL, LEASE, METADATA_FILE, SIGNERS_FILE, STATE_DIRECTORY,
};
use corediscover_client::Client;
use corediscover_host::files::read_text;
use corediscover_host::hint::causes;
use corediscover_host::interfaces;
use corediscover_host::machine_id;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::attachments::Fetcher;
use super::file_store::Digests;
use super::heartbeats::Contact;
use super::image_list::ImageList;
use super::images::Puller;
use super::jobs::Jobs;
use super::logs::Logs;
use super::observer::Observer;
use super::trust::{Trust, read_signers};
use super::unit_events::UnitEvents;
use super::unit_files::{self, UnitFiles};
use super::upkeep::{LocalUnit, LocalUnits};
use super::{BUSY_INTERVAL, ErrorLog, kill, local_services, logins, markers, memory, systemd};
use crate::model::attach::seal::attachment_digest;
use crate::model::executor::{Availability, Executor, Fence, ImageRequest, Inputs, Installed, Observed};
use crate::run_files;

/// Units that start together cause many events, and a step costs more with each unit.
const DEBOUNCE: Duration = Duration::from_millis(32);
/// Every heartbeat contains the metadata.
const METADATA_BYTES_MAX: usize = 8 << 10;

/// A plan whose signatures were checked against `signers`.
struct CheckedPlan {
    plan: Arc<Plan>,
    signers: Vec<Signer>,
    assignments: BTreeMap<String, Assignment>,
    refusals: BTreeMap<String, String>,
    attachments: Digests,
}

pub(super) struct Machine<'a> {
    client: &'a Client,
    /// The end of the lease or the time of the next kill, while an exclusive unit may be running.
    deadline: &'a watch::Sender<Option<Instant>>,
    began: Instant,
    trust: Trust,
    files: UnitFiles,
    executor: Executor,
    fence: Fence,
    observer: Observer,
    events: UnitEvents,
    images: Jobs<ImageRequest, ()>,
    preparations: Jobs<ImageRequest, Availability>,
    image_list: &'a Arc<ImageList>,
    fetcher: Fetcher,
    logs: Logs,
    /// The records in the file.
    saved: Vec<Installed>,
    checked: Option<CheckedPlan>,
    report: Report,
    read_errors: ErrorLog,
    write_errors: ErrorLog,
    marker_errors: ErrorLog,
}

/// The resolver has its own address while it serves containers.
fn report_resolver(inventory: &mut Inventory) {
    if interfaces::addresses().is_ok_and(|all| all.iter().all(|(_, address)| *address != RESOLVER)) {
        inventory.abilities.insert(WITHOUT_RESOLVER.to_owned());
    } else {
        inventory.abilities.remove(WITHOUT_RESOLVER);
    }
}

impl<'a> Machine<'a> {
    pub(super) fn open(
        client: &'a Client,
        deadline: &'a watch::Sender<Option<Instant>>,
        image_list: &'a Arc<ImageList>,
    ) -> anyhow::Result<Self> {
        let saved = unit_files::read_records()?;
        let machine_id = machine_id::read(Path::new(machine_id::MACHINE_ID_FILE))?.to_string();
        let mut inventory = Inventory {
            abilities: [
                APPLICATIONS,
                ATTACHMENTS,
                CONTAINER_FORMAT_2,
                IMAGES,
                LASTING_CONTAINERS,
                REPLICA_RULES,
                VOLUME_BACKUPS,
                jobs::ABILITY,
            ]
            .map(str::to_owned)
            .into(),
            memory: memory::read(),
            ..Inventory::default()
        };
        report_resolver(&mut inventory);
        Ok(Self {
            client,
            deadline,
            began: Instant::now(),
            trust: Trust::open(Path::new(STATE_DIRECTORY))?,
            files: UnitFiles::open()?,
            executor: Executor::resume(saved.clone()).with_preparation(),
            fence: Fence::default(),
            observer: Observer::default(),
            events: UnitEvents::open(),
            images: Jobs::default(),
            preparations: Jobs::default(),
            image_list,
            fetcher: Fetcher::open(),
            logs: Logs::default(),
            saved,
            checked: None,
            // Reporting no metadata because of a damaged file would make units move.
            report: Report { machine_id, metadata: read_metadata()?, inventory, ..Report::default() },
            read_errors: ErrorLog::default(),
            write_errors: ErrorLog::default(),
            marker_errors: ErrorLog::default(),
        })
    }

    /// Waits until the next step is likely to make progress, and at most for a heartbeat's interval.
    pub(super) async fn until_next_step(&mut self) {
        // A step that has failed would fail again at once.
        if self.report.problem.is_some() {
            return sleep(HEARTBEAT_INTERVAL).await;
        }
        let now = self.began.elapsed();
        let is_checking = self.executor.preparations(now).iter().any(|request| !request.must_pull);
        let is_busy = self.executor.is_busy() || self.fetcher.is_busy || is_checking;
        let interval = if is_busy { BUSY_INTERVAL } else { HEARTBEAT_INTERVAL };
        let delay = self.executor.time_to_progress(now).map_or(interval, |time| time.min(interval));
        let units = self.executor.units_to_observe();
        tokio::select! {
            () = sleep(delay) => {}
            () = self.events.next(&units) => {}
            () = self.fetcher.finish() => {}
            () = self.preparations.finish() => {}
            () = self.images.finish() => {}
        }
        sleep(DEBOUNCE).await;
    }

    /// Returns `None` until the machine has a plan.
    pub(super) fn local_units(&self) -> Option<LocalUnits> {
        let assigned = self.checked.as_ref()?.assignments.values();
        // An installed version takes precedence, because only its signature is known to be valid.
        let assigned = assigned.map(|one| (one, None));
        let installed =
            self.saved.iter().map(|one| (&one.assignment, self.report.units.get(&one.assignment.unit.name)));
        let units = assigned.chain(installed).map(|(Assignment { unit, .. }, state)| {
            let local = LocalUnit {
                file: unit.clone(),
                is_active: state.is_some_and(|state| state.active == "active"),
                is_ready: state.is_some_and(|state| state.health == Health::Ready),
            };
            (unit.name.clone(), local)
        });
        Some(units.collect())
    }

    pub(super) fn set_images(&mut self, images: &BTreeSet<String>) {
        let known = &mut self.report.inventory.images;
        if known != images {
            self.executor.images_appeared(&(images - known));
            known.clone_from(images);
        }
    }

    /// No error keeps the later parts of a step from running, so that units can always be stopped.
    pub(super) async fn step(&mut self, contact: &Contact, latest: &watch::Receiver<Contact>) -> Report {
        let signers = read_signers(Path::new(SIGNERS_FILE));
        let allowed = signers.as_deref().unwrap_or_default();
        self.report.signers = allowed.iter().map(Signer::fingerprint).collect();
        let checked = contact.plan.as_ref().map_or(Ok(()), |plan| self.check(plan, allowed));
        let metadata = read_metadata().map(|metadata| self.report.metadata = metadata);
        let saved = self.trust.save();
        // Heartbeats continue while systemd is slow to respond, so the lease is read when it is needed.
        let lease_end = || contact.renewed_lease_end(&latest.borrow()).filter(|_| checked.is_ok());
        let applied = self.apply(lease_end).await;
        self.marker_errors.check("pinned units may not run here", markers::update(&mut self.report.markers));
        self.report.unmanaged = unit_files::unmanaged();
        self.report.problem =
            signers.and(checked).and(metadata).and(saved).and(applied).as_ref().err().map(causes);
        self.report.clone()
    }

    fn check(&mut self, plan: &Arc<Plan>, signers: &[Signer]) -> anyhow::Result<()> {
        if self.checked.as_ref().is_some_and(|last| Arc::ptr_eq(&last.plan, plan) && last.signers == signers)
        {
            return Ok(());
        }
        let is_first = self.checked.is_none();
        let known = self.checked.take().map_or_default(|last| last.refusals);
        self.trust.join(&plan.cluster)?;
        let assignments: BTreeMap<String, Assignment> =
            plan.units.iter().map(|one| (one.unit.name.clone(), one.clone())).collect();
        let (mut refusals, mut attachments) = (BTreeMap::new(), Digests::new());
        for (name, assignment) in &assignments {
            if is_first && self.trust.has_accepted(name) {
                self.executor.assume_has_run(name);
            }
            match self
                .trust
                .accept(&assignment.unit, signers)
                .and_then(|()| attachment_digest(&assignment.unit))
            {
                Ok(digest) => attachments.extend(digest.map(|digest| (name.clone(), digest))),
                Err(reason) => {
                    if known.get(name) != Some(&reason) {
                        tracing::warn!("refusing {name:?}: {reason}");
                    }
                    refusals.insert(name.clone(), reason);
                }
            }
        }
        self.checked = Some(CheckedPlan {
            plan: plan.clone(),
            signers: signers.to_vec(),
            assignments,
            refusals,
            attachments,
        });
        Ok(())
    }

    /// Adds the reasons that can disappear while the plan stays the same.
    fn refusals(&self) -> BTreeMap<String, String> {
        let Some(checked) = &self.checked else { return BTreeMap::new() };
        let reason = |(name, Assignment { unit, .. }): (&String, &Assignment)| {
            let unsaved =
                || (!self.trust.is_saved(unit)).then(|| "its version cannot be saved to disk".to_owned());
            Some((
                name.clone(),
                checked.refusals.get(name).cloned().or_else(unsaved).or_else(|| self.files.obstacle(unit))?,
            ))
        };
        checked.assignments.iter().filter_map(reason).collect()
    }

    async fn observe(
        &mut self,
        names: &[String],
        lease_end: Option<Instant>,
    ) -> anyhow::Result<BTreeMap<String, Observed>> {
        // The lease can end before the step uses the result.
        let has_lease = lease_end.is_some_and(|end| Instant::now() + LEASE / 2 < end);
        let assignments = self.checked.as_ref().map(|checked| &checked.assignments);
        let changing = self.executor.changing_units(assignments, has_lease);
        self.observer.observe(names, &changing).await
    }

    fn read_run_files(&mut self, names: &[String]) {
        let time = jiff::Timestamp::now().as_second();
        let statuses = names.iter().filter_map(|name| Some((name.clone(), run_files::read_status(name)?)));
        self.executor.set_run_statuses(&statuses.collect(), time);
        let scheduled = names.iter().filter(|name| jobs::is_scheduled(name));
        let runs = scheduled.filter_map(|name| Some((name.clone(), run_files::read_job_runs(name)?)));
        self.executor.set_job_runs(&runs.collect(), time);
    }

    fn finish_image_jobs(&mut self) {
        for (request, result) in self.images.take_finished() {
            self.executor.finish_request(&request, result, self.began.elapsed());
        }
        for (request, result) in self.preparations.take_finished() {
            self.executor.finish_preparation(
                &request,
                result.unwrap_or(Availability::Unknown),
                self.began.elapsed(),
            );
        }
    }

    fn start_image_jobs(&mut self) {
        let puller = |request: &ImageRequest| {
            let assignment = self.checked.as_ref().and_then(|checked| checked.assignments.get(&request.unit));
            let environment = assignment.map_or_default(|next| logins::environment(&next.unit));
            let receipt = assignment.and_then(|next| super::images::receipt_of(&next.unit));
            let content = assignment.and_then(|next| super::images::content_of(&next.unit));
            Puller { list: self.image_list.clone(), environment, receipt, content }
        };
        self.images.run_only(self.executor.image_requests(), |request| puller(&request).obtain(request));
        let due = self.executor.preparations(self.began.elapsed());
        self.preparations.run_only(due, |request| puller(&request).prepare(request));
    }

    async fn apply(&mut self, read_lease_end: impl Fn() -> Option<Instant>) -> anyhow::Result<()> {
        self.finish_image_jobs();
        let refusals = self.refusals();
        let mut attachments = self.checked.as_ref().map_or_default(|checked| checked.attachments.clone());
        attachments.retain(|name, _| !refusals.contains_key(name));
        self.fetcher.receive(&mut self.executor, &attachments);
        let names = Vec::from_iter(self.executor.units_to_observe());
        let services =
            if names.is_empty() { Ok(Vec::new()) } else { local_services::read(self.client).await };
        let services = self.read_errors.check("cannot read the agent's services", services);
        let observed = self.observe(&names, read_lease_end()).await?;
        // A unit writes its status before it exits, so the statuses are read after systemd's states.
        self.read_run_files(&names);
        let lease_end = read_lease_end();
        let inputs = Inputs {
            systemd: &observed,
            now: self.began.elapsed(),
            assignments: self.checked.as_ref().map(|checked| &checked.assignments),
            refusals: &refusals,
            has_lease: lease_end.is_some_and(|end| Instant::now() < end),
            services: services.as_deref(),
        };
        // After an error, the next step begins from the same state.
        let mut executor = self.executor.clone();
        let actions = executor.step(&inputs);
        let [stop, start] = [actions.stop, actions.start].map(Vec::from_iter);
        unit_files::set_leases(&actions.leased)?;
        if !stop.is_empty() {
            tracing::info!(has_lease = inputs.has_lease, "stopping {}", stop.join(" "));
        }
        let stopped = systemd::stop(&stop).await;
        let expired = systemd::stop_at_once(&Vec::from_iter(actions.expired)).await;
        let overdue =
            self.fence.step(&self.executor, &inputs, lease_end.map(|end| end.duration_since(self.began)));
        for unit in
            overdue.iter().filter(|unit| inputs.systemd.get(&unit.name).is_some_and(|found| !found.is_down()))
        {
            tracing::warn!("killing {}, which is exclusive and has not stopped in time", unit.name);
        }
        kill::now(&overdue).await;
        expired?;
        let next_kill = self.fence.deadline().map(|time| self.began + time);
        self.deadline.send_replace(
            lease_end.filter(|_| !actions.leased.is_empty()).into_iter().chain(next_kill).min(),
        );
        self.fetcher.sync(self.client, &executor, &attachments);
        self.files.sync(&executor.installed().cloned().collect::<Vec<_>>()).await?;
        if !start.is_empty() {
            tracing::info!("starting {}", start.join(" "));
        }
        systemd::reset(&start).await;
        if systemd::start(&start).await.is_err() {
            // Only separate calls show which units systemd rejects.
            for name in &start {
                if let Err(error) = systemd::start(std::slice::from_ref(name)).await {
                    executor.start_failed(name, causes(&error), inputs.now);
                }
            }
        }
        let records: Vec<Installed> = executor.installed().cloned().collect();
        if records != self.saved {
            unit_files::save_records(&records)?;
            self.saved = records;
        }
        let mut states = executor.states(&inputs);
        self.logs.attach(&mut states, &self.report.units, &self.saved);
        self.report.units = states;
        self.report.epoch = self.checked.as_ref().map_or(0, |checked| checked.plan.epoch);
        self.report.inventory.failed_pulls = executor.failed_pulls();
        report_resolver(&mut self.report.inventory);
        self.executor = executor;
        self.start_image_jobs();
        let withdrawn =
            local_services::withdraw(self.client, &services.unwrap_or_default(), &actions.withdrawn).await;
        self.write_errors.check("cannot change the maintenance mode of services", withdrawn);
        stopped
    }
}

fn read_metadata() -> anyhow::Result<Metadata> {
    let path = Path::new(METADATA_FILE);
    let text = if path.exists() { read_text(path)? } else { String::new() };
    let mut metadata = Metadata::new();
    for (number, line) in
        (1..).zip(lines(&text).map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
    {
        let pairs = parse_pairs(line).with_context(|| format!("{METADATA_FILE}: line {number}"))?;
        metadata.extend(pairs.iter().map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())));
    }
    anyhow::ensure!(
        text.len() <= METADATA_BYTES_MAX,
        "{METADATA_FILE} is limited to {METADATA_BYTES_MAX} bytes"
    );
    Ok(metadata)
}
