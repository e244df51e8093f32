//! Truncates an answer to the size that the client accepts, as Consul does.

use std::collections::HashSet;

use corediscover_base::dns::wire::{Head, encode};
use corediscover_base::dns::{Answer, Record, RecordType};

use super::policy::{Policy, UDP_ANSWERS_MAX};

/// Size of a UDP answer for a client without EDNS (RFC 1035 §2.3.4).
const UDP_BYTES: usize = 512;
/// Consul's maximum UDP answer size, which applies even if the client accepts more.
const UDP_BYTES_MAX: usize = 65_467;
/// Consul includes the UDP header in the size of an answer.
const UDP_HEADER_BYTES: usize = 8;
/// Largest TCP answer: the limit of its 16-bit length, less a margin that Consul leaves.
const TCP_BYTES_MAX: usize = 65_523;
/// Maximum number of address records that fit in a TCP answer.
const TCP_ANSWERS_MAX: usize = 4096;
/// Maximum number of SRV records that fit in a TCP answer.
const TCP_SRV_ANSWERS_MAX: usize = 1024;
/// Size of an A record with a compressed name, the smallest record of a service.
const RECORD_BYTES_MIN: usize = 16;

/// The transport over which a query arrived. The client's announced UDP size is in [`Head`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// Returns the maximum answer size for a transport, given the UDP size that the client announced with EDNS.
pub fn bytes_max(transport: Transport, edns: Option<u16>) -> usize {
    match transport {
        Transport::Udp => edns.map_or(UDP_BYTES, |size| usize::from(size).clamp(UDP_BYTES, UDP_BYTES_MAX)),
        Transport::Tcp => TCP_BYTES_MAX,
    }
}

/// An upper bound for the number of records that [`fit`] keeps, plus one, so that it notices the truncation.
pub fn records_needed(head: &Head, transport: Transport, policy: &Policy) -> usize {
    let bytes = bytes_max(transport, head.edns.as_ref().map(|edns| edns.size));
    1 + match transport {
        Transport::Udp if bytes == UDP_BYTES => policy.udp_answer_limit.min(UDP_ANSWERS_MAX),
        Transport::Tcp if head.kind == RecordType::SRV => TCP_SRV_ANSWERS_MAX,
        _ => bytes / RECORD_BYTES_MIN,
    }
}

/// Truncates an answer to the limits of the settings, the client and the transport, and encodes it.
pub fn fit(answer: &mut Answer, head: &Head, transport: Transport, policy: &Policy) -> Vec<u8> {
    limit_addresses(answer, policy.a_record_limit);
    let before = answer.answers.len();
    let bytes = bytes_max(transport, head.edns.as_ref().map(|edns| edns.size));
    let is_small = transport == Transport::Udp && bytes == UDP_BYTES;
    let (count_max, bytes_max) = match transport {
        Transport::Udp if is_small => {
            (policy.udp_answer_limit.min(UDP_ANSWERS_MAX), bytes - UDP_HEADER_BYTES)
        }
        Transport::Udp => (usize::MAX, bytes - UDP_HEADER_BYTES),
        Transport::Tcp if head.kind == RecordType::SRV => (TCP_SRV_ANSWERS_MAX, TCP_BYTES_MAX),
        Transport::Tcp => (TCP_ANSWERS_MAX, TCP_BYTES_MAX),
    };
    // For a client without EDNS, an old forwarder may pass the answer on without name compression, so measure
    // the uncompressed size. Do so only if records are dropped anyway; otherwise a small service could lose
    // an instance.
    let is_full_size = is_small && before > count_max;
    let measure_compressed = !is_full_size && !policy.disable_compression;
    let measure = |answer: &Answer| encode(answer, head, measure_compressed).len();

    if answer.answers.len() > count_max {
        answer.answers.truncate(count_max);
        drop_unreferenced(answer);
    }
    if measure_compressed {
        // Usually the answer fits, and is encoded only once.
        let message = encode(answer, head, true);
        if message.len() <= bytes_max {
            return message_of(answer, head, before, policy, message);
        }
    }
    if measure(answer) > bytes_max {
        answer.authority.clear();
        cut_answers(answer, |candidate| measure(candidate) <= bytes_max);
        while measure(answer) > bytes_max && answer.additional.pop().is_some() {}
    }
    let message = encode(answer, head, !policy.disable_compression);
    if message.len() > bytes_max + UDP_HEADER_BYTES && !answer.answers.is_empty() {
        // Not even one record fits, so the client has to use TCP.
        answer.answers.clear();
        answer.truncated = true;
        return encode(answer, head, !policy.disable_compression);
    }
    message_of(answer, head, before, policy, message)
}

/// Sets the TC flag if records were dropped and `enable_truncate` is on.
fn message_of(answer: &mut Answer, head: &Head, before: usize, policy: &Policy, message: Vec<u8>) -> Vec<u8> {
    if policy.enable_truncate && answer.answers.len() < before {
        answer.truncated = true;
        return encode(answer, head, !policy.disable_compression);
    }
    message
}

/// Keeps as many answers as fit, but at least one, and the additional records that they need.
fn cut_answers(answer: &mut Answer, fits: impl Fn(&Answer) -> bool) {
    if answer.answers.len() <= 1 || fits(answer) {
        return;
    }
    let all = answer.clone();
    let first = |count: usize| {
        let mut candidate = all.clone();
        candidate.answers.truncate(count);
        drop_unreferenced(&mut candidate);
        candidate
    };
    let (mut low, mut high) = (1, all.answers.len());
    while high - low > 1 {
        let middle = usize::midpoint(low, high);
        if fits(&first(middle)) {
            low = middle;
        } else {
            high = middle;
        }
    }
    *answer = first(low);
}

fn limit_addresses(answer: &mut Answer, limit: usize) {
    if limit == 0 {
        return;
    }
    let mut count = 0;
    answer.answers.retain(|record| {
        count += usize::from(record.data.is_address_like());
        !record.data.is_address_like() || count <= limit
    });
}

/// Drops additional records that no other record points to.
fn drop_unreferenced(answer: &mut Answer) {
    let key = |record: &Record| record.data.target().map(|name| name.as_wire().to_ascii_lowercase());
    let mut wanted: HashSet<Vec<u8>> =
        answer.answers.iter().chain(&answer.authority).filter_map(key).collect();
    loop {
        let more: Vec<_> = answer
            .additional
            .iter()
            .filter(|record| wanted.contains(&record.name.as_wire().to_ascii_lowercase()))
            .filter_map(key)
            .filter(|name| !wanted.contains(name))
            .collect();
        if more.is_empty() {
            break;
        }
        wanted.extend(more);
    }
    answer.additional.retain(|record| wanted.contains(&record.name.as_wire().to_ascii_lowercase()));
}
