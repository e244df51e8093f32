//! Tests that host names resolve through slow, lame or non-conforming DNS servers that glibc tolerates.

use std::net::{Ipv4Addr, UdpSocket};

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::support::etc::Etc;
use crate::support::machine::Machine;
use crate::support::{TIMEOUT, decode_output, eventually, loopback};

/// Starts a DNS server that runs until the tests exit. The correct address for every name is `agent`. A lame
/// server returns no addresses.
fn serve(agent: Ipv4Addr, is_lame: bool) -> Ipv4Addr {
    let (address, wrong) = (loopback(), loopback());
    let socket = UdpSocket::bind((address, 53)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let query = request.queries[0].clone();
            let record = |name: &Name, address: Ipv4Addr| {
                Record::from_rdata(name.clone(), 0, RData::A(address.into()))
            };
            let right = record(query.name(), agent);
            let mut response = Message::response(request.metadata.id, OpCode::Query);
            match query.name().to_string().as_str() {
                "bare.search.test." | "searched.first." => continue,
                _ if is_lame || query.query_type() != RecordType::A => {}
                "no-edns.test." if request.edns.is_some() => {
                    response.metadata.response_code = ResponseCode::FormErr;
                }
                "large.test." => response.answers = vec![right; 40],
                "mixed.test." => response.answers = vec![record(&"ns.other.".parse().unwrap(), wrong), right],
                "bare." | "searched.first.search.test." | "no-edns.test." | "plain.test." => {
                    response.answers = vec![right];
                }
                _ => response.metadata.response_code = ResponseCode::NXDomain,
            }
            response.queries.push(query);
            socket.send_to(&response.to_vec().unwrap(), client).unwrap();
        }
    });
    address
}

#[test]
fn names_resolve_despite_timeouts_lame_servers_and_irregular_answers() {
    let agent = Machine::agent("agent", &["-server", "-bootstrap"]).started();
    let (lame, server) = (serve(agent.address, true), serve(agent.address, false));
    let etc = Etc::new();
    let options = "search search.test\noptions timeout:1 attempts:1";
    etc.write("resolv.conf", &format!("nameserver {lame}\nnameserver {server}\n{options}\n"));
    for host in ["plain.test", "large.test", "mixed.test", "no-edns.test", "bare", "searched.first"] {
        eventually(TIMEOUT, host, || {
            let output =
                etc.command().args(["members", "-http-addr", &format!("{host}:8500")]).output().unwrap();
            decode_output(&output).1.contains("alive").then_some(())
        });
    }
}
