//! Reverse lookups: the name of the node or service that has an address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use corediscover_base::dns::{Answer, Name, Rcode, Record, RecordData, RecordType, RecursorQuery};
use corediscover_catalog::state::{Catalog, Instance, Key, NodeRow, key_of};

use super::answer::{View, not_ours, nothing};
use super::policy::seconds;
use super::question::{Network, Question};
use super::resolve::node_name;

/// The nodes and services of a catalog by address. Each lookup first applies the changes since the last one.
#[derive(Debug, Default)]
pub struct AddressIndex {
    seen: Catalog,
    owners: BTreeSet<(IpAddr, Owner)>,
}

/// Nodes sort first, because a node takes precedence over the services at its address.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Node(Key),
    Service { node: Key, id: Box<str> },
}

impl AddressIndex {
    fn follow(&mut self, catalog: &Catalog) {
        let node =
            |row: &NodeRow| Some((row.node.address.parse().ok()?, Owner::Node(key_of(&row.node.node))));
        let service = |Instance { row, service }: Instance<'_>| {
            let address = service.address.parse().ok()?;
            Some((address, Owner::Service { node: key_of(&row.node.node), id: service.id.as_str().into() }))
        };
        let nodes = catalog
            .nodes_changed_since(&self.seen)
            .map(|(old, new)| (old.and_then(node), new.and_then(node)));
        let services = catalog
            .instances_changed_since(&self.seen)
            .map(|(old, new)| (old.and_then(service), new.and_then(service)));
        for (old, new) in nodes.chain(services) {
            if let Some(old) = old {
                self.owners.remove(&old);
            }
            self.owners.extend(new);
        }
        self.seen.share_discovery(catalog);
    }

    /// Answers a question whose target is [`super::Target::Reverse`] with this network.
    pub fn answer(&mut self, view: &View<'_>, question: &Question, network: Option<Network>) -> Answer {
        self.follow(view.catalog);
        let is_pointer = matches!(question.kind, RecordType::PTR | RecordType::ANY);
        let found = network.and_then(|network| Some((network, self.pointer(view, network)?)));
        match found {
            Some((network, (ttl, name))) if is_pointer && network.is_address() => {
                let record = Record { name: question.name.clone(), ttl, data: RecordData::Ptr(name) };
                Answer { answers: vec![record], ..Answer::empty(Rcode::NoError) }
            }
            None if !is_pointer => not_ours(),
            // Reverse zones are not exclusively ours, so a recursor may have the answer.
            _ => Answer { outside: RecursorQuery::Question, ..nothing(view, question, found.is_some()) },
        }
    }

    /// The TTL and the name of the first node or service with an address in `network`.
    fn pointer(&self, view: &View<'_>, network: Network) -> Option<(u32, Name)> {
        let zone = &view.zones.primary;
        let rest = self.owners.range((network.first, Owner::Node(Key::default()))..);
        rest.take_while(|(address, _)| network.contains(*address)).find_map(|(_, owner)| match owner {
            Owner::Node(key) => Some((
                seconds(view.policy.node_ttl),
                node_name(view, zone, &view.catalog.node(key)?.node.node)?,
            )),
            Owner::Service { node, id } => {
                let service = view.catalog.node(node)?.services.get(&**id)?;
                let name = zone.under(&format!("{}.service.{}", service.name, view.zones.datacenter))?;
                Some((view.policy.ttl_of_service(&service.name), name))
            }
        })
    }
}
