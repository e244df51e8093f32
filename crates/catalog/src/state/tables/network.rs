//! Applies the container network's commands to its table.

use super::{Applied, Holder, Table};
use crate::acl::{Access, Permissions, Resource};
use crate::network::{ContainerNetwork, NetworkCommand};
use crate::state::{Catalog, CatalogError, Changes, Reply};

impl Table for ContainerNetwork {
    type Command = NetworkCommand;

    // Every machine follows the whole table, which contains no secrets.
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 11;

    fn apply(
        &mut self,
        command: &NetworkCommand,
        _catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let next = self.after(command)?;
        let changed = next.is_some();
        if let Some(next) = next {
            *self = next;
        }
        Ok(Applied { reply: Reply::Bool(changed), changed })
    }

    fn visible(&self, may: &Permissions) -> Self {
        if may.allows(Resource::Operator, Access::Read) { self.clone() } else { Self::default() }
    }
}
