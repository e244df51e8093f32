//! Reaches a cluster over SSH.

mod host;
mod probes;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_fleet::commands::session::Session;
use corediscover_fleet::{Machine, on_all};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::signers::KeyFiles;

use super::Access;
use super::connection::{Connection, Host};
use super::process::{Process, ThisProcess};
use super::remote::check_releases;
use crate::model::machine_facts::MachineFacts;
use crate::model::pinning::Findings;
use crate::workstation::docker;

/// Connects to all working machines of the cluster. One is enough, so the failures of the others are only warnings.
pub(super) fn connect<'a>(access: &'a Access, console: &mut dyn Console) -> anyhow::Result<Session<'a>> {
    Attempt::new(access, console).finish(console)
}

/// The result of connecting, with the notes that have not been printed yet.
pub(super) struct Attempt<'a> {
    session: anyhow::Result<Session<'a>>,
    notes: Vec<String>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(access: &'a Access, console: &mut dyn Console) -> Self {
        let mut held = HeldNotes { console, notes: Vec::new() };
        Self { session: open(access, &mut held), notes: held.notes }
    }

    pub(super) fn finish(self, console: &mut dyn Console) -> anyhow::Result<Session<'a>> {
        for note in self.notes {
            let failure = note.strip_prefix("error: ").filter(|_| self.session.is_ok());
            console.note(&failure.map_or_else(|| note.clone(), |failure| format!("warning: {failure}")));
        }
        self.session
    }
}

/// Holds back the notes until the result is known.
struct HeldNotes<'a> {
    console: &'a mut dyn Console,
    notes: Vec<String>,
}

impl Console for HeldNotes<'_> {
    fn data(&mut self, text: &str) -> anyhow::Result<()> {
        self.console.data(text)
    }

    fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.console.bytes(bytes)
    }

    fn note(&mut self, text: &str) {
        self.notes.push(text.to_owned());
    }

    fn verbatim_note(&mut self, text: &str) {
        self.console.verbatim_note(text);
    }

    fn confirm(&mut self, question: &str) -> Option<bool> {
        self.console.confirm(question)
    }
}

fn open<'a>(access: &'a Access, console: &mut dyn Console) -> anyhow::Result<Session<'a>> {
    let mut session = Session::open(&access.machines, console)?;
    let overview = session.cluster().overview()?;
    if access.cluster_id.as_ref().is_some_and(|id| *id != overview.cluster) {
        return Err(fault(
            "the remembered machines now belong to another cluster",
            "if you have rebuilt the cluster, run `corediscover fleet up --apps HOST...` on this computer",
        ));
    }
    check_releases(&overview)?;
    session.reach_all(&overview, console)?;
    Ok(session)
}

impl Connection for Session<'_> {
    fn process(&self) -> &dyn Process {
        &ThisProcess
    }

    fn cluster(&self) -> Cluster<'_> {
        Session::cluster(self)
    }

    fn hosts(&self) -> Vec<&dyn Host> {
        self.machines().iter().map(|machine| machine as &dyn Host).collect()
    }

    fn host(&self, overview: &Overview, node: &str) -> Option<&dyn Host> {
        Some(self.machine(overview, node)?)
    }

    fn for_each_host(&self, overview: &Overview, nodes: &[String], work: &(dyn Fn(&str, &dyn Host) + Sync)) {
        let machines: Vec<(&String, &Machine)> =
            nodes.iter().filter_map(|node| Some((node, self.machine(overview, node)?))).collect();
        on_all(&machines, |(node, machine)| work(node, *machine), |_, ()| {});
    }

    fn key_files(&self) -> KeyFiles {
        Session::key_files(self)
    }

    fn signers(&self) -> anyhow::Result<Vec<Signer>> {
        Session::signers(self)
    }

    fn domain(&self) -> String {
        Session::domain(self)
    }

    fn find_stores(
        &self,
        overview: &Overview,
        application: &str,
        stores: &BTreeSet<Store>,
    ) -> anyhow::Result<Findings> {
        probes::find_stores(self, overview, application, stores)
    }

    fn machine_facts(&self, overview: &Overview) -> anyhow::Result<BTreeMap<String, MachineFacts>> {
        probes::machine_facts(self, overview)
    }

    fn push_images(
        &mut self,
        sources: &BTreeMap<String, &str>,
        console: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let references: Vec<String> = sources.keys().cloned().collect();
        let tagged = sources
            .iter()
            .try_for_each(|(reference, source)| docker(&["tag", "--", source, reference]).map(drop));
        let pushed = tagged.and_then(|()| self.push(&references, console));
        for reference in &references {
            // The tag would keep every build on this computer. It does no other harm.
            docker(&["image", "rm", "--", reference]).ok();
        }
        pushed
    }

    fn remove_images(&self, overview: &Overview, references: &[&str]) -> anyhow::Result<()> {
        // A machine may lack an image, or have a container of the operator that uses it.
        probes::on_nodes(self, overview, r#"docker image rm -- "$@" || true"#, references).map(drop)
    }
}
