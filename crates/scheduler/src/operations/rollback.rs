//! `fleet rollback`: signs the previous versions of units again, and installs them like an update.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::diff;
use corediscover_base::shell::quote;
use corediscover_base::unit_file::template_of;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{NAMES_MAX, Overview};
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::schedule::signer::fingerprint;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_host::hint::fault;

use super::cluster::{Cluster, check_adopted};
use super::deploy::{Update, next_version};
use super::pins::rules;
use super::progress::finish;
use super::signers::{self, KeyFiles};
use super::transport::Request;
use super::{pins, preflight, rollout};
use crate::model::attach::seal::is_equal_without_digest;
use crate::model::rollback::{Versions, signing_time};
use crate::signing::signing_keys;

const USE_FILE: &str = "run `corediscover fleet start --replace FILE` with the file that you want";
const INCOMPLETE: &str = "to continue, run `corediscover fleet rollback` with the same templates, and with only those other \
    units that were not changed; any other unit would go back one more version";

pub struct Options {
    /// Stop the old copy first, even if the previous version has `StartFirst=true`.
    pub stop_first: bool,
    /// The time for each copy.
    pub wait: Duration,
}

/// The name of a template in `requested` stands for the template and all its instances.
pub fn run(
    cluster: &Cluster<'_>,
    keys: &KeyFiles,
    requested: &[String],
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let overview = cluster.overview()?;
    let names = expand(&overview, requested)?;
    if !overview.extended {
        cluster.extended_overview()?;
        return Err(fault(
            "the cluster has not kept previous versions so far; it does from now on",
            USE_FILE,
        ));
    }
    let versions = Versions { current: cluster.files(&names)?, previous: previous_files(cluster, &names)? };
    let (mut updates, mut others, mut returns) = (Vec::new(), Vec::new(), Vec::new());
    for name in &names {
        let Some(current) = versions.current.get(name) else { return Err(unknown(name)) };
        let is_implied = is_template(name) || !requested.contains(name);
        let has_instances =
            || names.iter().any(|other| other != name && template_of(other).as_ref() == Some(name));
        match versions.target(current) {
            _ if is_implied && versions.is_already_back(current) => {
                output.note(&format!("note: {name} already has the version to which the others return"));
            }
            None if has_instances() => {
                output.note(&format!("note: {name} has no previous version, and keeps its file"));
            }
            None => {
                return Err(fault(
                    format!("nothing was changed, because {name} has no previous version"),
                    USE_FILE,
                ));
            }
            Some(target) => {
                verify(&overview, target)?;
                returns.push((current, target));
                let update = update(&overview, current, target);
                if update.next.desired == Phase::Launched {
                    updates.push(update);
                } else {
                    others.push(update.next);
                }
            }
        }
    }
    let files: Vec<&SignedUnit> =
        updates.iter().map(|update| &update.next).chain(&others).map(|next| &*next.unit).collect();
    pins::before_deployment(cluster, &overview, &versions.current, &files, Phase::Inactive, output)?;
    pins::before_submission(cluster, &overview, &files, output)?;
    preflight::run(cluster, &overview, &mut updates, others.iter(), options.stop_first)?;
    for group in returns.chunk_by(|one, next| one.0.text == next.0.text && one.1.text == next.1.text) {
        describe(&overview, group, output);
    }
    note_unchanged_templates(cluster, &returns, &names, output)?;
    let all =
        updates.iter_mut().flat_map(|update| std::iter::once(&mut update.next).chain(&mut update.fallback));
    signers::sign(keys, &overview, all.chain(&mut others), output)?;
    if !rollout::run_with_advice(cluster, &updates, options.wait, INCOMPLETE, output)? {
        return Ok(EXIT_FAILED);
    }
    cluster.change(others.into_iter().map(|next| Change::Put(Box::new(next))).collect())?;
    finish(cluster, &names, "rollback", Some(options.wait), output)
}

/// `start --replace` also updates the stored template, from which later instances would get the rejected version.
fn note_unchanged_templates(
    cluster: &Cluster<'_>,
    returns: &[(&SignedUnit, &SignedUnit)],
    names: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let of_instances = returns.iter().filter_map(|(current, _)| template_of(&current.name));
    let unnamed: BTreeSet<String> = of_instances.filter(|template| !names.contains(template)).collect();
    for (name, template) in cluster.files(&Vec::from_iter(unnamed))? {
        let is_rejected = |(current, target): &(&SignedUnit, &SignedUnit)| {
            template_of(&current.name).as_ref() == Some(&name)
                && (template.text == current.text
                    || (is_equal_without_digest(&template.text, &current.text)
                        && !is_equal_without_digest(&template.text, &target.text)))
        };
        if returns.iter().any(is_rejected) {
            output.note(&format!(
                "note: {name} keeps the newer version, which new instances will get; `corediscover fleet rollback {}` \
                 returns the template and its other instances too",
                quote(&name)
            ));
        }
    }
    Ok(())
}

fn unknown(name: &str) -> anyhow::Error {
    fault(
        format!("nothing was changed, because the cluster has no unit {name}"),
        "`corediscover fleet list-unit-files` lists all units",
    )
}

fn expand(overview: &Overview, requested: &[String]) -> anyhow::Result<Vec<String>> {
    let (mut names, mut seen) = (Vec::new(), BTreeSet::new());
    for wanted in requested {
        check_adopted(overview, wanted)?;
        let matches = |name: &&String| *name == wanted || template_of(name).as_ref() == Some(wanted);
        let found: Vec<&String> = overview.units.keys().filter(matches).collect();
        if found.is_empty() {
            return Err(unknown(wanted));
        }
        names.extend(found.into_iter().filter(|name| seen.insert(*name)).cloned());
    }
    Ok(names)
}

/// The key of each file is the name that its signature covers, so the table cannot substitute another unit's text.
fn previous_files(cluster: &Cluster<'_>, names: &[String]) -> anyhow::Result<BTreeMap<String, SignedUnit>> {
    let mut files = BTreeMap::new();
    for names in names.chunks(NAMES_MAX) {
        let units: Vec<SignedUnit> = cluster.send(&Request::Previous(names.to_vec()))?;
        files.extend(units.into_iter().map(|unit| (unit.name.clone(), unit)));
    }
    Ok(files)
}

/// Fails unless machines would accept the first signature of the text, which a derived version carries along.
fn verify(overview: &Overview, unit: &SignedUnit) -> anyhow::Result<()> {
    let is_allowed =
        |key: &Vec<u8>| overview.machines.values().any(|machine| machine.signers.contains(&fingerprint(key)));
    let reason = match signing_keys(unit, &overview.cluster) {
        Ok(keys) if keys.last().is_some_and(is_allowed) => return Ok(()),
        Ok(_) => "its key is not an allowed signer".to_owned(),
        Err(reason) => reason,
    };
    Err(fault(
        format!(
            "nothing was changed, because the previous version of {} cannot be trusted: {reason}",
            unit.name
        ),
        USE_FILE,
    ))
}

/// `group` has the current and the previous version of units with the same texts, so one diff describes them all.
fn describe(overview: &Overview, group: &[(&SignedUnit, &SignedUnit)], output: &mut dyn Console) {
    for (SignedUnit { name, .. }, target) in group {
        let seconds = i64::try_from(signing_time(target) / 1000).unwrap_or_default();
        let date = jiff::Timestamp::from_second(seconds).unwrap_or_default();
        output.note(&format!("{name} returns to its version of {date}"));
        if let Some(pin) = overview.pins.get(name) {
            output.note(&format!("note: the data of {name} on {} is not rolled back", pin.node));
        }
    }
    let Some((current, target)) = group.first() else { return };
    output.note(diff::unified("current", &current.text, "previous", &target.text).trim_end());
    if rules(current).attachments != rules(target).attachments {
        output.note("note: the attached files and logins return to that version too");
    }
}

fn update(overview: &Overview, current: &SignedUnit, target: &SignedUnit) -> Update {
    let (name, version) = (&current.name, next_version(Some(current.version)));
    let view = &overview.units[name];
    let submission = |source: &SignedUnit, version, replaces| Submission {
        unit: Arc::new(source.derive(name, version)),
        desired: view.desired,
        replaces: Some(replaces),
        hold: view.desired == Phase::Launched && rules(source).global,
        ..Submission::default()
    };
    // Signing a refused version again could bring back one that was replaced long ago.
    let is_genuine = verify(overview, current).is_ok()
        && view.copies.values().all(|copy| copy.state.health != Health::Refused);
    Update {
        next: submission(target, version, current.version),
        fallback: is_genuine.then(|| submission(current, version + 1, version)),
        attachments: None,
    }
}
