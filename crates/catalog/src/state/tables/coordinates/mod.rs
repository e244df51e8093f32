//! Network coordinates: the position of each node, from which the round-trip time between any two nodes is estimated.

mod nearest;
pub mod vivaldi;

use std::fmt;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub use self::nearest::Distance;
use self::vivaldi::Coordinate;
use super::{Applied, Holder, Table};
use crate::acl::Permissions;
use crate::encoding::pairs;
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, key_of};

/// The coordinates of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Coordinates {
    #[serde(with = "pairs")]
    rows: OrdMap<Key, Coordinate>,
}

/// Sets the coordinate of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CoordinateUpdate {
    /// The node's name.
    pub node: String,
    /// Its new coordinate.
    pub coordinate: Coordinate,
}

impl fmt::Display for CoordinateUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.node)
    }
}

impl Coordinates {
    /// The coordinate of a node, if it is known.
    pub fn of(&self, node: &str) -> Option<&Coordinate> {
        self.rows.get(&key_of(node))
    }
}

impl Table for Coordinates {
    type Command = CoordinateUpdate;

    // Every agent needs them to sort results for `?near=`.
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 2;

    fn apply(
        &mut self,
        update: &CoordinateUpdate,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let key = key_of(&update.node);
        // As in Consul, an update of a node that does not exist is ignored.
        let changed = catalog.node(&update.node).is_some() && self.rows.get(&key) != Some(&update.coordinate);
        if changed {
            self.rows.insert(key, update.coordinate.clone());
        }
        Ok(Applied { reply: Reply::Done, changed })
    }

    fn visible(&self, _may: &Permissions) -> Self {
        // Coordinates are only shown with their nodes, which are filtered separately.
        self.clone()
    }

    fn node_removed(&mut self, node: &Key) -> bool {
        self.rows.remove(node).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::vivaldi::Coordinate;
    use super::{CoordinateUpdate, Coordinates};
    use crate::state::{
        Catalog, CatalogError, Command, Depth, Deregistration, NodeRegistration, Registration, TableCommand,
    };

    fn apply(catalog: &mut Catalog, command: Command) -> bool {
        let outcome = catalog.apply(catalog.index() + 1, &command);
        outcome.result.unwrap();
        !outcome.changes.tables.is_empty()
    }

    fn node(name: &str) -> Command {
        let node = NodeRegistration { node: name.to_owned(), ..NodeRegistration::default() };
        Command::Register(Box::new(Registration { node, ..Registration::default() }))
    }

    fn update(node: &str, error: f64) -> Command {
        let coordinate = Coordinate { error, ..Coordinate::default() };
        Command::Table(TableCommand::Coordinates(CoordinateUpdate { node: node.to_owned(), coordinate }))
    }

    #[test]
    fn coordinates_need_their_protocol_version_and_an_existing_node() {
        let mut catalog = Catalog::default();
        apply(&mut catalog, node("Web"));
        assert_eq!(catalog.apply(2, &update("web", 0.5)).result, Err(CatalogError::TooEarly));
        assert_eq!(catalog.table::<Coordinates>().of("web"), None);
        apply(&mut catalog, Command::Protocol { number: 2 });
        assert!(apply(&mut catalog, update("web", 0.5)));
        assert_eq!(catalog.table_index::<Coordinates>(), 4);
        assert!(!apply(&mut catalog, update("WEB", 0.5)), "nothing changed");
        assert!(!apply(&mut catalog, update("other", 0.5)), "there is no such node");
        for depth in [Depth::Full, Depth::Discovery] {
            let read = Catalog::from_bytes(&catalog.to_bytes(depth).unwrap()).unwrap();
            assert_eq!(read.table::<Coordinates>(), catalog.table::<Coordinates>(), "{depth:?}");
            assert_eq!((read.protocol(), read.table_index::<Coordinates>()), (2, 4));
        }
        let gone = Deregistration { node: "web".to_owned(), ..Deregistration::default() };
        assert!(apply(&mut catalog, Command::Deregister(gone)));
        assert_eq!(catalog.table::<Coordinates>().of("web"), None);
    }
}
