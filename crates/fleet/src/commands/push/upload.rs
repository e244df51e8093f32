//! Uploads a saved image, and leaves out the layers that each machine has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use anyhow::Context as _;
use corediscover_base::size;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_scheduler::operations::report::report_failure;

use crate::Machine;
use crate::images::{Archive, Engine, SavedImage};
use crate::model::image::Image;
use crate::model::layers::Stock;
use crate::parallel::on_all_limited;

/// All uploads share the workstation's link, so more of them would only make each one slower.
const UPLOADS_MAX: usize = 8;

pub(super) struct Recipient<'a> {
    pub(super) machine: &'a Machine,
    /// The engines that lack the image.
    pub(super) engines: Vec<Engine<'a>>,
    stock: Stock,
}

impl<'a> Recipient<'a> {
    /// One archive serves all engines, so a machine with two of them gets all layers.
    pub(super) fn new(machine: &'a Machine, engines: Vec<Engine<'a>>) -> Self {
        let stock = if let [engine] = engines[..] { engine.stock() } else { Stock::Unknown };
        Self { machine, engines, stock }
    }
}

pub(super) struct Outcome<'a> {
    pub(super) machine: &'a Machine,
    /// The image's ids in the machine's engines; `None` after a failure, which has been reported.
    pub(super) ids: Option<Vec<String>>,
}

/// One archive, for the machines that have the same layers.
struct Upload<'a> {
    saved: &'a SavedImage,
    reference: &'a str,
    image: &'a Image,
    /// The files that `archive` lacks.
    omitted: BTreeSet<String>,
    archive: Archive,
}

pub(super) fn send<'a>(
    saved: &SavedImage,
    reference: &str,
    image: &Image,
    recipients: Vec<Recipient<'a>>,
    output: &mut dyn Console,
) -> Vec<Outcome<'a>> {
    let mut groups: BTreeMap<BTreeSet<String>, Vec<Recipient<'a>>> = BTreeMap::new();
    for recipient in recipients {
        groups.entry(recipient.stock.unneeded(saved.layers())).or_default().push(recipient);
    }
    let mut outcomes = Vec::new();
    // The whole archive comes last, because it also goes to the machines on which a partial one has failed.
    while let Some((omitted, recipients)) = groups.pop_last() {
        let upload = match saved.without(&omitted) {
            Ok(archive) => Upload { saved, reference, image, omitted, archive },
            Err(error) => {
                for Recipient { machine, .. } in recipients {
                    report_failure(&machine.target.name, &error, output);
                    outcomes.push(Outcome { machine, ids: None });
                }
                continue;
            }
        };
        for (result, recipient) in upload.send_to(&recipients, output).into_iter().zip(recipients) {
            if result.is_err() && upload.is_partial() {
                groups.entry(BTreeSet::new()).or_default().push(recipient);
            } else {
                outcomes.push(Outcome { machine: recipient.machine, ids: result.ok() });
            }
        }
    }
    outcomes
}

impl Upload<'_> {
    fn is_partial(&self) -> bool {
        !self.omitted.is_empty()
    }

    fn send_to(
        &self,
        recipients: &[Recipient<'_>],
        output: &mut dyn Console,
    ) -> Vec<anyhow::Result<Vec<String>>> {
        let mut uploads = Vec::new();
        for Recipient { machine, engines, stock } in recipients {
            let bar = output.progress_bar(&machine.target.name, self.archive.bytes * engines.len() as u64);
            uploads.push((engines, stock, Mutex::new(Some(bar))));
        }
        on_all_limited(
            UPLOADS_MAX,
            &uploads,
            |(engines, stock, bar)| {
                // The upload takes its bar, so that the bar disappears when this upload ends.
                let bar = bar.lock().ok().and_then(|mut bar| bar.take()).unwrap_or_else(|| Box::new(|_| {}));
                engines
                    .iter()
                    .enumerate()
                    .map(|(position, engine)| {
                        // If `docker` is an alias for Podman, the first upload serves both engines.
                        let present =
                            if position == 0 { None } else { engine.id_of(self.reference, self.image)? };
                        present.map_or_else(|| self.load(*engine, stock, &bar), Ok)
                    })
                    .collect::<anyhow::Result<Vec<String>>>()
                    .with_context(|| format!("cannot push {}", self.reference))
            },
            |number, result| {
                self.report(&recipients[number].machine.target.name, result.as_ref().err(), output);
            },
        )
    }

    fn load(
        &self,
        engine: Engine<'_>,
        stock: &Stock,
        progress: &(dyn Fn(u64) + Sync),
    ) -> anyhow::Result<String> {
        let id = engine.load(&self.archive, self.reference, self.image, progress)?;
        // containerd may accept an image whose blobs have been pruned since they were listed.
        if self.is_partial()
            && matches!(stock, Stock::Containerd(_))
            && !self.omitted.is_subset(&engine.stock().unneeded(self.saved.layers()))
        {
            engine.discard(self.reference);
            anyhow::bail!("a layer has disappeared from the machine");
        }
        Ok(id)
    }

    fn report(&self, machine: &str, error: Option<&anyhow::Error>, output: &mut dyn Console) {
        let (reference, bytes, layers) =
            (self.reference, size::format(self.archive.bytes), self.saved.layers());
        let present = layers.iter().filter(|layer| self.omitted.contains(&layer.path)).count();
        match error {
            None if self.is_partial() => output.note(&format!(
                "{machine}: received {reference} ({bytes}; it had {present} of {} layers)",
                layers.len()
            )),
            None => output.note(&format!("{machine}: received {reference} ({bytes})")),
            Some(error) if self.is_partial() => {
                output.note(&format!("note: {machine} gets all layers, after this error: {}", causes(error)));
            }
            Some(error) => report_failure(machine, error, output),
        }
    }
}
