//! Sends malformed and random data to the DNS, gossip and RPC ports.

use std::io::Write as _;
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

use super::{assert_data_intact, server};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{eventually, loopback};

/// Number of random datagrams.
const NOISE: usize = 2000;
/// Interval after which a query that may have been dropped is sent again.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for an optional answer. A later answer can hide a bug, but cannot fail the test.
const OPTIONAL_ANSWER_WAIT: Duration = Duration::from_millis(500);

/// A deterministic pseudo-random number generator.
struct Noise(u64);

impl Noise {
    fn byte(&mut self) -> u8 {
        // Knuth's MMIX generator; the high bits are good enough.
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0.to_be_bytes()[0]
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.byte()).collect()
    }
}

/// A query for this name in wire format.
fn question(name: &[u8]) -> Vec<u8> {
    [&[0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], name, &[0, 1, 0, 1]].concat()
}

#[test]
fn malformed_dns_queries_do_not_affect_valid_ones() {
    let machine = server();
    let socket = UdpSocket::bind((loopback(), 0)).unwrap();
    socket.connect(machine.socket(8600)).unwrap();
    socket.set_read_timeout(Some(RESEND_INTERVAL)).unwrap();
    let good = question(b"\x06before\x07service\x06consul\0");

    // Each of these must get FORMERR or no answer, and a valid query sent afterwards must be answered.
    let label = |length: u8| [&[length][..], &vec![b'a'; usize::from(length)]].concat();
    let long_name = [label(63).repeat(5), vec![0]].concat();
    let bad: Vec<Vec<u8>> = vec![
        vec![],
        vec![0],
        good[..11].to_vec(),
        good[..12].to_vec(),
        good[..20].to_vec(),
        good[..good.len() - 1].to_vec(),
        question(b"\xc0\x0c"),
        question(b"\x01a\xc0\x0c"),
        question(b"\xc0\xff"),
        question(b"\xff\xff\xff"),
        question(b"\x3fshort\0"),
        question(&long_name),
        [&[0x12, 0x34, 1, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff][..], &good[12..]].concat(),
        [&[0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 2][..], &good[12..], b"\0\0\x29\x04\xd0\0\0\0\0\0\xff"]
            .concat(),
        // An unsolicited response.
        [&[0x12, 0x34, 0x81, 0x80][..], &good[4..]].concat(),
        vec![0xff; 1500],
        vec![0; 4000],
    ];
    for datagram in &bad {
        socket.send(datagram).unwrap();
    }
    let mut noise = Noise(7);
    for _ in 0..NOISE {
        let length = usize::from(noise.byte()) + usize::from(noise.byte());
        let mut datagram = noise.bytes(length);
        if let Some(flags) = datagram.get_mut(2..4) {
            // Give half of them the header of a query.
            if noise.byte() < 128 {
                flags.copy_from_slice(&[1, 0]);
            }
        }
        socket.send(&datagram).unwrap();
    }
    let mut marked = good.clone();
    marked[..2].copy_from_slice(&[0xbe, 0xef]);
    let mut reply = [0; 4096];
    let answered = eventually(TIMEOUT, "a valid query after the random data is answered", || {
        // Earlier datagrams may have received FORMERR, and a full queue may have dropped the query.
        socket.send(&marked).unwrap();
        let length = socket.recv(&mut reply).ok()?;
        (reply[..2] == [0xbe, 0xef] && length > 12).then_some(length)
    });
    assert_eq!((reply[3] & 15, reply[7], answered > marked.len()), (0, 1, true), "{:?}", &reply[..answered]);
    for name in [&b"\xc0\x0c"[..], b"\x01a\xc0\x0c", b"\xc0\xff"] {
        let answer = response_code(&machine, &question(name), OPTIONAL_ANSWER_WAIT);
        assert!(answer.is_none_or(|code| code == 1), "{name:?}: {answer:?}");
    }
    let (updates, notify) =
        ([&good[..2], &[0x28, 0], &good[4..]].concat(), [&good[..2], &[0x20, 0], &good[4..]].concat());
    for other in [updates, notify] {
        let code = response_code(&machine, &other, TIMEOUT);
        assert!(matches!(code, Some(4 | 5)), "expected NOTIMP or REFUSED, got {code:?}");
    }

    // Over TCP: wrong or incomplete length prefixes, no data, random data, and connections closed early.
    let mut open = Vec::new();
    for start in [&b"\xff\xff"[..], b"\x00", b"", b"\x00\x1d\x12\x34", b"\x00\x00", b"\x00\x05hello"]
        .iter()
        .cycle()
        .take(90)
    {
        let mut stream = TcpStream::connect(machine.socket(8600)).unwrap();
        stream.write_all(start).unwrap();
        open.push(stream);
    }
    let mut stream = TcpStream::connect(machine.socket(8600)).unwrap();
    stream.write_all(&[&[0xff, 0xff][..], &noise.bytes(65_535)].concat()).unwrap();
    assert_data_intact(&machine);
    assert_eq!(machine.dig(&["+tcp", "before.service.consul"]), [machine.address.to_string()]);
    drop(open);

    // Random data for gossip and RPC.
    let gossip = machine.socket(8301);
    for length in [0, 1, 7, 100, 1400, 9000] {
        for _ in 0..20 {
            socket.send_to(&noise.bytes(length), gossip).unwrap();
        }
    }
    for port in [8300, 8301] {
        let mut kept = Vec::new();
        for start in [
            noise.bytes(3),
            noise.bytes(5000),
            vec![0xff; 64],
            vec![0; 64],
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        ] {
            let mut stream = TcpStream::connect(machine.socket(port)).unwrap();
            let _closed_early = stream.write_all(&start).is_err();
            kept.push(stream);
        }
        assert_data_intact(&machine);
    }
    let members = machine.get("/v1/agent/members").unwrap();
    assert_eq!(members.as_array().unwrap().len(), 1, "{members}");
    assert!(!machine.log().contains("panicked"), "{}", machine.log());
}

/// Sends `datagram` followed by a valid query, and returns the response code for `datagram`. Returns `None`
/// if no second response arrives within `grace` of the first.
fn response_code(machine: &Machine, datagram: &[u8], grace: Duration) -> Option<u8> {
    let socket = UdpSocket::bind((loopback(), 0)).unwrap();
    socket.connect(machine.socket(8600)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut marked = question(b"\x06before\x07service\x06consul\0");
    marked[..2].copy_from_slice(&[0xbe, 0xef]);
    socket.send(datagram).unwrap();
    let mut reply = [0; 4096];
    // All datagrams from one socket go to the same worker, which may answer the valid query first.
    socket.send(&marked).unwrap();
    let mut code = None;
    for wait in [TIMEOUT, grace] {
        socket.set_read_timeout(Some(wait)).unwrap();
        let Ok(length) = socket.recv(&mut reply) else { break };
        if length > 4 && reply[..2] != [0xbe, 0xef] {
            code = Some(reply[3] & 15);
        }
    }
    code
}
