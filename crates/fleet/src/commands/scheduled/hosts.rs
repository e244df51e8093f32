//! Runs the steps of `fleet move` on its two machines over SSH.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, anyhow};
use corediscover_base::shell::quote;
use corediscover_base::unit_file::unit_options;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::SIGNERS_FILE;
use corediscover_catalog::schedule::attachments::LOGIN_KEY;
use corediscover_catalog::schedule::images::{Image, images};
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::signer::parse_file;
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::model::guard::{self, CopyReport};
use corediscover_scheduler::model::relocation::MovePlan;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::relocation::Hosts;
use corediscover_scheduler::signing::check_signers;
use corediscover_ssh::model::machines::Target;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::locate::{is_silent, unlisted};
use crate::commands::machines::{MachineOptions, SelectedMachines};
use crate::data::DataCopy;

pub(in crate::commands) struct SshHosts<'a> {
    options: &'a MachineOptions,
    /// The connections that the command already has.
    fleet: &'a Fleet,
    more: Vec<Machine>,
    has_tried_list: bool,
    /// The position of each verified node in [`SshHosts::machines`].
    nodes: BTreeMap<String, usize>,
}

impl<'a> SshHosts<'a> {
    pub(in crate::commands) fn new(options: &'a MachineOptions, fleet: &'a Fleet) -> Self {
        Self { options, fleet, more: Vec::new(), has_tried_list: false, nodes: BTreeMap::new() }
    }

    fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.fleet.machines.iter().chain(&self.more)
    }

    fn machine(&self, node: &str) -> anyhow::Result<&Machine> {
        self.nodes
            .get(node)
            .and_then(|at| self.machines().nth(*at))
            .with_context(|| format!("{node} is not connected"))
    }

    fn copy<'b>(&'b self, plan: &'b MovePlan, id: &'b str) -> anyhow::Result<DataCopy<'b>> {
        let (source, target) = (self.machine(&plan.transfer.from)?, self.machine(&plan.transfer.to)?);
        Ok(DataCopy { source, target, stores: &plan.stores, id })
    }

    fn reach(&mut self, mut targets: Vec<Target>, output: &mut dyn Console) -> anyhow::Result<()> {
        targets.retain(|new| {
            !self.fleet.failed.contains(&new.name) && self.machines().all(|old| old.target.name != new.name)
        });
        let chosen = SelectedMachines { targets, failed: Vec::new() };
        self.more.extend(Fleet::reach_these(&chosen, self.options, output)?.machines);
        Ok(())
    }
}

impl Hosts for SshHosts<'_> {
    fn connect(&mut self, overview: &Overview, node: &str, output: &mut dyn Console) -> anyhow::Result<()> {
        let view = overview.machines.get(node).with_context(|| format!("{node} is not in the cluster"))?;
        // Cloned machines share a machine-id.
        let is_unique =
            overview.machines.values().filter(|other| other.machine_id == view.machine_id).count() == 1;
        let is_node = |machine: &Machine| {
            machine.survey.machine_id == view.machine_id && (is_unique || machine.survey.node_name() == node)
        };
        if !self.machines().any(is_node) && self.options.has_list() && !self.has_tried_list {
            self.has_tried_list = true;
            let mut targets = self.options.targets()?.targets;
            // A dead machine is worth a timeout only if the command needs it.
            let dead = overview.machines.iter().filter(|(other, view)| *other != node && is_silent(view));
            for (other, view) in dead {
                targets.retain(|target| target.host != *other && target.host != view.address);
            }
            self.reach(targets, output)?;
        }
        if !self.machines().any(is_node) && is_silent(view) {
            return Err(fault(
                format!("cannot reach {node}, whose state in the cluster is {}", view.presence.word()),
                "bring the machine back. If SSH still works there, name it with --machines",
            ));
        }
        if !self.machines().any(is_node) {
            let reached = unlisted::reach(&[node], self.machines().next(), overview, self.options, output)?;
            self.more.extend(reached.machines);
        }
        let at = self.machines().position(is_node).ok_or_else(|| {
            fault(
                format!(
                    "cannot reach {node} over SSH: no connected machine has the machine-id {}",
                    view.machine_id
                ),
                "name that machine with --machines, or pass a jump host with --tunnel",
            )
        })?;
        self.nodes.insert(node.to_owned(), at);
        self.machine(node)?.check_root().with_context(|| format!("cannot use {node}"))
    }

    fn check(&self, plan: &MovePlan, overview: &Overview, output: &mut dyn Console) -> anyhow::Result<u64> {
        let (copy, from, to) = (self.copy(plan, "check")?, &plan.transfer.from, &plan.transfer.to);
        check_signatures(copy.target, plan, &overview.cluster)?;
        for store in &plan.named {
            if !exists(copy.source, store)? {
                return Err(fault(format!("{from} has no {store}"), "correct --volume or --path"));
            }
        }
        let bytes = copy.check()?;
        let mut foreign = copy.users()?;
        foreign.retain(|user| !plan.containers.iter().flatten().any(|own| own == user));
        // A container without a known name may belong to the units. That is decided after they have stopped.
        if plan.doubts.is_empty()
            && foreign.len() > plan.containers.iter().filter(|name| name.is_none()).count()
        {
            return Err(in_use(from, &foreign));
        }
        for store in &plan.read_only {
            if !exists(copy.target, store)? {
                let flag = match store {
                    Store::Volume { name, .. } => format!("--volume {name}"),
                    Store::Path(path) => format!("--path {}", quote(path)),
                };
                if exists(copy.source, store)? {
                    return Err(fault(
                        format!("{to} lacks {store}, which is mounted read-only and therefore not copied"),
                        format!(
                            "create it there, or copy it too by adding `{flag}` to `corediscover fleet move`"
                        ),
                    ));
                }
                output.note(&format!(
                    "warning: {store} is mounted read-only, but neither {from} nor {to} has it"
                ));
            }
        }
        for unit in plan.units.values() {
            obtain_images(copy.target, to, unit, overview, output)?;
        }
        Ok(bytes)
    }

    fn confirm_stopped(&self, plan: &MovePlan) -> anyhow::Result<()> {
        let (copy, from) = (self.copy(plan, "check")?, &plan.transfer.from);
        for name in plan.transfer.units.keys().filter(|name| !is_template(name)) {
            let shown =
                copy.source.run_as_root(&["systemctl", "show", "--property=ActiveState", "--", name], &[])?;
            let shown = shown.expect_success(&format!("reading the state of {name} on {from}"))?;
            let state = shown.trim().trim_start_matches("ActiveState=");
            if !["inactive", "failed"].contains(&state) {
                return Err(fault(
                    format!("{name} is still {state} on {from}"),
                    "stop whatever starts it there, such as a timer, a socket or another unit",
                ));
            }
        }
        let users = copy.users()?;
        if users.is_empty() { Ok(()) } else { Err(in_use(from, &users)) }
    }

    fn stage(
        &self,
        plan: &MovePlan,
        id: &str,
        progress: &(dyn Fn(u64) + Sync),
        is_interrupted: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<()> {
        let copy = self.copy(plan, id)?;
        let sent = AtomicU64::new(0);
        copy.stage(
            &|total| progress(total.saturating_sub(sent.swap(total, Ordering::Relaxed))),
            is_interrupted,
        )
    }

    fn activate(&self, plan: &MovePlan, id: &str) -> anyhow::Result<Vec<String>> {
        self.copy(plan, id)?.activate()
    }

    fn guard(&self, node: &str, request: &guard::Request) -> anyhow::Result<Vec<CopyReport>> {
        self.machine(node)?.guard(request)
    }

    fn discard(&self, plan: &MovePlan) -> anyhow::Result<()> {
        DataCopy::discard(self.machine(&plan.transfer.to)?, &plan.stores)
    }

    fn removal_commands(&self, plan: &MovePlan) -> Vec<String> {
        let from = &plan.transfer.from;
        let is_root = self.machine(from).is_ok_and(|machine| machine.survey.user == 0);
        let ssh = format!("corediscover fleet ssh {}{}", quote(from), if is_root { "" } else { " sudo" });
        DataCopy::removal_commands(&plan.stores).iter().map(|command| format!("{ssh} {command}")).collect()
    }

    fn new_id(&self) -> anyhow::Result<String> {
        let mut bytes = [0; 8];
        SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow!("cannot read random data"))?;
        Ok(format!("{:016x}", u64::from_be_bytes(bytes)))
    }
}

/// The units' texts select the paths that root copies, so access to the API must not be enough to write them.
fn check_signatures(target: &Machine, plan: &MovePlan, cluster: &str) -> anyhow::Result<()> {
    let node = &plan.transfer.to;
    let signers =
        parse_file(&target.read_signers()?).map_err(|error| anyhow!("{node}: {SIGNERS_FILE}: {error}"))?;
    for (name, unit) in &plan.units {
        check_signers(unit, cluster, &signers).map_err(|reason| {
            fault(
                format!("{node} would refuse {name}: {reason}"),
                "sign the unit again with `corediscover fleet start --replace FILE`, or check `corediscover fleet signers list`",
            )
        })?;
    }
    Ok(())
}

fn in_use(node: &str, containers: &[String]) -> anyhow::Error {
    fault(
        format!("containers on {node} use the data: {}", containers.join(", ")),
        "stop the containers that belong to no unit. A unit needs an ExecStop= that stops its container",
    )
}

fn exists(machine: &Machine, store: &Store) -> anyhow::Result<bool> {
    let words: &[&str] = match store {
        Store::Volume { engine, name } => &[engine, "volume", "inspect", name],
        Store::Path(path) => &["test", "-e", path],
    };
    Ok(machine.run_as_root(words, &[])?.code == 0)
}

/// Pulls the missing images now, so that neither a slow nor a failed pull keeps the unit down.
fn obtain_images(
    target: &Machine,
    node: &str,
    unit: &SignedUnit,
    overview: &Overview,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let SignedUnit { name, text, .. } = unit;
    let Some(images) = images(name, text) else {
        output.note(&format!("note: cannot check whether {node} has the programs and images of {name}"));
        return Ok(());
    };
    for Image { engine, reference, .. } in &images {
        if target.run_as_root(&[engine, "image", "inspect", reference], &[])?.code == 0 {
            continue;
        }
        let advice = format!("`corediscover fleet push {reference}` sends the image from this machine");
        if overview.pushed.contains_key(&normalize_reference(reference)) {
            return Err(fault(format!("{node} lacks the pushed image {reference}"), advice));
        }
        if unit_options(text).iter().any(|option| option.key == LOGIN_KEY) {
            output.note(&format!(
                "note: {node} pulls {reference} only after the move, when it receives the login of {name}"
            ));
            continue;
        }
        output.note(&format!("{node}: pulling {reference}"));
        let pulled = target.run_as_root(&[engine, "pull", "--quiet", reference], &[])?;
        pulled.expect_success(&format!("pulling {reference} on {node}")).hint(advice)?;
    }
    Ok(())
}
