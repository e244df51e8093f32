//! `corediscover deploy`: turns a Compose project into a revision.

mod translator;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::change::Change;
use corediscover_fleet::commands::session::Session;
use corediscover_host::console::{EXIT_SUCCESS, Usage};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::sealing::warn_if_open;
use serde::Serialize;

use self::translator::Translator;
use super::adoption::{self, Found, Takeover};
use super::connection::Connection;
pub use super::images::ImageOptions;
use super::images::{Builder, Images};
use super::process::ThisProcess;
use super::remote::{Remote, check_releases};
use super::revision::Checked;
use super::ssh::Attempt;
use super::stored_record::StoredRecord;
use super::{Access, Reporter, UNCHANGED, backups, bundles, refusal, spares, submission};
use crate::model::compose::Project;
use crate::model::data::{Claim, LeftBehind, Replacement, upgraded_services};
use crate::model::local::Choice;
use crate::model::plan_summary::PlanSummary;
use crate::model::snapshot::Snapshot;
use crate::model::translate::check_project;
use crate::model::{clashes, enumerate, shared_names};
use crate::workstation::{self, Compose, ProjectOptions};

/// The command's help describes the flags with the same names.
#[derive(Default)]
pub struct Options {
    /// The services to change; all if it is empty.
    pub services: BTreeSet<String>,
    pub dry_run: bool,
    pub adopt: bool,
    pub images: ImageOptions,
    /// Whether questions count as confirmed.
    pub yes: bool,
    pub without_data: BTreeSet<String>,
    /// The paths of `--data`, `--upload`, `--files` and `--tracked`.
    pub choices: BTreeMap<PathBuf, Choice>,
    pub timeout: Duration,
}

impl Options {
    fn selects(&self, service: &str) -> bool {
        self.services.is_empty() || self.services.contains(service)
    }

    fn check(&self, project: &Project) -> anyhow::Result<()> {
        for (names, usage) in
            [(&self.services, "invalid service"), (&self.without_data, "invalid value of --without-data")]
        {
            if let Some(name) = names.iter().find(|name| !project.services.contains_key(*name)) {
                let advice = format!(
                    "its services are {}; --profile selects others",
                    enumerate(project.services.keys())
                );
                return Err(
                    fault(format!("the project has no service {name:?}"), advice).context(Usage(usage))
                );
            }
        }
        Ok(())
    }
}

/// A project on the workstation.
pub(super) struct Source {
    pub project: Project,
    /// The variables that secrets and configs name.
    pub variables: BTreeMap<String, String>,
    pub commit: Option<String>,
}

pub fn run(
    access: &Access,
    project: &ProjectOptions,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let mut notes = Vec::new();
    // Connecting mostly waits for the network, and Compose for the processor. An error in the file is still reported first.
    let (read, attempt) = thread::scope(|scope| {
        let reading = scope.spawn(|| {
            let compose = Compose::find(project)?;
            anyhow::Ok((compose.project(&mut notes)?, compose))
        });
        let attempt = Attempt::new(access, reporter.console);
        (reading.join().unwrap_or_else(|panic| resume_unwind(panic)), attempt)
    });
    for note in notes {
        reporter.console.note(&note);
    }
    let (project, compose) = read?;
    let project = project.map_err(|problems| reporter.refusal(problems))?;
    check_project(&project).map_err(refusal)?;
    options.check(&project)?;
    let source = Source {
        variables: compose.variables(&project)?,
        commit: workstation::commit(&project.directory),
        project,
    };
    if options.dry_run && !options.adopt && !Session::is_possible(&access.machines) {
        return plan_without_cluster(source, options, reporter);
    }
    deploy(&mut attempt.finish(reporter.console)?, &compose, source, options, reporter)
}

pub(super) fn deploy(
    connection: &mut dyn Connection,
    builder: &dyn Builder,
    source: Source,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let mut translator = Translator::new(source, options);
    let prepared = prepare(connection, builder, &mut translator, options, reporter);
    translator.print_notes(reporter);
    let Prepared { mut stored, mut checked } = prepared.context(UNCHANGED)?;
    // Without changes, the command is meant to make the application healthy.
    if let Some(problem) = checked.plan.unavailable.values().next().filter(|_| checked.plan.changes_nothing())
    {
        return Err(refusal(problem.clone()).context(UNCHANGED));
    }
    if let Some(takeover) = &checked.request.adoption {
        takeover.check_proxy(&checked.request.target).context(UNCHANGED)?;
    }
    let remote = Remote::new(connection)?;
    reporter.refuse(checked.unselected_sharers(&remote)).context(UNCHANGED)?;
    checked.check_reach(&remote).context(UNCHANGED)?;
    note_neighbours_and_upgrades(&checked, reporter);
    checked.warn(&remote, reporter);
    checked.unproven = backups::deployment::check(&remote, &checked, reporter).context(UNCHANGED)?;
    checked.compare(&remote, &stored.record);
    if options.dry_run {
        return print_plan(checked.application(), &checked.summary(&remote), reporter);
    }
    if !options.yes {
        confirm(&checked, builder, reporter).context(UNCHANGED)?;
    }
    if !checked.plan.changes_nothing() {
        warn_if_open(&remote.cluster, reporter.console);
    }
    bundles::send(&remote, &checked.request.target, &checked.snapshot, &translator.bundles, reporter)
        .context(UNCHANGED)?;
    backups::deployment::start_service(&remote, &checked, reporter).context(UNCHANGED)?;
    reporter.line(&checked.summary(&remote).text());
    checked.apply(&remote, &mut stored, &translator.sealer, reporter)
}

fn note_neighbours_and_upgrades(Checked { request, snapshot, .. }: &Checked, reporter: &mut Reporter<'_>) {
    let upgraded = Vec::from_iter(upgraded_services(&request.target, snapshot)).join(", ");
    if !upgraded.is_empty() {
        reporter.console.note(&format!(
            "note: this deployment restarts the services of release 0.4 ({upgraded}). From now on, each replica keeps its \
             container through crashes and reboots, and without `restart:` it has finished when it exits with status 0"
        ));
    }
    for note in shared_names::notes(&request.target, snapshot) {
        reporter.console.note(&note);
    }
    if let Some(Takeover { adoption, .. }) = &request.adoption {
        let names = enumerate(adoption.containers.iter().map(|container| &container.name));
        reporter.console.note(&format!(
            "note: this deployment replaces Compose's containers on {}: {names}",
            adoption.node
        ));
    }
}

/// Asks before a deployment that is probably a mistake.
fn confirm(checked: &Checked, builder: &dyn Builder, reporter: &mut Reporter<'_>) -> anyhow::Result<()> {
    let (target, application) = (&checked.request.target, checked.application());
    let replacement = Replacement::of(&checked.before, target);
    if replacement != Replacement::Partial && builder.is_named_after_directory()? {
        let services = checked.before.services.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let doubt = format!(
            "this project is named {application} after its directory, and would replace an application with that name and \
             other services ({services})"
        );
        let answer = reporter
            .console
            .confirm(&format!("warning: {doubt}. It would get that application's volumes. Continue?"));
        if !answer.unwrap_or(replacement != Replacement::All) {
            return Err(fault(
                doubt,
                "if it is another application, give it its own `name:`. Otherwise pass --yes",
            ));
        }
    }
    let starts_empty =
        checked.claims.iter().find(|claim| !claim.has_content && claim.first_content.is_none());
    if let Some(Claim { store, .. }) = starts_empty
        && !LeftBehind::all(&checked.before, target, &checked.snapshot).is_empty()
        && reporter.console.confirm(&format!("The new {store} starts empty. Continue?")) == Some(false)
    {
        return Err(fault(
            "the deployment was cancelled",
            "the warning above shows how to keep using the data",
        ));
    }
    Ok(())
}

struct Prepared {
    stored: StoredRecord,
    checked: Checked,
}

/// Does everything that precedes the first change to the application.
fn prepare(
    connection: &mut dyn Connection,
    builder: &dyn Builder,
    translator: &mut Translator<'_>,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<Prepared> {
    let (application, remote) = (&translator.project.name.clone(), Remote::new(connection)?);
    let mut stored = if options.dry_run {
        StoredRecord::read(&remote, application)
    } else {
        StoredRecord::read_idle(&remote, application, reporter.console)
    }?;
    let mut snapshot = remote.snapshot(application)?;
    // Until then, the machines report neither their memory nor their disks.
    let is_prepared = snapshot.overview.extended && !snapshot.overview.pinnable.is_empty();
    if !is_prepared && !options.dry_run {
        enable(&remote)?;
        snapshot = remote.snapshot(application)?;
    }
    stored.reconcile(&remote, &snapshot, reporter.console);
    match adoption::find(&remote, application, &stored.record, &snapshot, options.adopt)? {
        Found::Nothing => {}
        Found::Adoptable(adoption) => {
            translator.inputs.adopted_networks = adoption.networks();
            translator.adoption = Some(adoption);
        }
        Found::Replaced(adoption) => translator.inputs.adopted_networks = adoption.networks(),
    }
    translator.read_cluster(&remote, &stored.record, &snapshot)?;
    translator.read_files(reporter)?;
    let project = &translator.project.clone();
    let mut images = Images::new(project, &snapshot, options.images, &options.services);
    // This plan finds most problems before a build or a pull takes its time.
    let first = translator.request(remote.process, &mut images, reporter)?;
    if options.dry_run && !is_prepared {
        translator.notes.push("placement is checked only after the cluster's first deployment".to_owned());
        return Ok(Prepared { stored, checked: first.unchecked(snapshot)? });
    }
    // Lost images are pushed again below, so only the second plan may fail for lack of them.
    let has_lost_image =
        images.chosen.values().any(|image| snapshot.overview.is_image_lost(&image.reference));
    let mut assumed = snapshot.clone();
    assumed.overview.pushed.retain(|reference, _| !snapshot.overview.is_image_lost(reference));
    let mut checked = first.check(&remote, &stored, assumed, reporter)?;
    if options.dry_run {
        let built = images.built_services().join(", ");
        translator.notes.extend(
            (!built.is_empty()).then(|| format!("a dry run builds nothing, so {built} may change too")),
        );
        let is_new = |name: &String| !checked.before.services.contains_key(name);
        if !options.adopt && checked.request.target.services.keys().any(is_new) {
            translator
                .notes
                .push("a dry run pulls nothing. A VOLUME in a new image also pins its service".to_owned());
        }
        return Ok(Prepared { stored, checked });
    }
    let adopted_node = translator.adoption.as_ref().map(|adoption| adoption.node.as_str());
    images.resolve(builder, &remote, &snapshot, adopted_node, reporter)?;
    if has_lost_image {
        remove_waiting_replicas(&remote, application, &snapshot)?;
    }
    drop(remote);
    let has_pushed = images.push(builder, connection, &snapshot.overview, reporter.console)?;
    let remote = Remote::new(connection)?;
    if has_pushed
        || has_lost_image
        || images.chosen != translator.inputs.images
        || !checked.plan.changes_nothing()
    {
        translator.read_listeners(&remote, &snapshot);
        let request = translator.request(remote.process, &mut images, reporter)?;
        checked = request.check(&remote, &stored, remote.snapshot(application)?, reporter)?;
    }
    spares::pull(&remote, &checked, &mut images, reporter);
    Ok(Prepared { stored, checked })
}

/// Removes the stateless replicas that wait for a lost image, because all of them would start on the first machine that
/// receives it. The deployment creates them again.
fn remove_waiting_replicas(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
) -> anyhow::Result<()> {
    let overview = &snapshot.overview;
    let stateless = snapshot.replicas(application).filter(|(_, description)| {
        !description.rules.pinned && overview.is_image_lost(&description.image.reference)
    });
    let is_waiting = |name: &String| overview.units.get(name).is_some_and(|unit| unit.copies.is_empty());
    submission::destroy(remote, overview, stateless.map(|(name, _)| name.unit()).filter(is_waiting))
}

/// Makes the cluster store inventories and pins.
fn enable(remote: &Remote<'_>) -> anyhow::Result<()> {
    check_releases(&remote.cluster.extended_overview()?)?;
    remote.cluster.change(vec![Change::EnablePins])?;
    let wait = Duration::from_secs(10);
    remote
        .cluster
        .poll(wait, |overview| remote.nodes(overview).keys().all(|node| overview.pinnable.contains(node)))
        .map(drop)
}

fn plan_without_cluster(
    source: Source,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let options = Options { choices: options.choices.clone(), ..Options::default() };
    let (mut translator, snapshot) = (Translator::new(source, &options), Snapshot::default());
    translator.read_files(reporter)?;
    let project = translator.project.clone();
    let mut images = Images::new(&project, &snapshot, options.images, &options.services);
    let request = translator.request(&ThisProcess, &mut images, reporter)?;
    reporter.refuse(clashes::with_applications(&request.target, &snapshot))?;
    translator.notes.push(
        "no cluster is known, so only the file was checked. A VOLUME in an image also pins its service"
            .to_owned(),
    );
    translator.print_notes(reporter);
    let Checked { request, plan, .. } = request.unchecked(snapshot)?;
    print_plan(&project.name, &PlanSummary::new(&plan, &request.target, &BTreeMap::new(), &[]), reporter)
}

fn print_plan(application: &str, summary: &PlanSummary, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
    #[derive(Serialize)]
    struct Document<'a> {
        application: &'a str,
        outcome: &'static str,
        #[serde(flatten)]
        summary: &'a PlanSummary,
    }
    reporter
        .result(&Document { application, outcome: "planned", summary }, &summary.text())
        .map(|()| EXIT_SUCCESS)
}
