//! Fuzz targets: arbitrary bytes as a query against a small catalog, and as a recursor's response.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use corediscover_base::dns::wire::{Head, encode_query, parse_query};
use corediscover_base::dns::{Name, Rcode, RecordType};
use corediscover_catalog::state::{Catalog, Command, NodeRegistration, Registration, Service};
use hickory_proto::op::Message;

use crate::model::{Policy, Question, Transport, View, Zones, answer, bytes_max, fit};
use crate::unusual::{DecodedRequest, error_reply, read, with_records_of};

/// A few nodes with one service each, with all kinds of addresses.
static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
    let mut catalog = Catalog::default();
    for (index, address) in (1..).zip(["10.0.0.1", "fd00::1", "host.example", "web.service.consul"]) {
        let node = NodeRegistration {
            node: format!("node{index}"),
            address: address.to_owned(),
            meta: Some([("rfc1035-text".to_owned(), "t".repeat(300))].into()),
            ..NodeRegistration::default()
        };
        let service = Service {
            id: "web".to_owned(),
            name: "web".to_owned(),
            tags: vec!["a".to_owned(), "b.c".to_owned()],
            port: 80,
            ..Service::default()
        };
        let registration = Registration { node, service: Some(service), ..Registration::default() };
        catalog.apply(index, &Command::Register(Box::new(registration)));
    }
    catalog
});

/// Parses arbitrary bytes as a query over both transports. Any response must be within its size limit and
/// decodable by hickory.
pub fn message(bytes: &[u8]) {
    let peer = ([127, 0, 0, 1], 53).into();
    for transport in [Transport::Udp, Transport::Tcp] {
        if let Some(query) = parse_query(bytes) {
            reply(query.head(false), transport);
        }
        match read(bytes, peer, transport, true) {
            DecodedRequest::Question(head) => reply(head, transport),
            DecodedRequest::Error(bytes) => check(&bytes),
            DecodedRequest::NotARequest => {}
        }
    }
    if let Some(reply) = error_reply(bytes, Rcode::ServFail) {
        assert_eq!(reply[..2], bytes[..2]);
    }
}

/// Merges arbitrary bytes, as a recursor's response, into a local answer. The result must stay within its
/// size limit.
pub fn recursors_answer(bytes: &[u8]) {
    let name: Name = "web.service.consul".parse().expect("the literal is a valid name");
    let ours = encode_query(&name, RecordType::A);
    for edns in [None, Some(1232)] {
        let limit = bytes_max(Transport::Udp, edns);
        let merged = with_records_of(&ours, bytes, edns.is_some(), limit);
        assert!(merged.is_none_or(|merged| merged.len() <= limit));
    }
}

fn reply(head: Head, transport: Transport) {
    let zones = Zones {
        primary: "consul".parse().expect("the literal is a valid name"),
        alternative: Some("alt.example".parse().expect("the literal is a valid name")),
        datacenter: "dc1".to_owned(),
    };
    let policy = Policy::default();
    let hidden = BTreeSet::new();
    let view = View {
        catalog: &CATALOG,
        zones: &zones,
        policy: &policy,
        hidden: &hidden,
        agent: "node1",
        client: None,
        seed: 1,
        time: 1,
        queries: None,
    };
    let mut found = answer(&view, &Question::parse(&head.name, head.kind, &zones));
    let bytes = fit(&mut found, &head, transport, &policy);
    let size = head.edns.as_ref().map(|edns| edns.size);
    let options = head.edns.as_ref().map_or(0, |edns| edns.options.len());
    assert!(bytes.len() <= bytes_max(transport, size) + options, "the answer has {} bytes", bytes.len());
    check(&bytes);
}

fn check(bytes: &[u8]) {
    let read = Message::from_vec(bytes);
    assert!(read.is_ok(), "hickory cannot read our answer: {read:?} {bytes:?}");
}
