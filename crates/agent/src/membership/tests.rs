//! Gossip tests with real agents on loopback addresses.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use corediscover_base::protocol;
use corediscover_gossip::{Config, MemberList, MemberStatus, Note, Tags, who_are_you};
use corediscover_host::tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Gossip, JoinReport, Joining, NoSuchMember, Settings};

/// Timeout for every wait in these tests. Generous, for busy machines.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A loopback address that no other test uses.
fn address() -> SocketAddr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let run = 16 + u8::try_from(std::process::id() % 200).unwrap();
    SocketAddr::from((Ipv4Addr::new(127, run, 83, NEXT.fetch_add(1, Ordering::Relaxed)), super::PORT))
}

struct Agent {
    gossip: Gossip,
    stop: CancellationToken,
    running: JoinSet<anyhow::Result<()>>,
}

impl Agent {
    async fn start(name: &str, address: SocketAddr, retry_join: &[SocketAddr]) -> Self {
        Self::start_with(name, address, retry_join, Tags::default()).await
    }

    async fn start_with(name: &str, address: SocketAddr, retry_join: &[SocketAddr], tags: Tags) -> Self {
        let tasks = Tasks::default();
        let stop = tasks.stop_token();
        let settings = Settings {
            name: name.to_owned(),
            advertise: address,
            tags,
            seed: u64::from(address.ip().is_ipv4()) + u64::from(address.port()) + name.len() as u64,
            config: Config { round_trip_interval: Duration::from_millis(100), ..Config::default() },
        };
        let joining = Joining {
            retry_join: retry_join.iter().map(SocketAddr::to_string).collect(),
            remembered: Vec::new(),
            retry_interval: Duration::from_secs(1),
        };
        let bound = Gossip::bind(address).await.expect("a free address");
        let gossip = Gossip::start(bound, settings, &tasks.spawner()).expect("good settings");
        gossip.start_joining(joining, &tasks.spawner());
        let mut running = JoinSet::new();
        running.spawn(tasks.run_until(std::future::pending::<()>()));
        Self { gossip, stop, running }
    }

    /// Simulates a killed process: the sockets close without a leave.
    async fn kill(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.running.join_next().await {
            ended.expect("no panic").expect("no error");
        }
    }

    async fn sees(&self, what: &str, wanted: impl Fn(&MemberList) -> bool) {
        let mut changes = self.gossip.changes();
        let seen = tokio::time::timeout(TIMEOUT, changes.wait_for(|members| wanted(members))).await;
        let seen = seen.map(|members| members.is_ok());
        assert_eq!(seen, Ok(true), "{what}; members are {:?}", self.gossip.members());
    }

    async fn sees_status(&self, name: &str, status: MemberStatus) {
        let wanted = |members: &MemberList| members.iter().any(|m| m.name == name && m.status == status);
        self.sees(&format!("{name} is {}", status.as_str()), wanted).await;
    }

    async fn sees_alive(&self, count: usize) {
        let wanted = |members: &MemberList| {
            members.iter().filter(|member| member.status == MemberStatus::Alive).count() == count
        };
        self.sees(&format!("{count} alive"), wanted).await;
    }
}

async fn three() -> ([SocketAddr; 3], [Agent; 3]) {
    let addresses = [address(), address(), address()];
    // The order of the starts does not matter: joining is repeated until it succeeds.
    let third = Agent::start("n3", addresses[2], &addresses).await;
    let second = Agent::start("n2", addresses[1], &addresses).await;
    let first = Agent::start("n1", addresses[0], &addresses).await;
    for agent in [&first, &second, &third] {
        agent.sees_alive(3).await;
    }
    (addresses, [first, second, third])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_agent_is_marked_failed_and_rejoins_after_a_restart() {
    let (addresses, [first, second, third]) = three().await;
    third.kill().await;
    first.sees_status("n3", MemberStatus::Failed).await;
    second.sees_status("n3", MemberStatus::Failed).await;

    let third = Agent::start("n3", addresses[2], &addresses[..1]).await;
    third.sees_alive(3).await;
    first.sees_alive(3).await;
    second.sees_alive(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_leaves_is_shown_as_left() {
    let (addresses, [first, second, third]) = three().await;
    third.gossip.leave().await;
    third.kill().await;
    first.sees_status("n3", MemberStatus::Left).await;
    second.sees_status("n3", MemberStatus::Left).await;
    let third = Agent::start("n3", addresses[2], &addresses[..1]).await;
    third.sees_alive(3).await;
    second.sees_alive(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_leave_marks_a_failed_member_left_and_prune_removes_it() {
    let (_, [first, second, third]) = three().await;
    let unknown = first.gossip.force_leave("n9", false).await;
    assert_eq!(unknown, Err(NoSuchMember("n9".to_owned())));
    assert_eq!(unknown.unwrap_err().to_string(), "agent: No node found with name 'n9'");
    third.kill().await;
    first.sees_status("n3", MemberStatus::Failed).await;
    second.sees_status("n3", MemberStatus::Failed).await;
    first.gossip.force_leave("n3", false).await.unwrap();
    second.sees_status("n3", MemberStatus::Left).await;
    second.gossip.force_leave("n3", true).await.unwrap();
    first.sees("n3 is forgotten", |members| members.len() == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tags_propagate_and_join_reports_failures() {
    let (here, there, nowhere) = (address(), address(), address());
    let first = Agent::start("n1", here, &[]).await;
    let second = Agent::start("n2", there, &[]).await;
    let wishes = [there.ip().to_string(), nowhere.to_string(), "provider=aws".to_owned(), here.to_string()];
    let report = first.gossip.join(&wishes).await;
    let JoinReport { joined, failures, .. } = report;
    assert_eq!(joined, 2, "{failures:?}");
    assert_eq!(failures[0], (nowhere.to_string(), "connection refused".to_owned()));
    assert_eq!(failures[1].0, "provider=aws");
    let tags = std::collections::BTreeMap::from([("role".to_owned(), "consul".to_owned())]);
    first.gossip.set_tags(tags.clone().try_into().unwrap()).await;
    second.sees("n1's tags", |members| members.iter().any(|m| m.name == "n1" && m.tags == tags)).await;
    assert_eq!(second.gossip.known_addresses(9), [here]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_of_another_datacenter_is_not_joined() {
    let (here, there) = (address(), address());
    let of = |name: &str| Tags::try_from(BTreeMap::from([("dc".to_owned(), name.to_owned())])).unwrap();
    let one = Agent::start_with("a", here, &[], of("dc1")).await;
    let other = Agent::start_with("b", there, &[], of("dc2")).await;
    let report = one.gossip.join(&[there.to_string()]).await;
    let text = "Member 'b' part of wrong datacenter 'dc2'".to_owned();
    assert_eq!(report, JoinReport { failures: vec![(there.to_string(), text)], ..JoinReport::default() });
    assert_eq!((one.gossip.members().len(), other.gossip.members().len()), (1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_measure_round_trips_and_exchange_notes() {
    let (_, [first, second, third]) = three().await;
    let tags = || {
        Tags::try_from(std::collections::BTreeMap::from([(
            protocol::TAG.to_owned(),
            protocol::CURRENT.to_string(),
        )]))
    };
    first.gossip.set_tags(tags().unwrap()).await;
    second.gossip.set_tags(tags().unwrap()).await;
    second.gossip.round_trips().set_note(Note::try_from(&b"I am n2"[..]).unwrap());
    let mut measured = first.gossip.round_trips().subscribe();
    let with_note = async {
        loop {
            let round_trip = measured.recv().await.expect("gossip runs, and this test reads quickly");
            if round_trip.note.as_bytes() == b"I am n2" {
                assert_eq!(round_trip.name, "n2");
                return round_trip;
            }
        }
    };
    let round_trip = tokio::time::timeout(TIMEOUT, with_note).await.expect("a round trip");
    assert!(!round_trip.time.is_zero() && round_trip.time < TIMEOUT, "{round_trip:?}");
    histories::soak::at_most("a round trip on loopback", round_trip.time, Duration::from_secs(1));
    third.sees_alive(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_data_and_idle_connections_do_not_disturb_the_cluster() {
    let (addresses, [first, second, third]) = three().await;
    let before = first.gossip.members();
    let socket = UdpSocket::bind((addresses[0].ip(), 0)).await.unwrap();
    let mut slow = Vec::new();
    for round in 0..200_u8 {
        let noise: Vec<u8> = (0..round).flat_map(|byte| [round, byte, round.wrapping_mul(byte)]).collect();
        socket.send_to(&noise, addresses[0]).await.unwrap();
        let mut stream = TcpStream::connect(addresses[0]).await.unwrap();
        match round % 4 {
            // A length beyond the limit, an incomplete frame, HTTP, and no data at all.
            0 => stream.write_all(&u32::MAX.to_be_bytes()).await.unwrap(),
            1 => stream.write_all(&[0, 0, 1, 0, 1, 2, 3]).await.unwrap(),
            2 => stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap(),
            _ => {}
        }
        slow.push(stream);
    }
    // Idle clients occupy all connections until those time out.
    let received = async {
        loop {
            let report = second.gossip.join(&[addresses[0].to_string()]).await;
            if report.joined == 1 {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, received).await.expect("connections are served again");
    let mut buffer = Vec::new();
    let mut oversized = slow.swap_remove(0);
    // Closed without a response, or reset because of unread data.
    let closed = tokio::time::timeout(TIMEOUT, oversized.read_to_end(&mut buffer)).await;
    assert!(closed.is_ok() && buffer.is_empty());
    let alive = |members: &MemberList| members.iter().map(|m| (m.name.clone(), m.status)).collect::<Vec<_>>();
    assert_eq!(alive(&first.gossip.members()), alive(&before));
    assert_eq!(alive(&third.gossip.members()), alive(&before));
}

/// Opens `count` connections to an agent, and only then sends a request on each.
async fn request_concurrently(agent: SocketAddr, count: usize) -> std::io::Result<()> {
    let request = who_are_you("n2");
    let length = u32::try_from(request.len()).unwrap();
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(TcpStream::connect(agent).await?);
    }
    // Start with the last one: once it gets a response, the agent has accepted them all.
    for stream in streams.iter_mut().rev() {
        stream.write_u32(length).await?;
        stream.write_all(&request).await?;
        stream.read_u32().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serves_a_hundred_concurrent_connections_from_one_address() {
    let here = address();
    let _agent = Agent::start("n1", here, &[]).await;
    // On a busy machine, a connection can time out first.
    let received = async { while request_concurrently(here, 100).await.is_err() {} };
    tokio::time::timeout(TIMEOUT, received).await.expect("no connection is evicted");
}

#[tokio::test]
async fn address_in_use_is_reported_with_a_hint() {
    let address = address();
    let _held = Gossip::bind(address).await.unwrap();
    let error = Gossip::bind(address).await.unwrap_err();
    let text = corediscover_host::hint::report(&error);
    assert!(text.starts_with(&format!("error: cannot listen for gossip on tcp {address}")), "{text}");
    assert!(text.contains("hint: is another agent running?"), "{text}");
    let chosen = Gossip::bind(SocketAddr::new(address.ip(), 0)).await.unwrap();
    assert_ne!(chosen.address().port(), 0);
}
