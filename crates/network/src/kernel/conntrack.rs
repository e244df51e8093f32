//! Deletes the kernel's records of UDP flows that a stable address has sent to a former container.
//!
//! A flow lasts as long as its client keeps sending, so a client with one socket would never reach the new container.

use std::net::Ipv4Addr;

use anyhow::Context as _;
use neli::attr::Attribute as _;
use neli::consts::nl::{NlmF, NlmFFlags};
use neli::consts::socket::NlFamily;
use neli::genl::{Genlmsghdr, Nlattr};
use neli::nl::{NlPayload, Nlmsghdr};
use neli::socket::NlSocketHandle;
use neli::types::{Buffer, GenlBuffer};

// These numbers are from the kernel's `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u16 = 0x0101;
const DELETE: u16 = 0x0102;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const IP_SOURCE: u16 = 1;
const IP_DESTINATION: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
const AF_INET: u8 = 2;
const UDP: u8 = 17;

/// The header of netfilter's messages has the layout of a generic one, with the address family in place of the command.
type Message = Genlmsghdr<u8, u16>;
type Attribute = Nlattr<u16, Buffer>;

/// A UDP flow.
pub(crate) struct Flow {
    /// The address to which the client sends.
    pub requested: Ipv4Addr,
    /// The address at which its packets arrive.
    pub reached: Ipv4Addr,
}

/// Deletes the flows that `is_outdated` selects. This function blocks.
pub(crate) fn delete_udp_flows(is_outdated: impl Fn(&Flow) -> bool) -> anyhow::Result<()> {
    let mut socket =
        NlSocketHandle::connect(NlFamily::Netfilter, None, &[]).context("cannot open a netlink socket")?;
    send(&mut socket, GET, &[NlmF::Request, NlmF::Dump], GenlBuffer::new())?;
    let mut outdated = Vec::new();
    for response in socket.iter::<u16, Message>(false) {
        let NlPayload::Payload(message) = response?.nl_payload else { continue };
        let attributes = message.get_attr_handle();
        if let (Some(original), Some(reply)) =
            (attributes.get_attribute(TUPLE_ORIGINAL), attributes.get_attribute(TUPLE_REPLY))
            && udp_flow(original, reply).is_some_and(|flow| is_outdated(&flow))
        {
            outdated.push(Attribute::new(true, false, TUPLE_ORIGINAL, original.payload().as_ref())?);
        }
    }
    // The only likely failure is that a flow has expired meanwhile, so the responses are not read.
    for tuple in outdated {
        send(&mut socket, DELETE, &[NlmF::Request], std::iter::once(tuple).collect())?;
    }
    Ok(())
}

fn send(
    socket: &mut NlSocketHandle,
    kind: u16,
    flags: &[NlmF],
    attributes: GenlBuffer<u16, Buffer>,
) -> anyhow::Result<()> {
    let payload = NlPayload::Payload(Message::new(AF_INET, 0, attributes));
    Ok(socket.send(Nlmsghdr::new(None, kind, NlmFFlags::new(flags), None, None, payload))?)
}

fn udp_flow(original: &Attribute, reply: &Attribute) -> Option<Flow> {
    field(original, TUPLE_PROTOCOL, PROTOCOL_NUMBER).filter(|number| *number == [UDP])?;
    Some(Flow {
        requested: field::<4>(original, TUPLE_IP, IP_DESTINATION)?.into(),
        reached: field::<4>(reply, TUPLE_IP, IP_SOURCE)?.into(),
    })
}

fn field<const BYTES: usize>(tuple: &Attribute, group: u16, name: u16) -> Option<[u8; BYTES]> {
    let groups = tuple.get_attr_handle::<u16>().ok()?;
    let fields = groups.get_attribute(group)?.get_attr_handle::<u16>().ok()?;
    fields.get_attribute(name)?.payload().as_ref().try_into().ok()
}
