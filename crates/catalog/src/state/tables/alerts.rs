//! Applies the commands of the table of alerts.

use super::{Applied, Holder, Table};
use crate::alerts::{AlertCommand, Alerts};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply};

impl Table for Alerts {
    type Command = AlertCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 15;

    fn apply(
        &mut self,
        command: &AlertCommand,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        // Nothing would ever remove the report of a node that has left.
        if matches!(command, AlertCommand::ReportDisks { node, .. } if catalog.node(node).is_none()) {
            return Ok(Applied { reply: Reply::Bool(false), changed: false });
        }
        let before = self.clone();
        self.execute(command, catalog.index());
        let changed = *self != before;
        Ok(Applied { reply: Reply::Bool(changed), changed })
    }

    fn node_removed(&mut self, node: &Key) -> bool {
        self.disks.remove(&**node).is_some()
    }
}
