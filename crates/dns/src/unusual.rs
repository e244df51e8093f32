//! Decodes requests that the UDP workers do not understand: valid ones become questions, others get an error reply.
//!
//! hickory-server decodes these requests and encodes the error replies. The `tcp` module explains why its
//! `Server` is not used.

use std::net::SocketAddr;

use corediscover_base::dns::wire::{Edns, HEADER_BYTES, Head, question_end};
use corediscover_base::dns::{Name, Rcode, RecordType};
use hickory_proto::op::{Edns as HickoryEdns, Message, OpCode, ResponseCode};
use hickory_proto::rr::DNSClass;
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};
use hickory_server::net::xfer::Protocol;
use hickory_server::server::Request;
use hickory_server::zone_handler::MessageResponseBuilder;

use crate::model::Transport;

/// Maximum number of records from a recursor that are added for a client without EDNS (Consul's limit).
const ADDED_RECORDS_MAX: usize = 5;
/// The UDP payload size advertised in error replies, such as the reply to an unsupported EDNS version.
const UDP_BYTES: u16 = 1232;

/// A decoded request.
#[derive(Debug)]
pub(crate) enum DecodedRequest {
    /// A question that can be answered.
    Question(Head),
    /// An error reply.
    Error(Vec<u8>),
    /// Not a request. It gets no reply, because two servers could otherwise reply to each other endlessly.
    NotARequest,
}

/// Decodes a request.
pub(crate) fn read(
    bytes: &[u8],
    peer: SocketAddr,
    transport: Transport,
    recursion_available: bool,
) -> DecodedRequest {
    let is_response = bytes.get(2).is_none_or(|flags| flags & 0x80 != 0);
    if bytes.len() < HEADER_BYTES || is_response {
        return DecodedRequest::NotARequest;
    }
    let protocol = match transport {
        Transport::Udp => Protocol::Udp,
        Transport::Tcp => Protocol::Tcp,
    };
    let Ok(request) = Request::from_bytes(bytes.to_vec(), peer, protocol) else {
        return error_reply(bytes, Rcode::FormErr).map_or(DecodedRequest::NotARequest, DecodedRequest::Error);
    };
    if request.metadata.op_code != OpCode::Query {
        return refuse(&request, ResponseCode::NotImp);
    }
    if request.version() > 0 {
        return refuse(&request, ResponseCode::BADVERS);
    }
    // Like Consul, answer only the first of several questions.
    let Some(query) = request.queries.queries().first() else {
        return refuse(&request, ResponseCode::FormErr);
    };
    let query = query.original();
    if query.query_class() != DNSClass::IN {
        return refuse(&request, ResponseCode::Refused);
    }
    let Some(name) = Name::from_labels(query.name().iter()) else {
        return refuse(&request, ResponseCode::FormErr);
    };
    DecodedRequest::Question(Head {
        id: request.metadata.id,
        recursion_desired: request.metadata.recursion_desired,
        recursion_available,
        name,
        kind: RecordType(query.query_type().into()),
        edns: request
            .edns
            .as_ref()
            .map(|edns| Edns { size: edns.max_payload(), options: client_subnet(edns).unwrap_or_default() }),
    })
}

/// The client subnet option for the reply, with scope 0: the answer is the same for all clients (RFC 7871 §7.2.1).
fn client_subnet(edns: &HickoryEdns) -> Option<Vec<u8>> {
    let EdnsOption::Subnet(subnet) = edns.option(EdnsCode::Subnet)? else { return None };
    let mut data = subnet.to_bytes().ok()?;
    *data.get_mut(3)? = 0;
    let mut option = vec![0, 8];
    option.extend_from_slice(&u16::try_from(data.len()).ok()?.to_be_bytes());
    option.append(&mut data);
    Some(option)
}

fn refuse(request: &Request, code: ResponseCode) -> DecodedRequest {
    // hickory copies the question's bytes. A compressed name could point into the header, which differs in the reply.
    let bytes = request.as_slice();
    if bytes.get(4..6) != Some(&[0, 1]) || question_end(bytes).is_none() {
        return error_reply(bytes, Rcode::FormErr).map_or(DecodedRequest::NotARequest, DecodedRequest::Error);
    }
    let edns = request.edns.as_ref().map(|_| {
        let mut edns = HickoryEdns::new();
        edns.set_max_payload(UDP_BYTES);
        edns
    });
    let response =
        MessageResponseBuilder::new(&request.queries, edns.as_ref()).error_msg(&request.metadata, code);
    let mut bytes = Vec::new();
    let written = response.destructive_emit(&mut BinEncoder::new(&mut bytes));
    if written.is_ok() {
        return DecodedRequest::Error(bytes);
    }
    error_reply(request.as_slice(), Rcode::ServFail)
        .map_or(DecodedRequest::NotARequest, DecodedRequest::Error)
}

/// Builds an error reply to a possibly malformed request. The reply has a header and, if it can be copied,
/// the question.
pub(crate) fn error_reply(request: &[u8], rcode: Rcode) -> Option<Vec<u8>> {
    let header = request.get(..HEADER_BYTES).filter(|header| header[2] & 0x80 == 0)?;
    let question = question_end(request)
        .filter(|_| header[4..6] == [0, 1])
        .and_then(|end| request.get(HEADER_BYTES..end));
    // Opcode and RD are copied from the request.
    let mut reply = vec![header[0], header[1], 0x80 | header[2] & 0b0111_1001, rcode as u8];
    reply.extend_from_slice(&[0, u8::from(question.is_some()), 0, 0, 0, 0, 0, 0]);
    reply.extend_from_slice(question.unwrap_or_default());
    Some(reply)
}

/// Adds a recursor's records for the target of our answer's CNAME, as many as fit.
pub(crate) fn with_records_of(
    ours: &[u8],
    theirs: &[u8],
    has_edns: bool,
    bytes_max: usize,
) -> Option<Vec<u8>> {
    let mut message = Message::from_vec(ours).ok()?;
    let added = Message::from_vec(theirs).ok()?;
    let records_max = if has_edns { usize::MAX } else { ADDED_RECORDS_MAX };
    // If the recursor's response is truncated, set TC too, so that the client fetches the missing records
    // over TCP.
    message.metadata.truncation |= added.metadata.truncation;
    let own = message.answers.len();
    message.answers.extend(added.answers.into_iter().take(records_max));
    let all = message.to_vec().ok()?;
    if all.len() <= bytes_max {
        return Some(all);
    }
    let added = message.answers.split_off(own);
    largest_fitting(added.len(), bytes_max, |count| {
        message.answers.truncate(own);
        message.answers.extend_from_slice(&added[..count]);
        message.to_vec().ok()
    })
}

/// Returns the encoding with the most records (fewer than `too_many`) that fits into `bytes_max`, or the
/// encoding without records if none fits. Uses binary search, because encoding thousands of records is slow.
fn largest_fitting(
    mut too_many: usize,
    bytes_max: usize,
    mut encode: impl FnMut(usize) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    let (mut fit, mut fitting) = (0_usize, encode(0)?);
    while too_many - fit > 1 {
        let middle = fit.midpoint(too_many);
        let bytes = encode(middle)?;
        if bytes.len() <= bytes_max {
            (fit, fitting) = (middle, bytes);
        } else {
            too_many = middle;
        }
    }
    Some(fitting)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use corediscover_base::dns::RecordType;
    use corediscover_base::dns::wire::encode_query;
    use hickory_proto::op::Message;
    use hickory_proto::rr::rdata::A;
    use hickory_proto::rr::{Name, RData, Record};

    use super::{largest_fitting, with_records_of};

    #[test]
    fn adds_as_many_records_as_fit() {
        let ours = encode_query(&"web.service.consul".parse().unwrap(), RecordType::A);
        let merge = |count: u32, bytes_max: usize| {
            let mut theirs = Message::from_vec(&ours).unwrap();
            let name = Name::from_ascii("a.").unwrap();
            let record =
                |number: u32| Record::from_rdata(name.clone(), 60, RData::A(A(Ipv4Addr::from(number))));
            theirs.answers.extend((0..count).map(record));
            with_records_of(&ours, &theirs.to_vec().unwrap(), true, bytes_max).unwrap()
        };
        for (count, bytes_max) in [(0, 10), (1, 10), (2, 4096), (99, 512), (3000, 1232), (3000, 4096)] {
            let merged = merge(count, bytes_max);
            let added = u32::try_from(Message::from_vec(&merged).unwrap().answers.len()).unwrap();
            assert!(merged.len() <= bytes_max || added == 0, "{count} {bytes_max}: {added}");
            assert!(
                added == count || merge(added + 1, usize::MAX).len() > bytes_max,
                "{count} {bytes_max}: {added}"
            );
        }
    }

    #[test]
    fn thousands_of_records_need_a_logarithmic_number_of_encodings() {
        for bytes_max in [0, 75, 1500, 2999] {
            let mut encodings = 0;
            let found = largest_fitting(3000, bytes_max, |count| {
                encodings += 1;
                Some(vec![0; count])
            });
            assert_eq!(found.unwrap().len(), bytes_max);
            assert!(encodings <= 13, "{bytes_max}: {encodings}");
        }
    }
}
