//! The steps of `fleet move` on the simulated machines.

use std::cell::RefCell;

use anyhow::{Context as _, ensure};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::Console;
use corediscover_scheduler::model::guard::{self, CopyReport};
use corediscover_scheduler::model::relocation::MovePlan;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::relocation::Hosts;

use super::connection::send_to_guard;
use super::disk::DataCopy;
use super::terminal::Terminal;
use super::world::World;
use crate::operations::process::Process as _;

pub(super) struct MemoryHosts<'a> {
    terminal: &'a Terminal<'a>,
    staged: RefCell<Vec<DataCopy>>,
}

impl<'a> MemoryHosts<'a> {
    pub(super) fn new(terminal: &'a Terminal<'a>) -> Self {
        Self { terminal, staged: RefCell::default() }
    }
}

/// The source's copies. As the real checks do, it refuses a disk that is in `/etc/fstab` but not mounted.
fn read_source(world: &mut World, plan: &MovePlan) -> anyhow::Result<Vec<DataCopy>> {
    let has_path = plan.stores.iter().any(|store| matches!(store, Store::Path(_)));
    for node in [&plan.transfer.from, &plan.transfer.to] {
        ensure!(!has_path || world.machine(node).disk.is_mounted(), "the disk of {node} is not mounted");
    }
    let copies = &world.machine(&plan.transfer.from).disk.copies;
    plan.stores
        .iter()
        .map(|store| copies.get(store).cloned().with_context(|| format!("{store} does not exist")))
        .collect()
}

impl Hosts for MemoryHosts<'_> {
    fn connect(&mut self, _: &Overview, node: &str, _: &mut dyn Console) -> anyhow::Result<()> {
        self.terminal.read(format!("connect to {node}"), |world| {
            ensure!(world.machine(node).is_reachable(), "cannot reach {node} over SSH");
            Ok(())
        })
    }

    fn check(&self, plan: &MovePlan, _: &Overview, _: &mut dyn Console) -> anyhow::Result<u64> {
        self.terminal.read("check the move".into(), |world| read_source(world, plan).map(|_| 1))
    }

    fn confirm_stopped(&self, plan: &MovePlan) -> anyhow::Result<()> {
        self.terminal.read("confirm that the units have stopped".into(), |world| {
            let source = world.machine(&plan.transfer.from);
            ensure!(!plan.stores.iter().any(|store| source.is_written(store)), "containers use the data");
            Ok(())
        })
    }

    fn stage(
        &self,
        plan: &MovePlan,
        _: &str,
        _: &(dyn Fn(u64) + Sync),
        _: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<()> {
        self.staged.replace(self.terminal.read("stage".into(), |world| read_source(world, plan))?);
        Ok(())
    }

    fn activate(&self, plan: &MovePlan, _: &str) -> anyhow::Result<Vec<String>> {
        self.terminal.write(format!("activate {:?} on {}", plan.stores, plan.transfer.to), |world| {
            let target = world.machine(&plan.transfer.to);
            ensure!(!plan.stores.iter().any(|store| target.is_written(store)), "a container uses the data");
            target.disk.copies.extend(plan.stores.iter().cloned().zip(self.staged.take()));
            target.guard(&guard::Request::Receive { stores: plan.stores.clone() });
            Ok(Vec::new())
        })
    }

    fn guard(&self, node: &str, request: &guard::Request) -> anyhow::Result<Vec<CopyReport>> {
        send_to_guard(self.terminal, node, request)
    }

    fn discard(&self, _: &MovePlan) -> anyhow::Result<()> {
        Ok(())
    }

    fn removal_commands(&self, _: &MovePlan) -> Vec<String> {
        Vec::new()
    }

    fn new_id(&self) -> anyhow::Result<String> {
        Ok(self.terminal.random().to_string())
    }
}
