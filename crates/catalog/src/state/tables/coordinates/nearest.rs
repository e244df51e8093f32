//! Sorts rows by the distance of their nodes.

use std::time::Duration;

use super::Coordinates;
use crate::state::key_of;

/// The distance to a row's node. Variants are in sort order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    SameNode,
    Known(Duration),
    Unknown,
}

impl Coordinates {
    /// Sorts rows by the distance of their nodes from the node `origin`. The rows of `origin` come first, and
    /// rows with an unknown distance come last. The sort is stable.
    pub fn nearest_first<T>(&self, mut rows: Vec<T>, origin: &str, node_of: impl Fn(&T) -> &str) -> Vec<T> {
        let distance = self.distances_from(origin);
        rows.sort_by_cached_key(|row| distance(&key_of(node_of(row))));
        rows
    }

    /// Returns a function that gives the distance from the node `origin` to the node with a key.
    pub fn distances_from(&self, origin: &str) -> impl Fn(&str) -> Distance {
        let origin = key_of(origin);
        let from = self.rows.get(&origin);
        move |key: &str| match from.zip(self.rows.get(key)) {
            _ if *key == *origin => Distance::SameNode,
            Some((from, to)) => Distance::Known(from.distance(to)),
            None => Distance::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Coordinates;
    use crate::state::tables::coordinates::vivaldi::Coordinate;

    #[test]
    fn origin_sorts_first_and_unknown_distances_last_in_stable_order() {
        let mut coordinates = Coordinates::default();
        for (node, height) in [("home", 0.5), ("far", 0.09), ("close", 0.002), ("close2", 0.002)] {
            coordinates.rows.insert(node.into(), Coordinate { height, ..Coordinate::default() });
        }
        let rows = vec!["x", "far", "close", "home", "a", "close2"];
        let sorted = coordinates.nearest_first(rows, "Home", |row| row);
        assert_eq!(sorted, ["home", "close", "close2", "far", "x", "a"]);
    }
}
