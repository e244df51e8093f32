//! Tests the cluster key with real agents: gossip is encrypted, agents without the key are rejected, and keys
//! can be rotated without downtime.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex};

use crate::manual::lines;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{eventually, loopback};

const GOSSIP: u16 = 8301;
/// Keys of 32 and 16 bytes.
const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const OTHER_KEY: &str = "AgICAgICAgICAgICAgICAg==";
/// The beginning of an encrypted packet: format, version, and the length of the key's id.
const ENCRYPTED: [u8; 3] = [2, 1, 4];
/// Part of the message that a rejected agent logs.
const KEY_NEEDED: &str = "whose key this machine does not have";
/// Enough datagrams for several probes in each direction.
const DATAGRAMS_MIN: usize = 8;

/// The traffic that a relay has forwarded.
#[derive(Debug, Default)]
struct Capture {
    datagrams: Vec<Vec<u8>>,
    /// Chunks read from TCP connections.
    streams: Vec<Vec<u8>>,
}

/// A proxy that forwards and records the gossip between two agents.
struct Relay {
    address: Ipv4Addr,
    captured: Arc<Mutex<Capture>>,
}

impl Relay {
    /// Starts a relay that forwards connections to `target`, and datagrams from either agent to the other.
    fn between(other: Ipv4Addr, target: Ipv4Addr) -> Self {
        let (address, captured) = (loopback(), Arc::<Mutex<Capture>>::default());
        let socket = UdpSocket::bind((address, GOSSIP)).unwrap();
        let copies = captured.clone();
        std::thread::spawn(move || {
            let mut buffer = vec![0; usize::from(u16::MAX)];
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                copies.lock().unwrap().datagrams.push(buffer[..length].to_vec());
                let to = if from.ip() == IpAddr::from(target) { other } else { target };
                // Gossip tolerates loss.
                let _lost = socket.send_to(&buffer[..length], (to, GOSSIP)).is_err();
            }
        });
        let listener = TcpListener::bind((address, GOSSIP)).unwrap();
        let copies = captured.clone();
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect((target, GOSSIP)) else { continue };
                let back = (far.try_clone().unwrap(), near.try_clone().unwrap());
                for (from, to) in [(near, far), back] {
                    let copies = copies.clone();
                    std::thread::spawn(move || pass_on(from, to, &copies));
                }
            }
        });
        Self { address, captured }
    }
}

fn pass_on(mut from: TcpStream, mut to: TcpStream, copies: &Mutex<Capture>) {
    let mut buffer = vec![0; usize::from(u16::MAX)];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        copies.lock().unwrap().streams.push(buffer[..length].to_vec());
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    // The other side may have closed it already.
    let _closed = to.shutdown(Shutdown::Write).is_err();
}

fn contains(bytes: &[u8], word: &str) -> bool {
    bytes.windows(word.len()).any(|part| part == word.as_bytes())
}

/// Captures the gossip between a server and a client that run with `flags`.
fn capture_gossip(flags: &[&str]) -> Capture {
    let server = Machine::agent("the-server", &[&["-server", "-bootstrap"], flags].concat()).started();
    let mut client = Machine::agent("the-client", flags);
    let (to_server, to_client) =
        (Relay::between(client.address, server.address), Relay::between(server.address, client.address));
    let (join, advertise) = (to_server.address.to_string(), to_client.address.to_string());
    client.append_flags(&["-retry-join", &join, "-advertise", &advertise]);
    client.start();
    formed(&[&server, &client], 2);
    eventually(TIMEOUT, "the agents probe each other", || {
        (to_client.captured.lock().unwrap().datagrams.len() >= DATAGRAMS_MIN).then_some(())
    });
    let (mut all, more) = (
        std::mem::take(&mut *to_server.captured.lock().unwrap()),
        std::mem::take(&mut *to_client.captured.lock().unwrap()),
    );
    all.datagrams.extend(more.datagrams);
    all.streams.extend(more.streams);
    all
}

#[test]
fn cluster_key_encrypts_all_gossip() {
    let names = ["the-server", "the-client"];
    let plain = capture_gossip(&[]);
    for name in names {
        assert!(plain.datagrams.iter().any(|packet| contains(packet, name)), "plaintext lacks {name}");
        assert!(plain.streams.iter().any(|piece| contains(piece, name)), "plaintext lacks {name}");
    }
    let captured = capture_gossip(&["-encrypt", KEY]);
    std::assert_matches!(captured.streams[..], [_, ..]);
    for packet in &captured.datagrams {
        assert!(packet.starts_with(&ENCRYPTED), "{}", packet.escape_ascii());
    }
    for piece in captured.datagrams.iter().chain(&captured.streams) {
        let readable = names.iter().find(|name| contains(piece, name));
        assert_eq!(readable, None, "{}", piece.escape_ascii());
    }
}

#[test]
fn agent_without_the_right_key_is_rejected_and_forms_no_separate_cluster() {
    let server = Machine::agent("keyed", &["-server", "-bootstrap", "-encrypt", KEY]).started();
    formed(&[&server], 1);
    let join = server.address.to_string();
    let flags = ["-server", "-bootstrap-expect", "1", "-retry-join", &join, "-retry-interval", "1s"];
    for (name, more) in [("keyless", &[][..]), ("stranger", &["-encrypt", OTHER_KEY])] {
        let machine = Machine::agent(name, &[&flags[..], more].concat()).started();
        eventually(TIMEOUT, "the agent logs twice that it lacks the key", || {
            (machine.log().matches(KEY_NEEDED).count() >= 2).then_some(())
        });
        assert_eq!(machine.leader(), None, "{name}");
    }
    let members = server.get("/v1/agent/members").unwrap();
    assert_eq!(members.as_array().map(Vec::len), Some(1), "{members}");
}

/// Runs a shell command line, asserts that it succeeds, and returns its stdout.
#[track_caller]
fn run_line(machine: &Machine, line: &str) -> String {
    let (code, text, error) = machine.types(line);
    assert_eq!(code, 0, "{line}: {error}");
    text
}

/// Waits until `keyring -list` shows these member counts, one per key.
#[track_caller]
fn until_listed(machine: &Machine, counts: &[&str]) {
    eventually(TIMEOUT, &format!("{} lists {counts:?}", machine.name), || {
        let (_, text, _) = machine.command(&["keyring", "-list"]);
        let (_, all) = text.split_once("(LAN):\n")?;
        let found = all.lines().filter_map(|line| line.rsplit_once(' ')).map(|(_, count)| count);
        found.eq(counts.iter().copied()).then_some(())
    });
}

#[test]
fn agent_configured_with_the_old_key_rejoins_after_key_rotation() {
    let server = Machine::agent("m1", &["-server", "-bootstrap", "-encrypt", KEY]).started();
    let join = server.address.to_string();
    let mut client = Machine::agent("m2", &["-retry-join", &join, "-encrypt", KEY]).started();
    formed(&[&server, &client], 2);
    let [make, install, use_it, list, remove] = lines("Changing the key");
    for line in [&make, &install, &use_it] {
        run_line(&server, line);
    }
    let new = std::fs::read_to_string(server.home().join("new-key")).unwrap();
    assert!(run_line(&server, &list).contains(new.trim()));
    until_listed(&client, &["[2/2]", "[2/2]"]);
    run_line(&server, &remove.replace("OLD", KEY));
    until_listed(&client, &["[2/2]"]);
    client.stop();
    client.start();
    formed(&[&server, &client], 2);
    assert!(client.command(&["keyring", "-list"]).1.contains(new.trim()));
}

#[test]
fn running_cluster_enables_encryption_per_machine_and_can_allow_plaintext_again() {
    let server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let first = server.address.to_string();
    let join = ["-retry-join", &first, "-retry-interval", "1s"];
    let client = Machine::agent("m2", &join).started();
    formed(&[&server, &client], 2);
    let [make, begin, list, allow] = lines("Giving a running cluster a key");
    run_line(&server, &make);
    std::fs::copy(server.home().join("cluster-key"), client.home().join("cluster-key")).unwrap();
    run_line(&server, &begin);
    assert!(run_line(&server, &list).contains("[1/2]"));
    assert!(client.put("/v1/kv/a", "1"), "the cluster still accepts writes");
    run_line(&client, &begin);
    until_listed(&server, &["[2/2]"]);
    run_line(&server, "corediscover keyring --plain-text refuse");
    let late = Machine::agent("m3", &join).started();
    eventually(TIMEOUT, "m3 logs that it lacks the key", || late.log().contains(KEY_NEEDED).then_some(()));
    run_line(&client, &allow);
    formed(&[&server, &client, &late], 3);
}
