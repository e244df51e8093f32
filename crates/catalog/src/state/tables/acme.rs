//! Applies the commands of the ACME table.

use super::{Applied, Holder, Table};
use crate::acme::{Acme, AcmeCommand};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply};

impl Table for Acme {
    type Command = AcmeCommand;

    // The table has private keys, so a client receives them only for its proxy.
    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 13;

    fn apply(
        &mut self,
        command: &AcmeCommand,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let changed = self.after(command, catalog.index()).map(|next| *self = next).is_some();
        Ok(Applied { reply: Reply::Bool(changed), changed })
    }

    fn node_removed(&mut self, node: &Key) -> bool {
        self.proxies.remove(&**node).is_some()
    }
}
