//! `fleet submit`, `load` and `start` with the scheduler: signs unit files and writes them to the cluster's table.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::unit_file::template_of;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::attachments::{Attachments, depends_on_instance, has_declarations};
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{CopyView, MachineView, Overview};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::{WithHint as _, fault};

use super::cluster::{Cluster, check_adopted};
use super::progress::{finish_with, qualified, result_line};
use super::report::report_failure;
use super::sealing::{Sealer, warn_if_open};
use super::signers::{self, KeyFiles};
use super::{pins, rollout};
use crate::model::attach::seal::{digest_of, is_equal_without_digest};
use crate::signing::signing_keys;

/// How far a version in the table may be ahead of this machine's clock, in milliseconds.
const CLOCK_SKEW_MAX: u64 = 7 * 24 * 3_600_000;

pub struct Options {
    pub desired: Phase,
    pub replace: bool,
    /// Stop the old copy first, even if the unit has `StartFirst=true`.
    pub stop_first: bool,
    /// `None` for `--no-block`.
    pub wait: Option<Duration>,
}

/// A unit that the user named.
#[derive(Default)]
pub struct RequestedUnit {
    pub name: String,
    /// The file's content, if the argument was a file.
    pub file: Option<String>,
    /// Whether that file is the unit's template.
    pub is_from_template: bool,
    /// The path of that file; `None` for generated content.
    pub path: Option<PathBuf>,
    /// The files and logins that belong to `file`. The deployment chooses their salt.
    pub attachments: Option<Arc<Attachments>>,
}

impl RequestedUnit {
    /// The name of the unit or template that `file` defines.
    pub fn file_name(&self) -> String {
        template_of(&self.name).filter(|_| self.is_from_template).unwrap_or_else(|| self.name.clone())
    }
}

/// The replacement of a running unit.
pub(super) struct Update {
    pub(super) next: Submission,
    /// The previous text with an even higher version; `None` if machines refuse that text.
    pub(super) fallback: Option<Submission>,
    /// The attachments to send together with `next`; `None` if it has none, or takes them from a stored unit.
    pub(super) attachments: Option<Arc<Attachments>>,
}

/// Versions are the time in milliseconds, so they also increase after a unit was destroyed. The table is not
/// trusted: signing the successor of a huge version would make machines refuse all later ones.
pub fn next_version(stored: Option<u64>) -> u64 {
    next_version_at(stored, jiff::Timestamp::now())
}

/// Like [`next_version`], with the caller's clock.
pub fn next_version_at(stored: Option<u64>, time: jiff::Timestamp) -> u64 {
    let now = u64::try_from(time.as_millisecond()).unwrap_or_default();
    stored.filter(|version| (now..now + CLOCK_SKEW_MAX).contains(version)).map_or(now, |version| version + 1)
}

/// The changes of one command, before they are signed.
struct Deployment<'a> {
    options: &'a Options,
    overview: Overview,
    stored: BTreeMap<String, SignedUnit>,
    sealer: Sealer,
    updates: Vec<Update>,
    /// Applied together, after the updates have succeeded.
    submissions: BTreeMap<String, Submission>,
    changes: Vec<Change>,
    /// The units whose changed local file is not used, each with whether the command leaves it as it is.
    ignored: BTreeMap<String, bool>,
}

pub fn run(
    cluster: &Cluster<'_>,
    keys: &KeyFiles,
    mut units: Vec<RequestedUnit>,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut seen = BTreeSet::new();
    units.retain(|unit| seen.insert(unit.name.clone()));
    seen.extend(units.iter().filter_map(|unit| template_of(&unit.name)));
    let (overview, stored) = (cluster.overview()?, cluster.files(&Vec::from_iter(seen))?);
    let sealer = if overview.extended {
        Sealer::new(cluster, stored.values().chain(cluster.files(&siblings(&overview, &units))?.values()))?
    } else {
        Sealer::default()
    };
    let mut deployment = Deployment {
        options,
        sealer,
        overview,
        stored,
        updates: Vec::new(),
        submissions: BTreeMap::new(),
        changes: Vec::new(),
        ignored: BTreeMap::new(),
    };
    let mut is_valid = true;
    for unit in &mut units {
        if let Err(error) = deployment.add(unit, output) {
            report_failure(&unit.name, &error, output);
            is_valid = false;
        }
    }
    if !is_valid {
        output.note("nothing was changed");
        return Ok(EXIT_FAILED);
    }
    deployment.prepare_cluster(cluster, output)?;
    let Deployment { overview, stored, mut updates, mut submissions, mut changes, ignored, .. } = deployment;
    let file = |RequestedUnit { name, .. }: &RequestedUnit| {
        let update = updates.iter().map(|update| &update.next).find(|next| next.unit.name == *name);
        update.or(submissions.get(name)).map(|next| &*next.unit).or(stored.get(name))
    };
    let texts: Vec<&SignedUnit> = units.iter().filter_map(file).collect();
    pins::before_deployment(cluster, &overview, &stored, &texts, options.desired, output)?;
    pins::before_submission(cluster, &overview, &texts, output)?;
    super::preflight::run(cluster, &overview, &mut updates, submissions.values(), options.stop_first)?;
    // The fallbacks are signed now, so that a rollback needs no passphrase.
    let all =
        updates.iter_mut().flat_map(|update| std::iter::once(&mut update.next).chain(&mut update.fallback));
    signers::sign(keys, &overview, all.chain(submissions.values_mut()), output)?;
    if let Some(wait) = options.wait
        && !rollout::run(cluster, &updates, wait, output)?
    {
        return Ok(EXIT_FAILED);
    }
    changes.extend(submissions.into_values().map(|submission| Change::Put(Box::new(submission))));
    cluster.change(changes)?;
    let names: Vec<String> = units.into_iter().map(|unit| unit.name).collect();
    match options.desired {
        Phase::Inactive => {
            let overview = cluster.overview()?;
            for name in &names {
                output.data(&qualified(
                    result_line(&overview, name, "submit"),
                    name,
                    ignored.get(name).copied(),
                ))?;
            }
            Ok(EXIT_SUCCESS)
        }
        Phase::Loaded => finish_with(cluster, &names, "load", options.wait, &ignored, output),
        Phase::Launched => finish_with(cluster, &names, "start", options.wait, &ignored, output),
    }
}

/// One stored instance for each version of the templates whose instances share their attachments. A new instance with
/// the same files takes its salt, or it would count as another version.
fn siblings(overview: &Overview, units: &[RequestedUnit]) -> Vec<String> {
    let shares = |unit: &&RequestedUnit| {
        unit.attachments.is_some() && !unit.file.as_deref().is_some_and(depends_on_instance)
    };
    let templates: BTreeSet<String> =
        units.iter().filter(shares).filter_map(|unit| template_of(&unit.name)).collect();
    let by_version: BTreeMap<(String, &String), &String> = overview
        .units
        .iter()
        .filter_map(|(name, view)| Some(((template_of(name)?, &view.hash), name)))
        .filter(|((template, _), _)| templates.contains(template))
        .collect();
    by_version.into_values().cloned().collect()
}

impl Deployment<'_> {
    fn add(&mut self, requested: &mut RequestedUnit, output: &mut dyn Console) -> anyhow::Result<()> {
        if let Some(text) = &mut requested.file {
            *text = self.sealer.seal(&requested.name, text, requested.attachments.as_deref())?;
        }
        let name = &requested.name;
        check_adopted(&self.overview, name)?;
        let (view, stored) = (self.overview.units.get(name), self.stored.get(name));
        let current = view.map_or(Phase::Inactive, |view| view.desired);
        // Unlike in fleet, loading a running unit does not stop it.
        let desired = current.max(self.options.desired);
        let has_failed =
            view.is_some_and(|view| view.current().all(|(_, copy)| copy.state.health == Health::Failed));
        let restarts = has_failed && current.min(self.options.desired) == Phase::Launched;
        if self.differs(requested) && !self.options.replace {
            let detail = self.attachment_difference(requested).unwrap_or_default();
            output.note(&(difference_warning(name, requested.is_from_template) + &detail));
            self.ignored.insert(name.clone(), stored.is_some() && current == desired && !restarts);
        }
        let unit = self.new_version(requested)?;
        if let Some(used) = unit.as_ref().or(stored) {
            check_sealed(used, desired)?;
        }
        let Some(unit) = unit else {
            if restarts {
                self.changes.push(Change::Restart { name: name.clone() });
            }
            self.changes.push(Change::SetState { name: name.clone(), desired });
            return Ok(());
        };
        let parsed = parse_unit(name, &unit.text).hint("correct the unit's file")?;
        for key in &parsed.rules.unknown {
            output.note(&format!("WARNING: {name}: unrecognized requirement in [X-Fleet] section: {key:?}"));
        }
        let replaces = stored.map(|stored| stored.version);
        let next = Submission { unit: Arc::new(unit), desired, replaces, ..Submission::default() };
        let has_copy = |test: fn(&CopyView) -> bool| view.is_some_and(|view| view.copies.values().any(test));
        match stored.filter(|_| current == Phase::Launched) {
            Some(stored) if self.options.desired == Phase::Launched && self.options.wait.is_some() => {
                if stored.text != next.unit.text {
                    self.check_fit(name, &parsed.rules)?;
                }
                // Signing a refused version again could bring back one that was replaced long ago.
                let is_genuine = signing_keys(stored, &self.overview.cluster).is_ok()
                    && !has_copy(|copy| copy.state.health == Health::Refused);
                let (version, hold) = (next.unit.version, parsed.rules.global);
                let fallback = is_genuine.then(|| Submission {
                    unit: Arc::new(stored.derive(name, version + 1)),
                    replaces: Some(version),
                    hold,
                    ..next.clone()
                });
                let attachments = self.sealer.attachments(&next.unit.text);
                self.updates.push(Update { next: Submission { hold, ..next }, fallback, attachments });
            }
            Some(stored) if stored.text != next.unit.text || has_copy(|copy| copy.held) => {
                return Err(fault(
                    "it is running, so replacing its file would restart it without a health check",
                    "use `corediscover fleet start --replace` without --no-block, or stop the unit first",
                ));
            }
            _ => drop(self.submissions.insert(name.clone(), next)),
        }
        self.update_template(requested)
    }

    /// Raises the protocol if a new version needs that, and adds the submissions' attachments to the changes.
    fn prepare_cluster(&mut self, cluster: &Cluster<'_>, output: &mut dyn Console) -> anyhow::Result<()> {
        let all = || self.updates.iter().map(|update| &update.next).chain(self.submissions.values());
        let mut rules = all().filter_map(|next| Requirements::read(&next.unit.name, &next.unit.text).ok());
        if !self.overview.extended && rules.any(|rules| rules.is_extended()) {
            self.overview = cluster.extended_overview()?;
        }
        let attachments = |next: &Submission| self.sealer.attachments(&next.unit.text);
        if all().any(|next| attachments(next).is_some()) {
            warn_if_open(cluster, output);
        }
        self.changes.extend(self.submissions.values().filter_map(attachments).map(Change::Attach));
        Ok(())
    }

    /// Fails if the new rules exclude every machine, before the leader would stop the running copy.
    fn check_fit(&self, name: &str, rules: &Requirements) -> anyhow::Result<()> {
        let units = &self.overview.units;
        let current = units.get(name).and_then(|unit| unit.current().next()).filter(|_| rules.pinned);
        let home = self.overview.pins.get(name).map(|pin| &pin.node).or(current.map(|(node, _)| node));
        let objection = |(node, machine): (&String, &MachineView)| {
            if let Some(home) = home.filter(|home| *home != node && !rules.global) {
                return Some(format!("{node}: the unit is pinned to {home}"));
            }
            let is_there = |other: &&String| {
                *other != name && units.get(*other).is_some_and(|unit| unit.copies.contains_key(node))
            };
            let peer = || {
                rules
                    .machine_of
                    .iter()
                    .find(|peer| !is_there(peer))
                    .map(|peer| format!("it does not have {peer} (MachineOf)"))
            };
            let rival = || {
                units
                    .keys()
                    .filter(|other| rules.conflicts_with(other))
                    .find(is_there)
                    .map(|other| format!("it has {other} (Conflicts)"))
            };
            Some(format!(
                "{node}: {}",
                rules.objection(&machine.machine_id, &machine.metadata).or_else(peer).or_else(rival)?
            ))
        };
        match self.overview.machines.iter().map(objection).collect::<Option<Vec<_>>>() {
            Some(reasons) => Err(fault(
                format!("no machine can run the new version: {}", reasons.join("; ")),
                "correct its [X-Fleet] section, or first start the units that it names",
            )),
            None => Ok(()),
        }
    }

    /// The submitted template from which the unit can take its text.
    fn template(&self, requested: &RequestedUnit) -> Option<&SignedUnit> {
        let template = self.stored.get(&template_of(&requested.name)?);
        template.filter(|_| requested.file.is_none() || requested.is_from_template)
    }

    /// Whether the local file differs from the one in the cluster.
    fn differs(&self, requested: &RequestedUnit) -> bool {
        let known = self.stored.get(&requested.name).or_else(|| self.template(requested));
        known.zip(requested.file.as_ref()).is_some_and(|(known, file)| {
            if is_template(&known.name) && depends_on_instance(file) {
                !is_equal_without_digest(&known.text, file)
            } else {
                known.text != *file
            }
        })
    }

    /// Explains a difference that the unit file does not show. The digest does not reveal which attachment changed.
    fn attachment_difference(&self, requested: &RequestedUnit) -> Option<String> {
        let known = self.stored.get(&requested.name).or_else(|| self.template(requested))?;
        let Attachments { files, logins, .. } = requested.attachments.as_deref()?;
        let mut names: Vec<&str> = files.keys().filter_map(|name| name.split('/').next()).collect();
        names.dedup();
        names.extend(logins.keys().map(String::as_str));
        is_equal_without_digest(&known.text, requested.file.as_ref()?)
            .then(|| format!(" Only its attachments differ ({}).", names.join(" or ")))
    }

    /// The version to sign, or `None` if the stored one stays.
    fn new_version(&self, requested: &RequestedUnit) -> anyhow::Result<Option<SignedUnit>> {
        let RequestedUnit { name, file, .. } = requested;
        let (stored, replace) = (self.stored.get(name), self.options.replace);
        let (template, differs) = (self.template(requested), self.differs(requested));
        let version = next_version(stored.map(|stored| stored.version));
        match (file, template) {
            _ if stored.is_some() && !replace => Ok(None),
            (Some(text), _) if replace || !differs => Ok(Some(SignedUnit {
                name: name.clone(),
                text: text.clone(),
                version,
                ..SignedUnit::default()
            })),
            (_, Some(template)) => Ok(Some(template.derive(name, version))),
            _ if stored.is_some() => Err(fault(
                "--replace needs the new file, which is not in this directory",
                "give the path of the file",
            )),
            _ => Err(fault(
                "there is no such file, and the cluster has no such unit or template",
                "give the path of its file",
            )),
        }
    }

    /// Replaces a submitted template together with its instances, so that later instances get the same text.
    fn update_template(&mut self, requested: &RequestedUnit) -> anyhow::Result<()> {
        let stored = template_of(&requested.name).and_then(|name| self.stored.get(&name));
        if let (Some(stored), Some(text), true) =
            (stored, &requested.file, requested.is_from_template && self.options.replace)
        {
            let (name, replaces) = (stored.name.clone(), Some(stored.version));
            let shared = requested.attachments.as_deref().filter(|_| !depends_on_instance(text));
            let unit = SignedUnit {
                name: name.clone(),
                text: self.sealer.seal(&name, text, shared)?,
                version: next_version(replaces),
                ..SignedUnit::default()
            };
            let desired = self.overview.units.get(&name).map_or(Phase::Inactive, |view| view.desired);
            self.submissions.insert(
                name,
                Submission { unit: Arc::new(unit), desired, replaces, ..Submission::default() },
            );
        }
        Ok(())
    }
}

/// Fails if a unit could reach a machine without the attachments that it declares.
fn check_sealed(SignedUnit { name, text, .. }: &SignedUnit, desired: Phase) -> anyhow::Result<()> {
    let is_missing = has_declarations(text) && digest_of(text).is_none();
    if !is_missing || (is_template(name) && desired == Phase::Inactive) {
        return Ok(());
    }
    parse_unit(name, text).hint("correct the unit's file")?;
    Err(match (depends_on_instance(text), template_of(name)) {
        (true, Some(template)) => fault(
            format!("the attachments of {template} depend on the instance, so they need its local file"),
            format!(
                "run the command in the directory of {template}, with --replace if that file has changed"
            ),
        ),
        (true, None) if is_template(name) => fault(
            "a template cannot be loaded if its attachments depend on the instance",
            "remove %i, %n and %N from AttachFile= and AttachLogin=",
        ),
        _ => fault(
            "it was submitted without its attachments",
            "give the path of its local file, and add --replace",
        ),
    })
}

/// The warning that fleet prints about a changed file, with the name of the file that was read.
pub fn difference_warning(name: &str, is_from_template: bool) -> String {
    let file = template_of(name).filter(|_| is_from_template).unwrap_or_else(|| name.to_owned());
    format!(
        "WARNING: Unit {name} in registry differs from local unit file {file}. Add --replace to override."
    )
}
