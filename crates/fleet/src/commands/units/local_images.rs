//! Keeps a unit from running different images that have one name on different machines.

use std::collections::BTreeSet;

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::images::{Image, images, needs_images_to_start};
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_catalog::schedule::requirements::{HOSTNAME_KEY, Requirements};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::inspection::Inspection;
use corediscover_scheduler::operations::deploy::RequestedUnit;

use crate::commands::backend::Backend;
use crate::{Machine, on_all};

/// One machine's image.
struct Found<'a> {
    machine: &'a str,
    inspection: Inspection,
}

/// Refuses images that were built or loaded on the machines and differ. A tag that was pulled at different times gets a warning.
pub(super) fn check(
    backend: &Backend,
    units: &[RequestedUnit],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let Backend::Ssh { fleet, has_scheduler } = backend else { return Ok(()) };
    for image in units.iter().flat_map(images_to_compare).collect::<BTreeSet<Image>>() {
        let all: Vec<Found<'_>> = on_all(&fleet.machines, |machine| inspect(machine, &image), |_, _| ())
            .into_iter()
            .zip(&fleet.machines)
            .filter_map(|(inspection, machine)| {
                Some(Found { machine: &machine.target.name, inspection: inspection? })
            })
            .collect();
        let differs_from = |one: &Found<'_>, other: &Found<'_>| {
            one.inspection.architecture == other.inspection.architecture
                && !one.inspection.has_content(&other.inspection.content())
        };
        let differing: Vec<&Found<'_>> =
            all.iter().filter(|one| all.iter().any(|other| differs_from(one, other))).collect();
        // The scheduler uses only the machines that have the pushed image.
        if differing.is_empty()
            || (*has_scheduler
                && fleet.cluster().overview()?.pushed.contains_key(&normalize_reference(&image.reference)))
        {
            continue;
        }
        let machines = Vec::from_iter(differing.iter().map(|one| one.machine)).join(", ");
        let cause = format!("{machines} do not all have the same image {}", image.reference);
        if differing.iter().any(|one| one.inspection.repo_digests.as_ref().is_none_or(Vec::is_empty)) {
            let advice = format!(
                "build it once on your workstation, and run `corediscover fleet push {}`",
                quote(&image.reference)
            );
            return Err(fault(format!("nothing was changed, because {cause}"), advice));
        }
        output.note(&format!("warning: {cause}. Name a digest in the unit, or add `--pull always`"));
    }
    Ok(())
}

/// The images that a unit takes from whichever machine it gets.
fn images_to_compare(RequestedUnit { name, file, .. }: &RequestedUnit) -> Vec<Image> {
    let Some(text) = file.as_ref().filter(|text| needs_images_to_start(name, text, |_| Some(String::new())))
    else {
        return Vec::new();
    };
    let rules = Requirements::read(name, text).unwrap_or_default();
    let has_one_machine =
        rules.machine_id.is_some() || rules.metadata.get(HOSTNAME_KEY).is_some_and(|names| names.len() == 1);
    let mut found = images(name, text).unwrap_or_default();
    found.retain(|image| !has_one_machine && !image.is_always_pulled && !image.reference.contains('@'));
    found
}

/// A machine that lacks the image or the engine has nothing to compare.
fn inspect(machine: &Machine, Image { engine, reference, .. }: &Image) -> Option<Inspection> {
    let engine = if engine.ends_with("podman") { "podman" } else { "docker" };
    let words = ["timeout", "10", engine, "image", "inspect", "--format={{json .}}", "--", reference];
    serde_json::from_slice(&machine.run_as_root(&words, &[]).ok()?.stdout).ok()
}
