//! Changes pins without copying data: `fleet move --without-data`, and `fleet unpin`.
//!
//! Both commands mean that the operator accepts whatever data the machine has, so its guard has to accept it too.

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::images::named_references;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::causes;

use super::{Mover, layout, refused, with_markers};
use crate::fleetctl::scheduled::is_online;
use crate::model::guard;
use crate::model::relocation::NamedData;
use crate::model::unit_data::Store;
use crate::operations::cluster::find_node;
use crate::operations::progress::finish;
use crate::operations::unpin::{self, PinChange};

impl Mover<'_> {
    /// Pins the unit to another machine, together with the units that share its data.
    pub fn move_without_data(&mut self, name: &str, host: &str) -> anyhow::Result<u8> {
        let overview = self.cluster.overview()?;
        find_node(self.cluster, &overview, host)?;
        let plan =
            layout(self.cluster, overview.clone())?.plan(name, &NamedData::default()).map_err(refused)?;
        let mut overview = with_markers(self.cluster, overview)?;
        // The same checks apply to a unit that has no pin yet.
        overview.pins.entry(name.to_owned()).or_default().node = plan.transfer.from;
        let images = plan.units.values().flat_map(|file| named_references(&file.name, &file.text));
        let lacks_image = images.into_iter().any(|image| overview.is_image_lost(&image));
        if lacks_image {
            self.output
                .note(&format!("note: {name} starts once `deploy` or `fleet push` has sent its image again"));
        }
        let options = unpin::Options {
            to: Some(host.to_owned()),
            force: true,
            wait: (!lacks_image).then_some(self.wait),
        };
        self.change_pin(&overview, name, &options)
    }

    pub fn unpin(&mut self, name: &str, options: &unpin::Options) -> anyhow::Result<u8> {
        self.change_pin(&self.cluster.overview()?, name, options)
    }

    fn change_pin(
        &mut self,
        overview: &Overview,
        name: &str,
        options: &unpin::Options,
    ) -> anyhow::Result<u8> {
        let PinChange { from, to, may_move, units, stores, abandoned, warnings } =
            unpin::check(self.cluster, overview, name, options)?;
        // Without a target, the unit may return to its old machine, whose data the operator has given up.
        let accepting = to.as_ref().or(overview.pins[name].problem.is_some().then_some(&from));
        if let Some(node) = accepting {
            self.accept_data(overview, node, &stores);
        }
        let mut changes: Vec<Change> =
            units.iter().map(|unit| Change::Unpin { name: unit.clone(), to: to.clone() }).collect();
        // A restart keeps the command from taking the unit's earlier failure for the result.
        let waits = |unit: &&String| {
            overview
                .units
                .get(*unit)
                .is_some_and(|view| view.current().any(|(_, copy)| copy.state.waits_for_data()))
        };
        changes.extend(units.iter().filter(waits).map(|unit| Change::Restart { name: unit.clone() }));
        self.cluster.change(changes)?;
        for unit in &units {
            let line = to
                .as_ref()
                .map_or_else(|| format!("Unpinned {unit}\n"), |node| format!("Pinned {unit} to {node}\n"));
            self.output.data(&line)?;
        }
        if may_move {
            self.output.note(&format!("note: no data was copied from {from}"));
        }
        for warning in warnings {
            self.output.note(&format!("warning: {warning}"));
        }
        if let Some(node) = to.as_ref().filter(|_| may_move) {
            self.retire_copy(overview, &from, &abandoned, node);
        }
        let existing: Vec<String> =
            units.into_iter().filter(|unit| overview.units.contains_key(unit)).collect();
        if existing.is_empty() {
            return Ok(EXIT_SUCCESS);
        }
        finish(self.cluster, &existing, "unpin", options.wait, self.output)
    }

    /// A pin can be changed without SSH, so a failure is only a warning. The unit then waits if it has to.
    fn accept_data(&mut self, overview: &Overview, node: &str, stores: &[Store]) {
        if stores.is_empty() || !is_online(overview, node) {
            return;
        }
        let request = guard::Request::Accept { stores: stores.to_vec() };
        let connected = self.hosts.connect(overview, node, self.output);
        let reports = match connected.and_then(|()| self.hosts.guard(node, &request)) {
            Ok(reports) => reports,
            Err(error) => {
                return self
                    .output
                    .note(&format!("warning: cannot check the data on {node}: {}", causes(&error)));
            }
        };
        for (store, report) in stores.iter().zip(reports) {
            if let Some(reason) = report.obstacle {
                self.output.note(&format!(
                    "warning: on {node}, {reason}. Mount the disk, or remove it from /etc/fstab if it is gone for good"
                ));
                continue;
            }
            match report.has_content {
                Some(true) => {
                    self.output.note(&format!("note: {node} has data in {store}, which is used from now on"));
                }
                Some(false) => {
                    self.output.note(&format!("warning: {node} has no data in {store}, so it starts empty"));
                }
                None => {}
            }
        }
    }
}
