//! Applies the definitions of applications to their table.

use super::{Applied, Holder, Table};
use crate::acl::{Access, Permissions, Resource};
use crate::applications::{Applications, Define};
use crate::state::{Catalog, CatalogError, Changes, Reply};

impl Table for Applications {
    type Command = Define;

    // Every machine forwards every stable address.
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 14;

    fn apply(
        &mut self,
        command: &Define,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let next = self.after(command, catalog.table());
        let changed = next.is_some();
        if let Some(next) = next {
            *self = next;
        }
        Ok(Applied { reply: Reply::Bool(changed), changed })
    }

    fn visible(&self, may: &Permissions) -> Self {
        self.filtered(|name| may.allows(Resource::Service(&name.catalog_name()), Access::Read))
    }
}
