//! The SSH connections through which another crate works with a cluster that has the scheduler.

use std::os::fd::AsFd as _;
use std::sync::OnceLock;

use corediscover_catalog::schedule::SIGNERS_FILE;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::signer::{Signer, parse_file};
use corediscover_host::console::{Console, Usage};
use corediscover_host::hint::fault;
use corediscover_provision::model::in_force::InForce;
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::units::AGENT;
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::signers::KeyFiles;

use super::connected::Fleet;
use super::expected::refuse_moved;
use super::machines::MachineOptions;
use super::push::{self, LocalImage};
use super::{locate, ssh};
use crate::{Machine, on_all};

pub struct Session<'a> {
    pub options: &'a MachineOptions,
    fleet: Fleet,
    signers: OnceLock<Vec<Signer>>,
}

impl<'a> Session<'a> {
    /// Whether the options select any machines.
    pub fn is_possible(options: &MachineOptions) -> bool {
        options.has_list()
    }

    /// Connects to the listed machines. One of them is enough.
    pub fn open(options: &'a MachineOptions, output: &mut dyn Console) -> anyhow::Result<Self> {
        if !options.has_list() {
            let advice = "run `corediscover fleet up --apps HOST...` on this computer, or `corediscover cluster add HOST` for an existing cluster";
            return Err(fault("no cluster is known", advice).context(Usage("the command needs machines")));
        }
        let mut fleet = Fleet::reach_available(&options.targets()?, options, output)?;
        fleet.excuse_down();
        if fleet.machines.is_empty() {
            return Err(fault("no machine is reachable", "fix the errors above"));
        }
        fleet.machines.retain(|machine| machine.survey.has_scheduler);
        if fleet.machines.is_empty() {
            return Err(fault(
                "no reachable machine has the scheduler",
                "prepare the machines with `corediscover fleet up --apps HOST...`",
            ));
        }
        if !fleet.failed.is_empty() {
            output.note(&format!("note: continuing without {}", fleet.failed.join(", ")));
        }
        start_runners(&fleet.machines);
        Ok(Self { options, fleet, signers: OnceLock::new() })
    }

    /// Also connects to the working machines of the cluster that are not listed.
    pub fn reach_all(&mut self, overview: &Overview, output: &mut dyn Console) -> anyhow::Result<()> {
        refuse_moved(self.machines(), overview)?;
        let online = overview.machines.keys().filter(|node| is_online(overview, node));
        let missing: Vec<String> =
            online.filter(|node| self.machine(overview, node).is_none()).cloned().collect();
        let listed = self.fleet.machines.len();
        locate::connect(&mut self.fleet, self.options, overview, &[], &missing, output)?;
        start_runners(&self.fleet.machines[listed..]);
        Ok(())
    }

    pub(super) fn into_fleet(self) -> Fleet {
        self.fleet
    }

    pub fn cluster(&self) -> Cluster<'_> {
        self.fleet.cluster()
    }

    pub fn machines(&self) -> &[Machine] {
        &self.fleet.machines
    }

    /// The connection to a node, if there is one.
    pub fn machine(&self, overview: &Overview, node: &str) -> Option<&Machine> {
        let id = &overview.machines.get(node)?.machine_id;
        // Cloned machines share a machine-id.
        let is_unique = overview.machines.values().filter(|other| other.machine_id == *id).count() == 1;
        self.machines().iter().find(|machine| {
            machine.survey.machine_id == *id && (is_unique || machine.survey.node_name() == node)
        })
    }

    /// Keeps the connection to a node, and closes the others.
    pub fn into_machine(self, overview: &Overview, node: &str) -> Option<Machine> {
        let name = self.machine(overview, node)?.target.name.clone();
        self.fleet.machines.into_iter().find(|machine| machine.target.name == name)
    }

    pub fn key_files(&self) -> KeyFiles {
        super::scheduled::signers::operator_keys(self.options, self.machines())
    }

    /// The keys that may sign units. They are read from a machine's disk, because the scheduler's table is not trusted.
    pub fn signers(&self) -> anyhow::Result<Vec<Signer>> {
        if let Some(signers) = self.signers.get() {
            return Ok(signers.clone());
        }
        let machine = &self.fleet.machines[0];
        let signers = parse_file(&machine.read_signers()?)
            .map_err(|error| anyhow::anyhow!("{}: {SIGNERS_FILE}: {error}", machine.target.name))?;
        Ok(self.signers.get_or_init(|| signers).clone())
    }

    /// The DNS domain of the cluster.
    pub fn domain(&self) -> String {
        let survey = &self.fleet.machines[0].survey;
        let unit = survey.all_units().find(|unit| unit.name == AGENT).map_or("", |unit| unit.text.as_str());
        InForce::of(unit).unwrap_or_default().under(&survey.settings).domain.as_str().to_owned()
    }

    /// Sends images from the workstation to the machines, as `fleet push` does.
    pub fn push(&mut self, references: &[String], output: &mut dyn Console) -> anyhow::Result<()> {
        let images = LocalImage::find_all(references)?;
        anyhow::ensure!(
            push::push(&mut self.fleet, &images, true, output)?,
            "an image has reached no machine"
        );
        Ok(())
    }
}

fn start_runners(machines: &[Machine]) {
    on_all(machines, Machine::start_runner, |_, ()| {});
}

impl Machine {
    /// Whether the proxy was running when the connection was made; `None` if it is not installed.
    pub fn runs_proxy(&self) -> Option<bool> {
        self.survey.all_units().find(|unit| unit.name == PROXY).map(|unit| unit.active == "active")
    }

    /// Runs a command as root with this process's input and output, and returns its exit status. It fails as soon as
    /// `is_cancelled` returns true.
    pub fn run_interactively(
        &self,
        words: &[&str],
        has_terminal: bool,
        is_cancelled: &dyn Fn() -> bool,
        output: &mut dyn Console,
    ) -> anyhow::Result<u8> {
        let words = self.words_as_root(words);
        let code = if has_terminal {
            let terminal = std::env::var("TERM").ok();
            self.connection.run_program_in_terminal(&words, terminal.as_deref(), is_cancelled, &mut |bytes| {
                output.bytes(bytes)
            })
        } else {
            ssh::relay_output(output, |sink| {
                self.connection.run_with_input(&words, std::io::stdin().as_fd(), is_cancelled, sink)
            })
        };
        ssh::exit_status(self, code, output)
    }
}
