//! Sorts rows by the distance of their nodes.

use std::time::Duration;

use super::Coordinates;
use crate::catalog::key_of;

/// The distance to a row's node. Variants are in sort order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    SameNode,
    Known(Duration),
    Unknown,
}

impl Coordinates {
    /// Sorts rows by the distance of their nodes from the node `origin`. The rows of `origin` come first, and
    /// rows with an unknown distance come last. The sort is stable.
    pub fn nearest_first<T>(&self, rows: Vec<T>, origin: &str, node_of: impl Fn(&T) -> &str) -> Vec<T> {
        sort(rows, origin, node_of, |from, to| Some(self.of(from)?.distance(self.of(to)?)))
    }
}

/// Like [`Coordinates::nearest_first`]. `distance` returns `None` for an unknown distance.
fn sort<T>(
    mut rows: Vec<T>,
    origin: &str,
    node_of: impl Fn(&T) -> &str,
    distance: impl Fn(&str, &str) -> Option<Duration>,
) -> Vec<T> {
    let origin_key = key_of(origin);
    rows.sort_by_cached_key(|row| {
        let node = node_of(row);
        if key_of(node) == origin_key {
            Distance::SameNode
        } else {
            distance(origin, node).map_or(Distance::Unknown, Distance::Known)
        }
    });
    rows
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::sort;

    #[test]
    fn origin_sorts_first_and_unknown_distances_last_in_stable_order() {
        let distance = |from: &str, to: &str| {
            assert_eq!(from, "Home");
            let millis = match to {
                "far" => 90,
                "close" | "close2" => 2,
                _ => return None,
            };
            Some(Duration::from_millis(millis))
        };
        let rows = vec!["x", "far", "close", "home", "a", "close2"];
        let sorted = sort(rows, "Home", |row| row, distance);
        assert_eq!(sorted, ["home", "close", "close2", "far", "x", "a"]);
    }
}
