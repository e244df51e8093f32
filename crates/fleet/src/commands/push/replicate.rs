//! Copies pushed images from machines that have them to machines that lack them, through the workstation.

use corediscover_catalog::schedule::inventory::PushedImage;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, report};
use corediscover_scheduler::operations::report::report_failure;

use super::delivery::Delivery;
use super::record;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::images::{Engine, Lookup};
use crate::model::image::{Image, parse_reference};

/// Copies the pushed images to the machines with the indexes `added`, which `fleet up` has added to the scheduler.
pub(in crate::commands) fn supply_new_machines(fleet: &mut Fleet, added: &[usize], output: &mut dyn Console) {
    // `fleet up` has already reported the machines whose setup failed.
    let is_ready = |number: &usize| !fleet.failed.contains(&fleet.machines[*number].target.name);
    let ready: Vec<usize> = added.iter().copied().filter(is_ready).collect();
    // If all machines are new, none of them can be a source.
    if ready.is_empty() || added.len() == fleet.machines.len() {
        return;
    }
    let (overview, failures) = (fleet.cluster().overview(), fleet.failed.len());
    let result = overview.and_then(|overview| replicate(fleet, &overview, &ready, output));
    if let Err(error) = &result {
        output.note(&report(error));
        fleet.failed.extend(ready.iter().map(|number| fleet.machines[*number].target.name.clone()));
    }
    if fleet.failed.len() > failures {
        output.note("note: new machines may lack pushed images; `corediscover fleet push` copies them");
    }
}

/// Copies all pushed images to the machines with the indexes `targets`. Returns whether each image had a source.
pub(super) fn replicate(
    fleet: &mut Fleet,
    overview: &Overview,
    targets: &[usize],
    output: &mut dyn Console,
) -> anyhow::Result<bool> {
    let mut deliveries = Vec::new();
    for (reference, pushed) in &overview.pushed {
        // Anyone who may write to the table chooses these names.
        if let Err(reason) = parse_reference(reference) {
            output.note(&format!("warning: skipping {reference:?}, because {reason}"));
            continue;
        }
        let mut sent = None;
        for source in &fleet.machines {
            let Some((engine, image)) = find(source, reference, pushed, output) else { continue };
            let machines = targets.iter().map(|number| &fleet.machines[*number]);
            let working = machines.filter(|machine| !fleet.failed.contains(&machine.target.name));
            let mut delivery = Delivery::prepare(reference, image, working, output);
            let result = delivery.send_from(engine, output);
            fleet.failed.append(&mut delivery.failed);
            let Err(error) = result else {
                sent = Some(delivery);
                break;
            };
            report_failure(&source.target.name, &error, output);
            fleet.failed.push(source.target.name.clone());
        }
        if let Some(delivery) = sent {
            record::store(&fleet.cluster(), &delivery, false)?;
            deliveries.push(delivery);
        } else {
            output.note(&format!(
                "warning: none of the listed machines can provide {reference}; list a machine that has it, run \
                 `corediscover fleet push {reference}` where it was built, or add --forget if no unit needs it"
            ));
        }
    }
    if !deliveries.is_empty() {
        record::confirm(&fleet.cluster(), &deliveries, output)?;
    }
    Ok(deliveries.len() == overview.pushed.len())
}

/// The machine's engine in which `reference` has the recorded content.
fn find<'a>(
    machine: &'a Machine,
    reference: &str,
    pushed: &PushedImage,
    output: &mut dyn Console,
) -> Option<(Engine<'a>, Image)> {
    let lookup = Lookup::on(machine, reference).inspect_err(|error| {
        output.note(&format!(
            "warning: {}: cannot look for {reference}: {}",
            machine.target.name,
            causes(error)
        ));
    });
    let mut engines = lookup.ok()?.engines.into_iter();
    engines.find_map(|(engine, image)| Some((engine, image.filter(|image| pushed.ids.contains(&image.id))?)))
}
