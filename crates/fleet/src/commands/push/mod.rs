//! `fleet push`: sends container images to machines over SSH, so that no registry is needed.

mod delivery;
mod record;
mod replicate;
mod upload;

use std::collections::BTreeSet;

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS, Usage};
use corediscover_host::hint::{WithHint as _, fault, report};

use self::delivery::Delivery;
pub(super) use self::replicate::supply_new_machines;
use super::backend::Backend;
use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::images::Engine;
use crate::model::image::{Image, parse_reference};

/// An image on the workstation.
pub(super) struct LocalImage {
    reference: String,
    engine: Engine<'static>,
    image: Image,
}

impl LocalImage {
    pub(super) fn find_all(names: &[String]) -> anyhow::Result<Vec<Self>> {
        let parse = |name: &String| {
            parse_reference(name).map_err(|reason| {
                let advice =
                    "use NAME:TAG, as in the unit file; `docker tag IMAGE NAME:TAG` gives an image a name";
                fault(format!("cannot push `{name}`: {reason}"), advice).context(Usage("invalid image name"))
            })
        };
        let references = names.iter().map(parse).collect::<anyhow::Result<BTreeSet<_>>>()?;
        let find = |reference: String| {
            Engine::find_local(&reference).map(|(engine, image)| Self { reference, engine, image })
        };
        references.into_iter().map(find).collect()
    }
}

/// Pushes local images. Without `names`, it copies all pushed images between the machines.
pub fn run(machines: &MachineOptions, names: &[String], output: &mut dyn Console) -> anyhow::Result<u8> {
    // A missing list of machines is reported before the images are inspected.
    machines.targets()?;
    let images = LocalImage::find_all(names)?;
    let mut fleet = Fleet::reach(machines, output)?;
    if fleet.machines.is_empty() {
        return Ok(EXIT_FAILED);
    }
    let has_scheduler = fleet.has_scheduler() && !machines.no_scheduler;
    let is_complete = if !images.is_empty() {
        push(&mut fleet, &images, has_scheduler, output)?
    } else if has_scheduler {
        let overview = fleet.cluster().overview()?;
        if overview.pushed.is_empty() {
            output.note("no images have been pushed; `corediscover fleet push IMAGE` pushes one");
        }
        let all: Vec<usize> = (0..fleet.machines.len()).collect();
        replicate::replicate(&mut fleet, &overview, &all, output)?
    } else {
        return Err(fault(
            "without the scheduler, there is no record of pushed images",
            "name the images: `corediscover fleet push IMAGE`",
        ));
    };
    Ok(if is_complete { fleet.code() } else { EXIT_FAILED })
}

/// Sends the images, and returns whether each of them is now on at least one machine. A machine that fails is added
/// to [`Fleet::failed`], and receives no further images.
pub(super) fn push(
    fleet: &mut Fleet,
    images: &[LocalImage],
    has_scheduler: bool,
    output: &mut dyn Console,
) -> anyhow::Result<bool> {
    if has_scheduler {
        fleet.cluster().extended_overview().hint("--no-scheduler copies images without recording them")?;
    }
    let mut deliveries = Vec::new();
    for LocalImage { reference, engine, image } in images {
        let working = fleet.machines.iter().filter(|machine| !fleet.failed.contains(&machine.target.name));
        let mut delivery = Delivery::prepare(reference, image.clone(), working, output);
        let sent = delivery.send_from(*engine, output);
        fleet.failed.append(&mut delivery.failed);
        sent?;
        if delivery.holders.is_empty() {
            let advice = if fleet.machines.iter().any(|machine| image.runs_on(&machine.survey.architecture)) {
                "fix the problems above, and push again"
            } else {
                "build the image for the machines' architecture, with `docker build --platform`"
            };
            output.note(&report(&fault(format!("no machine received {reference}"), advice)));
            continue;
        }
        delivery.replaces_record = has_scheduler && record::store(&fleet.cluster(), &delivery, true)?;
        if delivery.replaces || delivery.replaces_record {
            output.note(&format!(
                "warning: {reference} had other content before. Running units keep the old image until they restart, \
                 and `fleet rollback` does not bring it back. Use a new tag for each build."
            ));
        }
        deliveries.push(delivery);
    }
    if has_scheduler {
        record::confirm(&fleet.cluster(), &deliveries, output)?;
    }
    Ok(deliveries.len() == images.len())
}

/// Removes the records of pushed images. The machines keep their copies.
pub fn forget(machines: &MachineOptions, names: &[String], output: &mut dyn Console) -> anyhow::Result<u8> {
    let mut backend = Backend::open(machines, output)?;
    let cluster = backend.cluster()?;
    let pushed = cluster.overview()?.pushed;
    let references: BTreeSet<String> = names.iter().map(|name| normalize_reference(name)).collect();
    if let Some(unknown) = references.iter().find(|reference| !pushed.contains_key(*reference)) {
        let known: Vec<&str> = pushed.keys().map(String::as_str).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        return Err(fault(
            format!("nothing was changed: {unknown} is not a pushed image"),
            format!("the pushed images are: {known}"),
        ));
    }
    let removal = |reference: &String| Change::SetImage { reference: reference.clone(), image: None };
    cluster.change(references.iter().map(removal).collect())?;
    for reference in &references {
        output.note(&format!(
            "forgot {reference}; machines keep their copies, and those without one will pull it from a registry"
        ));
    }
    Ok(EXIT_SUCCESS)
}
