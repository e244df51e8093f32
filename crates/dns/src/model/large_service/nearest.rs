//! Keeps the records of a large service sorted by distance, for a prepared query with `Near`.

use corediscover_base::shuffle::sample;
use corediscover_catalog::state::Key;
use corediscover_catalog::state::tables::coordinates::Coordinates;
use indexmap::IndexMap;

#[derive(Debug)]
pub(super) struct Nearest {
    coordinates: Coordinates,
    /// The positions of the records. Each inner list has the records at one distance, and the nearest come first.
    by_distance: Vec<Vec<usize>>,
}

impl Nearest {
    /// `groups` has the node keys and ids of the instances that result in each record.
    pub(super) fn new(
        coordinates: &Coordinates,
        origin: &str,
        groups: &IndexMap<String, Vec<(Key, String)>>,
    ) -> Self {
        let distance = coordinates.distances_from(origin);
        let shortest = groups.values().map(|group| group.iter().map(|(node, _)| distance(node)).min());
        let mut records: Vec<_> = shortest.enumerate().collect();
        records.sort_unstable_by_key(|(_, distance)| *distance);
        let equally_near = records.chunk_by(|(_, one), (_, other)| one == other);
        let by_distance = equally_near.map(|records| records.iter().map(|(position, _)| *position).collect());
        Self { coordinates: coordinates.clone(), by_distance: by_distance.collect() }
    }

    pub(super) fn is_for(&self, coordinates: &Coordinates) -> bool {
        self.coordinates == *coordinates
    }

    /// The positions of the records, nearest first. Records that are equally near have a random order.
    pub(super) fn positions(&self, seed: u64) -> impl Iterator<Item = usize> {
        self.by_distance.iter().flat_map(move |records| sample(records.len(), seed).map(|pick| records[pick]))
    }
}
