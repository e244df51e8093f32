//! Decides which machines receive a binary in `fleet up`.

use corediscover_base::version::VERSION;
use corediscover_host::console::Console;
use corediscover_provision::model::binary::BINARY_PATH;

use crate::Machine;
use crate::commands::binaries::{Binaries, Binary};
use crate::commands::connected::Fleet;
use crate::model::formation::{Facts, Plan, keeps_program, token_warning};

pub(super) struct Uploads<'a> {
    /// The binary for each machine's architecture. Only a machine that keeps its own may have none.
    pub(super) binaries: Vec<Option<&'a Binary>>,
    /// Whether each machine keeps its own binary.
    pub(super) keeps: Vec<bool>,
}

impl<'a> Uploads<'a> {
    /// Fails if a machine has no binary.
    pub(super) fn choose(
        available: &'a Binaries,
        fleet: &Fleet,
        plan: &Plan,
        facts: &[Facts],
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let binaries: Vec<Option<&Binary>> =
            fleet.machines.iter().map(|machine| available.of(machine)).collect();
        let keeps_own = |(number, binary): (usize, Option<&Binary>)| {
            let is_named = binary.is_some_and(|binary| binary.named.is_some());
            keeps_program(plan, number, &facts[number], is_named, VERSION)
        };
        let uploads = Self { keeps: binaries.iter().copied().enumerate().map(keeps_own).collect(), binaries };
        available.require(uploads.receivers().map(|number| &fleet.machines[number]))?;
        available.check_used(&fleet.machines, output)?;
        if let Some(warning) = token_warning(facts, |number| !uploads.keeps[number]) {
            output.note(&warning);
        }
        Ok(uploads)
    }

    fn receivers(&self) -> impl Iterator<Item = usize> {
        (0..self.keeps.len()).filter(|number| !self.keeps[*number])
    }

    /// The binary that each machine will receive.
    pub(super) fn received(&self) -> Vec<Option<&'a Binary>> {
        self.binaries.iter().zip(&self.keeps).map(|(binary, keeps)| binary.filter(|_| !keeps)).collect()
    }

    /// The content of a machine's binary; empty if there is none.
    pub(super) fn content(&self, number: usize) -> &[u8] {
        self.binaries[number].map_or_default(Binary::content)
    }

    /// A running member whose binary is about to be replaced.
    pub(super) fn first_upgraded<'f>(
        &self,
        fleet: &'f Fleet,
        facts: &[Facts],
    ) -> anyhow::Result<Option<&'f Machine>> {
        for number in self.receivers().filter(|number| facts[*number].runs) {
            if !fleet.machines[number].has_file(BINARY_PATH, self.content(number))? {
                return Ok(Some(&fleet.machines[number]));
            }
        }
        Ok(None)
    }
}
