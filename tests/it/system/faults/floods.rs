//! Tests that other clients are still served while one client sends requests as fast as it can.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::{HTTP_PER_CLIENT, leader_of, three_servers, three_servers_on};
use crate::support::client::Client;
use crate::support::machine::{Machine, TIMEOUT, deaths};
use crate::support::netns::{Network, turn};
use crate::support::resolver::{Resolver, question};
use crate::support::{eventually, loopback, soak};

/// Minimum duration of the flood.
const FLOOD: Duration = Duration::from_secs(5);
/// Number of sockets of the flooding client, so that it reaches every DNS worker.
const SOCKETS: usize = 8;
/// Number of HTTP connections of the flooding client, each of which always has a request in flight. Local
/// programs have no connection limit; a remote client attempts more connections than its limit.
const LOCAL_CONNECTIONS: usize = 100;
const REMOTE_CONNECTIONS: usize = HTTP_PER_CLIENT + 100;
/// Minimum number of HTTP responses for the load to count as a flood.
const ANSWERS_MIN: u64 = 2000;
/// Minimum number of DNS queries for the load to count as a flood.
const QUERIES_MIN: u64 = 20_000;
/// Minimum number of another client's DNS queries that must be answered during the flood.
const OTHERS_MIN: usize = 100;
/// Timeout after which the other client retries a query, as resolvers do.
const WAIT: Duration = Duration::from_secs(1);

/// Whether the flood should continue. Except under `make soak`, a busy test machine gets extra time to reach
/// the minimum counts.
fn continues(began: Instant, has_reached_counts: bool) -> bool {
    began.elapsed() < if has_reached_counts || soak::is_on() { FLOOD } else { TIMEOUT }
}

/// Stops the flood even after a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends queries from the address `from` without waiting for answers, until `end` is set.
fn flood_dns(from: Ipv4Addr, to: SocketAddr, name: &str, end: &AtomicBool, sent: &AtomicU64) {
    let sockets: Vec<UdpSocket> = (0..SOCKETS)
        .map(|_| {
            let socket = UdpSocket::bind((from, 0)).unwrap();
            socket.set_nonblocking(true).unwrap();
            socket.connect(to).unwrap();
            socket
        })
        .collect();
    let question = question(7, name);
    while !end.load(Ordering::Relaxed) {
        for socket in &sockets {
            for _ in 0..50 {
                sent.fetch_add(u64::from(socket.send(&question).is_ok()), Ordering::Relaxed);
            }
        }
    }
}

/// Sends sequential queries during the flood. Returns the number of queries, the number of unanswered
/// queries, and the highest latency.
fn query_during_flood(machine: &Machine, sent: &AtomicU64) -> (usize, usize, Duration) {
    let mut resolver = Resolver::new(machine.socket(8600), WAIT);
    let (mut asked, mut unanswered, mut slowest) = (0, 0, Duration::ZERO);
    let began = Instant::now();
    while continues(began, asked - unanswered >= OTHERS_MIN && sent.load(Ordering::Relaxed) > QUERIES_MIN) {
        let before = Instant::now();
        asked += 1;
        let mut ask = || resolver.addresses("web.service.consul");
        // Retry a query that the kernel dropped, as every resolver does.
        match ask().or_else(ask) {
            Some(found) => {
                assert_eq!(found.len(), 1);
                slowest = slowest.max(before.elapsed());
            }
            None => unanswered += 1,
        }
        std::thread::park_timeout(Duration::from_millis(5));
    }
    (asked, unanswered, slowest)
}

#[test]
fn others_are_answered_while_one_client_floods_dns() {
    let _turn = turn();
    let machines = three_servers();
    let flooded = &machines[leader_of(&machines)];
    assert!(flooded.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#));
    eventually(TIMEOUT, "web resolves", || (flooded.dig(&["web.service.consul"]).len() == 1).then_some(()));
    // A name that workers answer from their cache, and one for the slow path.
    for name in ["web.service.consul", "no-such-name.of.nobody.consul"] {
        let (end, sent) = (AtomicBool::new(false), AtomicU64::new(0));
        let (from, to) = (loopback(), flooded.socket(8600));
        let (asked, unanswered, slowest) = std::thread::scope(|scope| {
            scope.spawn(|| flood_dns(from, to, name, &end, &sent));
            let _ending = StopOnDrop(&end);
            query_during_flood(flooded, &sent)
        });
        let sent = sent.load(Ordering::Relaxed);
        let text = format!(
            "{sent} queries for {name}; {unanswered} of {asked} other queries unanswered, slowest {slowest:?}"
        );
        super::print_uncaptured(&text);
        assert!(sent > QUERIES_MIN, "too few queries for a flood: {text}");
        assert!(asked - unanswered >= OTHERS_MIN, "{text}");
        // A late answer counts as missing, so this is a time limit, which only `make soak` enforces.
        assert!(!soak::is_on() || unanswered * 50 <= asked, "{text}");
    }
    assert_eq!(deaths(&machines), Vec::<String>::new(), "no machine may be declared dead during the flood");
}

/// Results of the flooding HTTP client.
#[derive(Default)]
struct FloodResult {
    answers: u64,
    /// Number of connections that got responses, and of connections that were refused because of the limit.
    served: usize,
    refused: usize,
}

/// Progress of the flooding HTTP client while it runs.
#[derive(Default)]
struct Progress {
    answers: AtomicU64,
    /// Connections that were served or refused at least once.
    connections: AtomicUsize,
}

impl Progress {
    fn has_reached_counts(&self, connections: usize) -> bool {
        self.answers.load(Ordering::Relaxed) > ANSWERS_MIN
            && self.connections.load(Ordering::Relaxed) == connections
    }
}

/// Sends requests back to back until `end` is set, reconnecting as needed. Returns the number of successful
/// responses and the number of 429 responses.
fn flood_http(number: usize, server: SocketAddr, end: &AtomicBool, progress: &Progress) -> (u64, u64) {
    let mut client = Client::new(server, TIMEOUT);
    let path = ["/v1/kv/k?stale", "/v1/catalog/services?stale", "/v1/kv/k"][number % 3];
    let (mut answers, mut refusals) = (0, 0);
    loop {
        let answer = client.call("GET", path, b"").map(|answer| answer.status);
        // Ignore responses after the end of the flood, when closing connections free their slots.
        if end.load(Ordering::Relaxed) {
            return (answers, refusals);
        }
        match answer {
            Ok(200) => {
                answers += 1;
                progress.answers.fetch_add(1, Ordering::Relaxed);
            }
            Ok(429) => refusals += 1,
            // The connection was refused while the request was being sent, or the cluster could not serve it.
            Ok(_) | Err(_) => continue,
        }
        if answers + refusals == 1 {
            progress.connections.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Floods a server from the network namespace that `place` enters, while writing through the server from the
/// caller's namespace.
fn write_while_flooded<P>(
    server: SocketAddr,
    connections: usize,
    place: impl Fn() -> P + Sync,
) -> FloodResult {
    let (end, progress) = (AtomicBool::new(false), Progress::default());
    let (slowest, flooded) = std::thread::scope(|scope| {
        let (end, place, progress) = (&end, &place, &progress);
        let flood = |number| {
            scope.spawn(move || {
                let _place = place();
                flood_http(number, server, end, progress)
            })
        };
        let flooders: Vec<_> = (0..connections).map(flood).collect();
        let ending = StopOnDrop(end);
        let mut other = Client::new(server, TIMEOUT);
        let began = Instant::now();
        let mut slowest = Duration::ZERO;
        while continues(began, progress.has_reached_counts(connections)) {
            let before = Instant::now();
            let answer = other.call("PUT", "/v1/kv/other", b"x").unwrap();
            assert_eq!((answer.status, answer.body.as_slice()), (200, b"true".as_slice()));
            slowest = slowest.max(before.elapsed());
        }
        drop(ending);
        let mut flooded = FloodResult::default();
        for flooder in flooders {
            let (answers, refusals) = flooder.join().unwrap();
            flooded.answers += answers;
            flooded.served += usize::from(answers > 0);
            flooded.refused += usize::from(answers == 0 && refusals > 0);
        }
        (slowest, flooded)
    });
    let FloodResult { answers, served, refused } = flooded;
    let text = format!(
        "{answers} responses on {served} of {connections} connections, {refused} were refused; the slowest \
         concurrent write took {slowest:?}"
    );
    super::print_uncaptured(&text);
    assert!(answers > ANSWERS_MIN, "too few responses for a flood: {text}");
    soak::at_most("the slowest write during the flood", slowest, WAIT * 2);
    flooded
}

#[test]
fn one_client_that_floods_http_does_not_affect_others_or_the_cluster() {
    let _turn = turn();
    let network = Network::new(4, 1);
    let _others = network.enter();
    let machines = three_servers_on(&network);
    let server = &machines[leader_of(&machines)];
    assert!(server.put("/v1/kv/k", "v"));
    let place = || network.enter_machine(3);
    let flooded = write_while_flooded(server.socket(8500), REMOTE_CONNECTIONS, place);
    assert!(flooded.served <= HTTP_PER_CLIENT, "{} connections of one address", flooded.served);
    assert!(flooded.refused >= REMOTE_CONNECTIONS - HTTP_PER_CLIENT, "{} were refused", flooded.refused);
    assert_eq!(deaths(&machines), Vec::<String>::new(), "no machine may be declared dead during the flood");
}

#[test]
fn local_programs_have_no_http_limit_and_do_not_block_others() {
    let _turn = turn();
    let machines = three_servers();
    let server = &machines[leader_of(&machines)];
    assert!(server.put("/v1/kv/k", "v"));
    let flooded = write_while_flooded(server.socket(8500), LOCAL_CONNECTIONS, || ());
    assert_eq!((flooded.served, flooded.refused), (LOCAL_CONNECTIONS, 0), "local clients are not limited");
    assert_eq!(deaths(&machines), Vec::<String>::new(), "no machine may be declared dead during the flood");
}
