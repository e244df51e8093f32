//! Reads the DNS queries of containers, and builds the responses for the names of applications.

use std::net::Ipv4Addr;

use corediscover_base::dns::wire::{self, HEADER_BYTES, Head};
use corediscover_base::dns::{Answer, Name, Rcode, Record, RecordData, RecordType};
use corediscover_registration::directory::{Asker, Names, SEARCH_DOMAIN};
use ipnet::Ipv4Net;

/// A real address can change at any moment, and a stable one only appears or disappears with a replica.
const TTL_SECONDS: u32 = 1;
const UDP_BYTES_MIN: u16 = 512;
/// Docker's embedded server reads no larger response.
const UDP_BYTES_MAX: u16 = 1232;
/// The size of the OPT record in a response, and of an A record with a compressed name.
const OPT_BYTES: usize = 11;
const RECORD_BYTES: usize = 16;

pub(crate) struct Query {
    head: Head,
    /// The name in lower case, without the final dot.
    name: String,
    /// The number of addresses that fit into the response. Queries over TCP do not reach this resolver, so the response
    /// is never marked as truncated.
    addresses_max: usize,
}

impl Query {
    /// Returns `None` for a message that is not a standard query.
    pub(crate) fn parse(message: &[u8]) -> Option<Self> {
        let end = wire::question_end(message)?;
        // The strict parser rejects some EDNS options, and a response does not need any.
        let mut plain = message[..end].to_vec();
        plain[HEADER_BYTES - 2..HEADER_BYTES].fill(0);
        let query = wire::parse_query(message).or_else(|| wire::parse_query(&plain))?;
        let head = query.head(true);
        let labels: Vec<_> = head.name.labels().map(String::from_utf8_lossy).collect();
        let name = labels.join(".").to_ascii_lowercase();
        let size = usize::from(query.edns.unwrap_or_default().clamp(UDP_BYTES_MIN, UDP_BYTES_MAX));
        Some(Self { name, addresses_max: (size - end - OPT_BYTES) / RECORD_BYTES, head })
    }

    fn reversed_address(&self) -> Option<Ipv4Addr> {
        let reversed: Ipv4Addr = self.name.strip_suffix(".in-addr.arpa")?.parse().ok()?;
        Some(Ipv4Addr::from_bits(reversed.to_bits().swap_bytes()))
    }

    /// Whether no other server can know the name. The machine's resolver would search the LAN for a name without a dot.
    fn is_private(&self) -> bool {
        self.head.name.label_count() == 1 || self.name.ends_with(&format!(".{SEARCH_DOMAIN}"))
    }

    /// Whether the response may depend on the container that asks. Finding that container costs requests to Docker.
    pub(crate) fn needs_asker(&self, names: &Names, range: Ipv4Net) -> bool {
        self.is_private()
            || names.may_have(&self.name)
            || self.reversed_address().is_some_and(|address| range.contains(&address))
    }

    /// Returns `None` if the machine's resolver has to respond.
    pub(crate) fn answer(&self, names: &Names, asker: &Asker) -> Option<Answer> {
        let record = |data| Record { name: self.head.name.clone(), ttl: TTL_SECONDS, data };
        let records: Vec<Record> = if let Some(address) = self.reversed_address() {
            let name: Name = names.name_of(asker, address)?.parse().ok()?;
            vec![record(RecordData::Ptr(name))]
        } else {
            let addresses = names.resolve(asker, &self.name, self.head.id.into());
            addresses
                .into_iter()
                .take(self.addresses_max)
                .map(|address| record(RecordData::A(address)))
                .collect()
        };
        if records.is_empty() {
            return (self.is_private() && asker.registration.is_some())
                .then(|| Answer::empty(Rcode::NxDomain));
        }
        let is_requested = |record: &Record| [RecordType::ANY, record.data.kind()].contains(&self.head.kind);
        Some(Answer {
            answers: records.into_iter().filter(is_requested).collect(),
            ..Answer::empty(Rcode::NoError)
        })
    }

    pub(crate) fn encode(&self, answer: &Answer) -> Vec<u8> {
        wire::encode(answer, &self.head, true)
    }
}
