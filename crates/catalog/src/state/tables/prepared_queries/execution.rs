//! Executes a prepared query: selects the matching instances and sorts them in order of preference.

use std::collections::BTreeMap;
use std::net::IpAddr;

use corediscover_base::shuffle::shuffle;

use super::{PreparedQuery, ServiceQuery};
use crate::state::tables::coordinates::Coordinates;
use crate::state::{Catalog, Instance, Status};

/// The `Near` value for the node of the agent that received the request.
pub const NEAR_AGENT: &str = "_agent";
/// The `Near` value for the node that has the requesting client's address.
pub const NEAR_CLIENT: &str = "_ip";

/// The origin of a request to execute a query.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The node of the agent that received the request.
    pub agent: &'a str,
    /// The client's address, if it is known.
    pub client: Option<IpAddr>,
    /// The node from which to sort results by distance. If empty, the query's `Near` applies.
    pub near: &'a str,
    /// Random seed for the order of instances that are equally near.
    pub seed: u64,
}

impl PreparedQuery {
    /// Returns the matching healthy instances: nearest first if the query or `source` names a node, otherwise
    /// in random order.
    pub fn run<'a>(&self, catalog: &'a Catalog, source: &Source<'_>) -> Vec<Instance<'a>> {
        let all = catalog.instances(&self.service.service);
        let mut found: Vec<Instance<'a>> = all.filter(|instance| self.service.wants(instance)).collect();
        shuffle(&mut found, source.seed);
        let near: &str = if source.near.is_empty() { &self.service.near } else { source.near };
        let origin = match near {
            "" => None,
            NEAR_AGENT => Some(source.agent),
            NEAR_CLIENT => source.client.and_then(|client| {
                let mut nodes = catalog.nodes().map(|row| &row.node);
                nodes.find(|node| node.address.parse() == Ok(client)).map(|node| node.node.as_str())
            }),
            name => Some(name),
        };
        match origin {
            Some(origin) => {
                let coordinates = catalog.table::<Coordinates>();
                coordinates.nearest_first(found, origin, |instance| &instance.node().node)
            }
            None => found,
        }
    }
}

impl ServiceQuery {
    pub fn wants(&self, instance: &Instance<'_>) -> bool {
        let worst = if self.only_passing { Status::Passing } else { Status::Warning };
        let counts = |id: &String| !self.ignore_check_ids.iter().flatten().any(|ignored| ignored == id);
        let has_tag = |tag: &String| match tag.strip_prefix('!') {
            Some(tag) => !instance.has_tag(tag),
            None => instance.has_tag(tag),
        };
        instance.checks().filter(|check| counts(&check.check_id)).all(|check| check.status <= worst)
            && has_pairs(instance.node().meta.as_ref(), self.node_meta.as_ref())
            && has_pairs(Some(&instance.service.meta), self.service_meta.as_ref())
            && (!self.connect || instance.service.mesh.is_native())
            && self.tags.iter().flatten().all(has_tag)
    }
}

/// Whether `meta` contains every key/value pair in `wanted`.
fn has_pairs(meta: Option<&BTreeMap<String, String>>, wanted: Option<&BTreeMap<String, String>>) -> bool {
    wanted.into_iter().flatten().all(|(key, value)| meta.and_then(|meta| meta.get(key)) == Some(value))
}
