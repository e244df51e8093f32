//! `corediscover deploy`: turns a Compose project into a revision.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::change::Change;
use corediscover_fleet::commands::session::Session;
use corediscover_host::console::{Console, EXIT_SUCCESS, Usage};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::sealing::{Sealer, warn_if_open};
use serde_json::json;

use super::connection::Connection;
pub use super::images::ImageOptions;
use super::images::{Builder, Images};
use super::ledger::Ledger;
use super::process::{Process, ThisProcess};
use super::remote::{Remote, UPGRADE, check_abilities, machines_with_release_0_4};
use super::revision::{Checked, Request};
use super::ssh::connect;
use super::{Access, Reporter, UNCHANGED, containers, refusal, spares, submission};
use crate::model::compose::Project;
use crate::model::data::{
    Claim, DataOptions, LeftBehind, Replacement, services_that_gain_draining, upgraded_services,
};
use crate::model::plan::Plan;
use crate::model::record::Revision;
use crate::model::snapshot::Snapshot;
use crate::model::summary::PlanRow;
use crate::model::target::{Service, Target};
use crate::model::translate::{Choice, Inputs, check_application, local_paths, translate};
use crate::model::{clashes, shared_names};
use crate::workstation::{Compose, ProjectOptions, read_local};

/// The command's help describes the flags with the same names.
pub struct Options {
    pub dry_run: bool,
    pub images: ImageOptions,
    /// Whether questions count as confirmed.
    pub yes: bool,
    pub without_data: BTreeSet<String>,
    /// The paths of `--data`, `--upload` and `--files`.
    pub choices: Vec<(PathBuf, Choice)>,
    pub timeout: Duration,
}

struct Translator<'a> {
    project: &'a Project,
    inputs: Inputs,
    sealer: Sealer,
    notes: Vec<String>,
    data: DataOptions,
}

impl<'a> Translator<'a> {
    fn new(project: &'a Project, inputs: Inputs) -> Self {
        Self { project, inputs, sealer: Sealer::default(), notes: Vec::new(), data: DataOptions::default() }
    }

    fn target(
        &mut self,
        process: &dyn Process,
        images: &mut Images<'_>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Target> {
        self.inputs.images.clone_from(&images.chosen);
        let translation = match translate(self.project, &self.inputs) {
            Ok(translation) => translation,
            Err(problems) => return reporter.refuse(problems).map(|()| Target::default()),
        };
        self.notes = translation.notes;
        (self.data.volumes, self.data.first_contents) = (translation.volumes, translation.first_contents);
        let mut target = Target { application: self.project.name().to_owned(), services: BTreeMap::new() };
        for (name, mut translated) in translation.services {
            translated.attachments.logins.extend(images.login(&name)?);
            let sealed = self.sealer.seal_with(
                &target.unit(&name, "1").unit(),
                &translated.text,
                Some(&translated.attachments),
                || process.random(),
            );
            let sealed = sealed.with_context(|| format!("services.{name}"))?;
            target.services.insert(name, Service::new(&translated, sealed));
        }
        Ok(target)
    }

    fn request(
        &mut self,
        remote: &Remote<'_>,
        images: &mut Images<'_>,
        options: &Options,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Request> {
        let target = self.target(remote.process, images, reporter)?;
        let data = DataOptions { without_data: options.without_data.clone(), ..self.data.clone() };
        Ok(Request {
            action: "deploy".to_owned(),
            target,
            runs_jobs: true,
            only: None,
            data,
            timeout: options.timeout,
        })
    }

    /// Sets the inputs that depend on the cluster.
    fn read_cluster(
        &mut self,
        remote: &Remote<'_>,
        snapshot: &Snapshot,
        console: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let application = self.project.name();
        self.inputs.domain = remote.connection.domain();
        let versions = snapshot.versions(application).into_iter().map(|(_, version)| version);
        let anchors = snapshot.anchors(application).filter(|(name, _)| !snapshot.untrusted.contains(*name));
        self.inputs.earlier = versions.chain(anchors.map(|(_, anchor)| anchor)).cloned().collect();
        self.sealer = Sealer::new(
            &remote.cluster,
            snapshot.units(application).map(|(name, _)| &snapshot.files[&name.unit()]),
        )?;
        if self.project.local_mounts().any(|(_, mount)| mount["read_only"] != true) {
            self.inputs.changed_files = containers::changed_files(remote, application, snapshot)?;
        }
        // An application that already has lasting containers keeps them, and they avoid the outdated machines.
        let outdated = machines_with_release_0_4(&snapshot.overview);
        if snapshot.overview.extended
            && !outdated.is_empty()
            && !self.inputs.earlier.iter().any(|version| version.is_lasting)
        {
            self.inputs.is_for_release_0_4 = true;
            console.note(&format!(
                "WARNING: as with release 0.4, each start creates a new container, because of the release on {}; {UPGRADE}",
                outdated.join(", ")
            ));
        }
        Ok(())
    }

    fn print_notes(&self, reporter: &mut Reporter<'_>) {
        self.notes.iter().for_each(|note| reporter.console.note(&format!("note: {note}")));
    }
}

fn read_inputs(compose: &Compose<'_>, project: &Project, options: &Options) -> anyhow::Result<Inputs> {
    let paths: BTreeMap<_, _> =
        local_paths(project).into_iter().map(|path| (path.clone(), read_local(&path))).collect();
    let mut choices = BTreeMap::new();
    for (path, choice) in &options.choices {
        let is_same = |known: &&PathBuf| {
            let real = known.canonicalize().ok();
            **known == project.directory.join(path)
                || Path::new(&project.relative(known)) == path
                || [project.directory.join(path), path.clone()]
                    .iter()
                    .any(|one| real.is_some() && one.canonicalize().ok() == real)
        };
        let known = paths.keys().find(is_same).ok_or_else(|| {
            let error = fault(
                format!("no service mounts {}", path.display()),
                "write the path as it is in the Compose file",
            );
            error.context(Usage("invalid value of --data, --upload or --files"))
        })?;
        choices.insert(project.relative(known), *choice);
    }
    if let Some(name) =
        options.without_data.iter().find(|name| project.services().all(|(other, _)| other != *name))
    {
        let error =
            fault(format!("the project has no service {name}"), "name the service whose data is missing");
        return Err(error.context(Usage("invalid value of --without-data")));
    }
    Ok(Inputs {
        domain: "consul".to_owned(),
        paths,
        variables: compose.variables(project)?,
        choices,
        ..Inputs::default()
    })
}

pub fn run(
    access: &Access,
    project: &ProjectOptions,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let compose = Compose::find(project)?;
    let project = compose.project(reporter.console)?;
    check_application(project.name()).map_err(refusal)?;
    let inputs = read_inputs(&compose, &project, options)?;
    if options.dry_run && !Session::is_possible(&access.machines) {
        return plan_without_cluster(&mut Translator::new(&project, inputs), reporter);
    }
    deploy(&mut connect(access, reporter.console)?, &compose, &project, inputs, options, reporter)
}

/// Deploys a project whose files have been read.
pub(super) fn deploy(
    connection: &mut dyn Connection,
    builder: &dyn Builder,
    project: &Project,
    inputs: Inputs,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let mut translator = Translator::new(project, inputs);
    let prepared = prepare(connection, builder, &mut translator, options, reporter);
    translator.print_notes(reporter);
    let (mut ledger, checked) = prepared.context(UNCHANGED)?;
    let remote = Remote::new(connection)?;
    let upgraded = Vec::from_iter(upgraded_services(&checked.request.target, &checked.snapshot)).join(", ");
    if !upgraded.is_empty() {
        reporter.console.note(&format!(
            "note: this deployment restarts the services of release 0.4 ({upgraded}). From now on, each replica keeps its \
             container through crashes and reboots, and without `restart:` it has finished when it exits with status 0"
        ));
    }
    let renewed =
        Vec::from_iter(services_that_gain_draining(&checked.request.target, &checked.snapshot)).join(", ");
    if !renewed.is_empty() {
        reporter.console.note(&format!(
            "note: this deployment restarts {renewed}, to give them stable addresses and draining"
        ));
    }
    for note in shared_names::notes(&checked.request.target, &checked.snapshot) {
        reporter.console.note(&note);
    }
    checked.warn(&remote, reporter);
    if options.dry_run {
        return print_plan(&checked.plan, &checked.request.target, reporter);
    }
    if !options.yes {
        confirm(&checked, builder, reporter).context(UNCHANGED)?;
    }
    if !checked.plan.changes_nothing() {
        warn_if_open(&remote.cluster, reporter.console);
    }
    checked.apply(&remote, &mut ledger, &translator.sealer, reporter)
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
            .confirm(&format!("WARNING: {doubt}. It would get that application's volumes. Continue?"));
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

/// Does everything that precedes the first change to the application.
fn prepare(
    connection: &mut dyn Connection,
    builder: &dyn Builder,
    translator: &mut Translator<'_>,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<(Ledger, Checked)> {
    let (application, remote) = (translator.project.name(), Remote::new(connection)?);
    let mut ledger = if options.dry_run {
        Ledger::read(&remote, application)
    } else {
        Ledger::read_idle(&remote, application, reporter.console)
    }?;
    let mut snapshot = remote.snapshot(application)?;
    // Until then, the machines report neither their memory nor their disks.
    let is_prepared = snapshot.overview.extended && !snapshot.overview.pinnable.is_empty();
    if !is_prepared && !options.dry_run {
        enable(&remote)?;
        snapshot = remote.snapshot(application)?;
    }
    ledger.reconcile(&remote, &snapshot, reporter.console);
    translator.read_cluster(&remote, &snapshot, reporter.console)?;
    let mut images = Images::new(translator.project, &snapshot, options.images);
    // This plan finds most problems before a build or a pull takes its time.
    let first = translator.request(&remote, &mut images, options, reporter)?;
    if options.dry_run && !is_prepared {
        translator.notes.push("placement is checked only after the cluster's first deployment".to_owned());
        return Ok((ledger, first.unchecked(snapshot)?));
    }
    check_abilities(&snapshot.overview)?;
    // Lost images are pushed again below, so only the second plan may fail for lack of them.
    let has_lost_image =
        images.chosen.values().any(|image| snapshot.overview.is_image_lost(&image.reference));
    let mut assumed = snapshot.clone();
    assumed.overview.pushed.retain(|reference, _| !snapshot.overview.is_image_lost(reference));
    let checked = first.check(&remote, &ledger, assumed, reporter)?;
    if options.dry_run {
        let built = images.built_services().join(", ");
        translator.notes.extend(
            (!built.is_empty()).then(|| format!("a dry run builds nothing, so {built} may change too")),
        );
        return Ok((ledger, checked));
    }
    images.resolve(builder, &remote, &snapshot, reporter)?;
    if has_lost_image {
        remove_waiting_replicas(&remote, application, &snapshot)?;
    }
    drop(remote);
    let has_pushed = images.push(builder, connection, &snapshot.overview, reporter.console)?;
    if !has_pushed
        && !has_lost_image
        && images.chosen == translator.inputs.images
        && checked.plan.changes_nothing()
    {
        spares::pull(
            &Remote::new(connection)?,
            &checked.request.target,
            &checked.snapshot,
            &mut images,
            reporter,
        );
        return Ok((ledger, checked));
    }
    let remote = Remote::new(connection)?;
    let request = translator.request(&remote, &mut images, options, reporter)?;
    let checked = request.check(&remote, &ledger, remote.snapshot(application)?, reporter)?;
    spares::pull(&remote, &checked.request.target, &checked.snapshot, &mut images, reporter);
    Ok((ledger, checked))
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
    check_abilities(&remote.cluster.extended_overview()?)?;
    remote.cluster.change(vec![Change::EnablePins])?;
    let wait = Duration::from_secs(10);
    remote
        .cluster
        .poll(wait, |overview| {
            remote.nodes(overview).iter().all(|(node, _)| overview.pinnable.contains(node))
        })
        .map(drop)
}

fn plan_without_cluster(translator: &mut Translator<'_>, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
    let snapshot = Snapshot::default();
    let target = translator.target(
        &ThisProcess,
        &mut Images::new(translator.project, &snapshot, ImageOptions::default()),
        reporter,
    )?;
    reporter.refuse(clashes::with_applications(&target, &snapshot))?;
    translator.notes.push(
        "no cluster is known, so only the file was checked. A VOLUME in an image also pins its service"
            .to_owned(),
    );
    translator.print_notes(reporter);
    print_plan(
        &Plan::new(&target, &Revision::default(), &snapshot, &|_| true).map_err(refusal)?,
        &target,
        reporter,
    )
}

fn print_plan(plan: &Plan, target: &Target, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
    let rows = PlanRow::all(plan, target);
    let document = json!({"application": target.application, "outcome": "planned", "plan": rows});
    reporter.result(&document, &PlanRow::table(&rows)).map(|()| EXIT_SUCCESS)
}
