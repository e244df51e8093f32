//! Applies the commands of the table of the volumes' backups.

use super::{Applied, Holder, Indexed, Table};
use crate::backups::Backups;
use crate::state::{Catalog, CatalogError, Changes, Key, Reply};
use crate::volume_backups::{VolumeBackups, VolumeCommand};

impl Table for VolumeBackups {
    type Command = VolumeCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 15;

    fn apply(
        &mut self,
        command: &VolumeCommand,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let before = self.clone();
        let cluster = catalog.cluster().map_or_default(ToString::to_string);
        let is_accepted = self.execute(command, catalog.table(), &cluster, catalog.index());
        Ok(Applied { reply: Reply::Bool(is_accepted), changed: *self != before })
    }

    fn node_removed(&mut self, node: &Key) -> bool {
        self.machines.remove(&**node).is_some()
    }
}

impl Catalog {
    /// The table that a restore of the snapshot `saved` leaves.
    pub(super) fn volume_backups_after_restore(&self, saved: &Self) -> Indexed<VolumeBackups> {
        let live = &self.tables.volume_backups;
        if self.protocol() < VolumeBackups::PROTOCOL {
            return live.clone();
        }
        let bucket = saved.table::<Backups>().settings.upload.as_ref().map(|upload| upload.url.as_str());
        let cluster = self.cluster().map_or_default(ToString::to_string);
        let rows = live.rows.after_restore(saved.table(), bucket, &cluster, self.index());
        Indexed { index: if rows == live.rows { live.index } else { self.index() }, rows }
    }
}
