//! Sends one image to the machines that lack it. A machine's failure does not affect the other machines.

use std::collections::BTreeSet;

use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_scheduler::operations::report::report_failure;

use super::upload::{self, Outcome, Recipient};
use crate::images::{Engine, Lookup};
use crate::model::image::Image;
use crate::{Machine, on_all};

/// The state of one image's transfer.
pub(super) struct Delivery<'a> {
    pub(super) reference: &'a str,
    pub(super) image: Image,
    /// The machines that have the image.
    pub(super) holders: Vec<&'a Machine>,
    /// The image's ids on these machines.
    pub(super) ids: BTreeSet<String>,
    /// Whether the reference named different content on any machine.
    pub(super) replaces: bool,
    /// Whether the scheduler had recorded other content.
    pub(super) replaces_record: bool,
    /// The names of the machines that failed.
    pub(super) failed: Vec<String>,
    pending: Vec<Recipient<'a>>,
}

/// The state of a machine before the upload.
#[derive(Default)]
struct Preparation<'a> {
    ids: Vec<String>,
    /// It is `None` if no engine lacks the image.
    recipient: Option<Recipient<'a>>,
    replaces: bool,
    warnings: Vec<anyhow::Error>,
}

/// Covers both engines, because a unit may use either. Content that is there under another name only gets a tag.
fn prepare<'a>(machine: &'a Machine, reference: &str, image: &Image) -> anyhow::Result<Preparation<'a>> {
    let Lookup { engines, errors } = Lookup::on(machine, reference)?;
    let mut state = Preparation { warnings: errors, ..Preparation::default() };
    let mut lacking = Vec::new();
    for (engine, found) in engines {
        match found {
            Some(found) if found.has_content_of(image) => state.ids.push(found.id),
            other => {
                state.replaces |= other.is_some();
                match engine.tag(&image.id, reference, image)? {
                    Some(id) => state.ids.push(id),
                    None => lacking.push(engine),
                }
            }
        }
    }
    state.recipient = (!lacking.is_empty()).then(|| Recipient::new(machine, lacking));
    Ok(state)
}

impl<'a> Delivery<'a> {
    /// Finds the machines that need an upload, and reports the others.
    pub(super) fn prepare(
        reference: &'a str,
        image: Image,
        machines: impl Iterator<Item = &'a Machine>,
        output: &mut dyn Console,
    ) -> Self {
        let (fitting, others): (Vec<_>, Vec<_>) =
            machines.partition(|machine| image.runs_on(&machine.survey.architecture));
        for Machine { target, survey, .. } in others {
            output.note(&format!(
                "{}: skipped, because {reference} is for {} and the machine is {}",
                target.name, image.platform, survey.architecture
            ));
        }
        let states = on_all(&fitting, |machine| prepare(machine, reference, &image), |_, _| {});
        let (holders, ids, failed, pending) = Default::default();
        let mut delivery =
            Self { reference, image, holders, ids, replaces: false, replaces_record: false, failed, pending };
        for (machine, state) in fitting.into_iter().zip(states) {
            match state {
                Ok(state) => delivery.add(machine, state, output),
                Err(error) => {
                    report_failure(&machine.target.name, &error, output);
                    delivery.failed.push(machine.target.name.clone());
                }
            }
        }
        delivery
    }

    fn add(&mut self, machine: &'a Machine, state: Preparation<'a>, output: &mut dyn Console) {
        let name = &machine.target.name;
        for error in &state.warnings {
            output.note(&format!("warning: {name}: skipping one of its engines: {}", causes(error)));
        }
        if let Some(recipient) = state.recipient {
            self.pending.push(recipient);
        } else if state.ids.is_empty() {
            output.note(&format!("{name}: skipped, because it has neither Docker nor Podman"));
        } else {
            output.note(&format!("{name}: already has {}", self.reference));
            self.holders.push(machine);
        }
        self.replaces |= state.replaces;
        self.ids.extend(state.ids);
    }

    /// Saves the image, unless no machine needs it, and uploads it. After an error, another source can be tried.
    pub(super) fn send_from(&mut self, source: Engine<'_>, output: &mut dyn Console) -> anyhow::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let label = format!("saving {}", self.reference);
        let saved =
            source.save(self.reference, &self.image, &output.progress_bar(&label, self.image.bytes))?;
        let recipients = std::mem::take(&mut self.pending);
        for Outcome { machine, ids } in upload::send(&saved, self.reference, &self.image, recipients, output)
        {
            if let Some(ids) = ids {
                self.holders.push(machine);
                self.ids.extend(ids);
            } else {
                self.failed.push(machine.target.name.clone());
            }
        }
        Ok(())
    }
}
