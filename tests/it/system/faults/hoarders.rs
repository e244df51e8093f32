//! Tests clients that tie up connections: thousands of idle connections, very slow requests, and machines
//! that vanish without closing theirs.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::{HTTP_PER_CLIENT, agent_on, is_open, leader_of, server_with_remote_client, three_servers_on};
use crate::support::Link;
use crate::support::client::Client;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::{Network, beside, turn};
use crate::support::soak;

/// Number of idle connections.
const IDLE: usize = 10_000;
/// Another client sends a request each time this many idle connections have been opened.
const REQUEST_EVERY: usize = 1000;
/// Maximum number of HTTP connections that an agent accepts, provided that its file limit is at least twice
/// as high.
const HTTP_CONNECTIONS_MAX: usize = 16_384;
/// The agent's idle timeout between two requests on a connection.
const IDLE_DEADLINE: Duration = Duration::from_mins(2);
/// Number of additional file descriptors that the test needs.
const OTHERS: u64 = 500;
/// Memory limit of the agent: 10 KiB of buffers per connection, plus its own needs.
const MEMORY_MAX_KIB: u64 = 400 * 1024;
/// Time limit for another client's request under `make soak`.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(2);
/// Request-header timeout, and the time by which it must have taken effect under `make soak`.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);
const HEAD_CLOSED_BY: Duration = Duration::from_secs(20);

/// Number of RPC connections that one machine opens to each server, more than a server accepts from one
/// address.
const RPC_HOARDED: usize = 1_100;
/// Number of gossip connections that the machine keeps open to each agent, more than an agent accepts in total.
const GOSSIP_HOARDED: usize = 300;
/// Interval at which the machine reopens closed connections, and the batch size, which exceeds the number of
/// slots that a dead server frees.
const RENEWAL: Duration = Duration::from_millis(200);
const RENEWED_AT_ONCE: usize = 20;
/// Timeout for opening a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// Code for an open connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

/// Raises this process's open file limit to the hard limit, which must be at least `wanted`.
fn allow_descriptors(wanted: u64) {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    assert!(hard >= wanted, "this test needs {wanted} file descriptors; `ulimit -Hn` is {hard}");
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
}

fn resident_kib(machine: &Machine) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", machine.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// Number of HTTP connections that the agent accepts: half of its file descriptors.
fn http_connection_limit(machine: &Machine) -> usize {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", machine.id())).unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    // "unlimited" is not a number.
    let files: usize = line.split_whitespace().next().unwrap().parse().unwrap_or(usize::MAX);
    HTTP_CONNECTIONS_MAX.min(files / 2)
}

#[test]
fn ten_thousand_idle_connections_do_not_block_other_clients() {
    let _turn = turn();
    allow_descriptors(u64::try_from(IDLE).unwrap() + OTHERS);
    let machine = Machine::agent("m0", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    assert!(machine.put("/v1/kv/k", "v"));
    let (mut idle, began_all) = (Vec::new(), Instant::now());
    while idle.len() < IDLE {
        idle.push(TcpStream::connect(machine.socket(8500)).expect("the agent accepts the connection"));
        if idle.len() % REQUEST_EVERY == 0 {
            let began = Instant::now();
            let answer = machine.request("GET", "/v1/kv/k?raw", b"").unwrap();
            assert_eq!(
                (answer.0, answer.2.as_slice()),
                (200, b"v".as_slice()),
                "with {} connections",
                idle.len()
            );
            soak::at_most(
                &format!("a request with {} idle connections", idle.len()),
                began.elapsed(),
                REQUEST_TIME_MAX,
            );
            assert_eq!(machine.dig(&["consul.service.consul"]), [machine.address.to_string()]);
        }
    }
    // If all connections fit, none is closed before its timeout. Otherwise each new request evicts one.
    let standing = idle.iter().filter(|stream| is_open(stream)).count();
    let (places, took) = (http_connection_limit(&machine), began_all.elapsed());
    let text = format!("{standing} of {IDLE} connections are open after {took:?}; the limit is {places}");
    super::print_uncaptured(&text);
    assert!(standing + IDLE / REQUEST_EVERY >= IDLE.min(places) || took >= IDLE_DEADLINE, "{text}");
    let resident = resident_kib(&machine);
    assert!(resident < MEMORY_MAX_KIB, "{resident} KiB");
    drop(idle);
    formed(&[&machine], 1);
}

fn send_partial_header(server: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(server).unwrap();
    stream.write_all(b"GET /v1/kv/k HTTP/1.1\r\nHost: t\r\nX: ").unwrap();
    stream
}

#[test]
fn one_client_is_limited_and_slow_requests_time_out() {
    let _turn = beside();
    let (machine, network) = server_with_remote_client();
    let server = machine.socket(8500);
    let began = Instant::now();
    let mut slow: Vec<TcpStream> = {
        let _bad = network.enter_machine(1);
        let slow = (0..HTTP_PER_CLIENT).map(|_| send_partial_header(server)).collect();
        let mut refused = TcpStream::connect(server).unwrap();
        let mut refusal = String::new();
        refused.set_read_timeout(Some(TIMEOUT)).unwrap();
        refused.read_to_string(&mut refusal).unwrap();
        assert!(refusal.starts_with("HTTP/1.1 429 "), "an extra connection must be refused: {refusal}");
        slow
    };
    let _good = network.enter();
    let mut other = Client::new(server, TIMEOUT);
    while !slow.is_empty() {
        assert!(began.elapsed() < TIMEOUT, "{} slow connections are still open", slow.len());
        soak::at_most("closing the slow connections", began.elapsed(), HEAD_CLOSED_BY);
        slow.retain_mut(|stream| {
            // Send one more header byte, far more slowly than a real client. The write fails once the server
            // has closed the connection.
            let gone = stream.write_all(b"x").is_err();
            assert!(!gone || began.elapsed() >= HEAD_DEADLINE, "closed before the header timeout");
            !gone
        });
        let asked = Instant::now();
        let answer = other.call("PUT", "/v1/kv/k", b"v").unwrap();
        assert_eq!(answer.status, 200);
        soak::at_most("the request of another client", asked.elapsed(), REQUEST_TIME_MAX);
        std::thread::park_timeout(Duration::from_millis(100));
    }
    // The slots are free again.
    let _bad = network.enter_machine(1);
    eventually(TIMEOUT, "the slow client is served when it sends normally", || {
        let answer = Client::new(server, TIMEOUT).call("GET", "/v1/kv/k?raw", b"").ok()?;
        (answer.status == 200).then_some(())
    });
}

/// Opens an RPC connection and completes the handshake. Returns `None` if the server does not accept it.
fn connect_rpc(server: SocketAddr) -> Option<TcpStream> {
    let hello = serde_json::json!({"version": 1, "cluster": null, "node": 99, "name": "stranger"});
    let body = rmp_serde::to_vec_named(&hello).unwrap();
    let mut stream = TcpStream::connect_timeout(&server, CONNECT_WAIT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&[&u32::try_from(body.len()).unwrap().to_be_bytes(), body.as_slice()].concat()).ok()?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut theirs = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap()];
    stream.read_exact(&mut theirs).ok()?;
    Some(stream)
}

fn connect_gossip(agent: SocketAddr) -> Option<TcpStream> {
    TcpStream::connect_timeout(&agent, CONNECT_WAIT).ok()
}

/// Connections that one machine keeps open to one port.
struct Hoard {
    to: SocketAddr,
    connect: fn(SocketAddr) -> Option<TcpStream>,
    wanted: usize,
    held: Vec<TcpStream>,
}

impl Hoard {
    /// Reopens closed connections, at most `at_once` of them.
    fn renew(&mut self, at_once: usize) {
        self.held.retain(is_open);
        let missing = self.wanted - self.held.len();
        let opened = (0..missing.min(at_once)).filter_map(|_| (self.connect)(self.to));
        self.held.extend(opened);
    }
}

/// Stops the hoarding thread even after a panic, because the thread scope waits for it.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn hoarded_rpc_and_gossip_connections_prevent_neither_elections_nor_joins() {
    let _turn = turn();
    allow_descriptors(u64::try_from(3 * (RPC_HOARDED + GOSSIP_HOARDED)).unwrap() + OTHERS);
    let network = Network::new(5, 1);
    let _inside = network.enter();
    let mut servers = three_servers_on(&network);
    let leader = leader_of(&servers);
    let hoard = |to, connect, wanted| Hoard { to, connect, wanted, held: Vec::new() };
    let mut hoards: Vec<Hoard> = Vec::new();
    for server in &servers {
        hoards.push(hoard(server.socket(8300), connect_rpc, RPC_HOARDED));
        hoards.push(hoard(server.socket(8301), connect_gossip, GOSSIP_HOARDED));
    }
    {
        let _bad = network.enter_machine(4);
        for hoard in &mut hoards {
            hoard.renew(hoard.wanted);
        }
    }
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let (network, stop) = (&network, &stop);
        let _end = StopOnDrop(stop);
        scope.spawn(move || {
            let _bad = network.enter_machine(4);
            while !stop.load(Ordering::Relaxed) {
                for hoard in &mut hoards {
                    hoard.renew(RENEWED_AT_ONCE);
                }
                std::thread::park_timeout(RENEWAL);
            }
        });
        servers.remove(leader).kill();
        assert!(servers[0].put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#));
        let join: Vec<String> = servers.iter().map(|server| server.address.to_string()).collect();
        let client = agent_on(network, 3, &["-retry-join", &join[0], "-retry-join", &join[1]]);
        formed(&[&servers[0], &servers[1], &client], 3);
        eventually(TIMEOUT, "the new client's replica has the service", || {
            (client.dig(&["web.service.consul"]) == [servers[0].address.to_string()]).then_some(())
        });
        assert!(client.put("/v1/kv/through-the-newcomer", "v"), "the new client's requests are served");
    });
}

/// Number of RPC connections that the server's kernel considers open.
fn rpc_connections(network: &Network, server: usize) -> usize {
    let _there = network.enter_machine(server);
    let table = std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap();
    let port = format!(":{:04X}", 8300);
    let rows = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[1].ends_with(&port) && row[3] == ESTABLISHED).count()
}

#[test]
fn server_closes_the_connections_of_a_powered_off_client() {
    let network = Network::new(2, 1);
    let server = agent_on(&network, 0, &["-server", "-bootstrap"]);
    let mut client = agent_on(&network, 1, &["-retry-join", &server.address.to_string()]);
    let _inside = network.enter();
    formed(&[&server, &client], 2);
    assert!(client.put("/v1/kv/k", "v"), "a write opens a second RPC connection");
    eventually(TIMEOUT, "two RPC connections", || (rpc_connections(&network, 0) == 2).then_some(()));
    network.links().set_both(0, 1, Link { cut: true, ..Link::default() });
    client.kill();
    assert_eq!(rpc_connections(&network, 0), 2, "the server cannot have noticed yet");
    eventually(TIMEOUT, "the server closes both", || (rpc_connections(&network, 0) == 0).then_some(()));
}
