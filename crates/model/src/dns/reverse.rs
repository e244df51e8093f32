//! Reverse lookups: the name of the node or service that has an address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::answer::{Answer, Rcode, RecursorQuery, View, not_ours, nothing};
use super::name::Name;
use super::policy::seconds;
use super::question::{Network, Question};
use super::record::{Record, RecordData, RecordType};
use super::resolve::node_name;
use crate::catalog::{Catalog, Node, Service};

/// The nodes and services of a catalog by address. It stays valid until a node or a service changes.
#[derive(Debug)]
pub struct AddressIndex(BTreeMap<IpAddr, Vec<Owner>>);

#[derive(Debug)]
enum Owner {
    Node(Arc<Node>),
    Service(Arc<Service>),
}

impl AddressIndex {
    pub fn of(catalog: &Catalog) -> Self {
        let nodes = catalog.nodes().map(|row| (&row.node.address, Owner::Node(row.node.clone())));
        let services = catalog.nodes().flat_map(|row| row.services.values());
        let services = services.map(|service| (&service.address, Owner::Service(service.clone())));
        let mut owners: BTreeMap<IpAddr, Vec<Owner>> = BTreeMap::new();
        // A node takes precedence over the services at its address.
        for (address, owner) in nodes.chain(services) {
            if let Ok(address) = address.parse() {
                owners.entry(address).or_default().push(owner);
            }
        }
        Self(owners)
    }

    /// Answers a question whose target is [`super::Target::Reverse`] with this network.
    pub fn answer(&self, view: &View<'_>, question: &Question, network: Option<Network>) -> Answer {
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
        let inside = self.0.range(network.first..).take_while(|(address, _)| network.contains(**address));
        inside.flat_map(|(_, owners)| owners).find_map(|owner| match owner {
            Owner::Node(node) => Some((seconds(view.policy.node_ttl), node_name(view, zone, &node.node)?)),
            Owner::Service(service) => {
                let name = zone.under(&format!("{}.service.{}", service.name, view.zones.datacenter))?;
                Some((view.policy.ttl_of_service(&service.name), name))
            }
        })
    }
}
