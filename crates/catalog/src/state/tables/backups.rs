//! Applies the commands of the table of scheduled snapshots.

use super::{Applied, Holder, Table};
use crate::backups::{BackupCommand, Backups};
use crate::state::{Catalog, CatalogError, Changes, Reply};

impl Table for Backups {
    type Command = BackupCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 13;

    fn apply(
        &mut self,
        command: &BackupCommand,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let before = self.clone();
        self.execute(command, catalog.index());
        let changed = *self != before;
        Ok(Applied { reply: Reply::Bool(changed), changed })
    }
}
