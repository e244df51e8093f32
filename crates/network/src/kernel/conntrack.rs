//! Deletes the kernel's records of flows that a stable address has sent to a former container.
//!
//! A flow lasts as long as its client keeps sending. A UDP client with one socket would never reach the new container,
//! and a TCP client would repeat its SYN to a dead machine until it gives up.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context as _;
use neli::attr::Attribute as _;
use neli::consts::nl::{NlmF, Nlmsg};
use neli::consts::socket::NlFamily;
use neli::genl::{AttrTypeBuilder, Genlmsghdr, GenlmsghdrBuilder, Nlattr, NlattrBuilder};
use neli::nl::{NlPayload, NlmsghdrBuilder};
use neli::socket::synchronous::NlSocketHandle;
use neli::types::{Buffer, GenlBuffer};
use neli::utils::Groups;

// These numbers are from the kernel's `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u16 = 0x0101;
const DELETE: u16 = 0x0102;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const IP_SOURCE: u16 = 1;
const IP_DESTINATION: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
const AF_INET: u8 = 2;
const TCP: u8 = 6;
const UDP: u8 = 17;
const STATUS_SEEN_REPLY: u32 = 2;

/// A client waits this long for a response to its first SYN.
const HANDSHAKE_TIME: Duration = Duration::from_secs(1);

/// The header of netfilter's messages has the layout of a generic one, with the address family in place of the command.
type Message = Genlmsghdr<u8, u16>;
type Attribute = Nlattr<u16, Buffer>;

pub(crate) struct Flow {
    /// The address to which the client sends.
    pub requested: Ipv4Addr,
    /// The address at which its packets arrive.
    pub reached: Ipv4Addr,
    protocol: u8,
    has_reply: bool,
}

/// The encoded addresses and ports that identify a flow.
type Tuple = Vec<u8>;

/// Deletes the UDP flows that `is_outdated` selects. This function blocks.
pub(crate) fn delete_udp_flows(is_outdated: impl Fn(&Flow) -> bool) -> anyhow::Result<()> {
    delete(&find(|flow| flow.protocol == UDP && is_outdated(flow))?)
}

/// Deletes the attempts to connect that `is_outdated` selects, and that get no response. This function blocks.
pub(crate) fn delete_unanswered_connections(is_outdated: impl Fn(&Flow) -> bool) -> anyhow::Result<()> {
    let is_waiting = |flow: &Flow| flow.protocol == TCP && !flow.has_reply && is_outdated(flow);
    let waiting = find(is_waiting)?;
    if waiting.is_empty() {
        return Ok(());
    }
    // The response of a live container may be on its way, and its connection must not be cut.
    std::thread::sleep(HANDSHAKE_TIME);
    delete(&(&waiting & &find(is_waiting)?))
}

fn connect() -> anyhow::Result<NlSocketHandle> {
    NlSocketHandle::connect(NlFamily::Netfilter, None, Groups::empty())
        .context("cannot open a netlink socket")
}

fn find(is_wanted: impl Fn(&Flow) -> bool) -> anyhow::Result<BTreeSet<Tuple>> {
    let (socket, mut found) = (connect()?, BTreeSet::new());
    send(&socket, GET, NlmF::REQUEST | NlmF::DUMP, GenlBuffer::new())?;
    // The list spans several datagrams, and ends with a message of the type `Done`, or with an error.
    loop {
        let (responses, _) = socket.recv::<u16, Message>()?;
        for response in responses {
            let response = response?;
            match response.nl_payload() {
                _ if *response.nl_type() == u16::from(Nlmsg::Done) => return Ok(found),
                NlPayload::Err(refusal) => {
                    return Err(io::Error::from_raw_os_error(-*refusal.error()))
                        .context("the kernel refuses to list its flows");
                }
                NlPayload::Payload(message) => found.extend(tuple_if(message, &is_wanted)),
                _ => {}
            }
        }
    }
}

fn tuple_if(message: &Message, is_wanted: impl Fn(&Flow) -> bool) -> Option<Tuple> {
    let attributes = message.attrs().get_attr_handle();
    let [original, reply, status] =
        [TUPLE_ORIGINAL, TUPLE_REPLY, STATUS].map(|name| attributes.get_attribute(name));
    let original = original?;
    is_wanted(&flow(original, reply?, status?)?).then(|| original.payload().as_ref().to_vec())
}

fn delete(tuples: &BTreeSet<Tuple>) -> anyhow::Result<()> {
    let socket = connect()?;
    // The only likely failure is that a flow has expired meanwhile, so the responses are not read.
    for tuple in tuples {
        let kind = AttrTypeBuilder::default().nla_nested(true).nla_type(TUPLE_ORIGINAL).build()?;
        let tuple = NlattrBuilder::default().nla_type(kind).nla_payload(tuple.as_slice()).build()?;
        send(&socket, DELETE, NlmF::REQUEST, std::iter::once(tuple).collect())?;
    }
    Ok(())
}

fn send(
    socket: &NlSocketHandle,
    kind: u16,
    flags: NlmF,
    attributes: GenlBuffer<u16, Buffer>,
) -> anyhow::Result<()> {
    let message: Message = GenlmsghdrBuilder::default().cmd(AF_INET).version(0).attrs(attributes).build()?;
    let request = NlmsghdrBuilder::default().nl_type(kind).nl_flags(flags);
    Ok(socket.send(&request.nl_payload(NlPayload::Payload(message)).build()?)?)
}

fn flow(original: &Attribute, reply: &Attribute, status: &Attribute) -> Option<Flow> {
    Some(Flow {
        protocol: u8::from_be_bytes(field(original, TUPLE_PROTOCOL, PROTOCOL_NUMBER)?),
        has_reply: u32::from_be_bytes(status.payload().as_ref().try_into().ok()?) & STATUS_SEEN_REPLY != 0,
        requested: field::<4>(original, TUPLE_IP, IP_DESTINATION)?.into(),
        reached: field::<4>(reply, TUPLE_IP, IP_SOURCE)?.into(),
    })
}

fn field<const BYTES: usize>(tuple: &Attribute, group: u16, name: u16) -> Option<[u8; BYTES]> {
    let groups = tuple.get_attr_handle::<u16>().ok()?;
    let fields = groups.get_attribute(group)?.get_attr_handle::<u16>().ok()?;
    fields.get_attribute(name)?.payload().as_ref().try_into().ok()
}
