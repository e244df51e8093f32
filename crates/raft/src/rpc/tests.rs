//! Tests with real sockets on loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use corediscover_base::names::ClusterId;
use corediscover_base::protocol::{CURRENT, OLDEST_SUPPORTED, Outdated};
use corediscover_host::runtime;
use corediscover_host::tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::frame::{self, Frame, KIND_MORE, PART_BYTES, RESPONSE_BYTES_MAX};
use super::{
    Answer, Channel, Connection, Handler, Hello, Identity, Listener, Method, RemoteError, Request, Router,
    RpcError,
};

pub(super) const WAIT: Duration = Duration::from_mins(1);

pub(super) struct Echo;

#[async_trait]
impl Handler for Echo {
    async fn call(&self, peer: &Hello, request: Request) -> Answer {
        match request.method {
            Method::Propose => Answer::One(Ok(request.body)),
            Method::Status => Answer::One(Ok(Bytes::from(peer.name.clone()))),
            Method::Follow => {
                let (sender, receiver) = mpsc::channel(1);
                drop(runtime::spawn_blocking(move || {
                    for count in 0..100_u8 {
                        if sender.blocking_send(Bytes::from(vec![count])).is_err() {
                            return;
                        }
                    }
                }));
                Answer::Many(receiver)
            }
            Method::ReadIndex => std::future::pending().await,
            Method::Read => Answer::One(Ok(Bytes::from(vec![0; RESPONSE_BYTES_MAX + 1]))),
            _ => Answer::One(Err(RemoteError::Failed("no".to_owned()))),
        }
    }

    fn formed(&self) -> Option<ClusterId> {
        Some(cluster(1))
    }
}

fn cluster(bits: u128) -> ClusterId {
    ClusterId::from_random(bits)
}

async fn start(tasks: &Tasks, own: Option<ClusterId>) -> SocketAddr {
    let router = Arc::new(Router::default());
    router.set_consensus(Echo);
    let listener =
        Listener::bind("127.81.0.1:0".parse().unwrap(), Identity::new(1, "one", own), router).await.unwrap();
    let address = listener.address().unwrap();
    tasks.start("listener", listener.run(tasks.spawner()));
    address
}

#[tokio::test]
async fn concurrent_requests_on_one_connection_get_their_own_responses() {
    let tasks = Tasks::default();
    let address = start(&tasks, None).await;
    let channel = Channel::new(address, Some(1), Identity::new(2, "two", None), tasks.spawner());
    let calls = (0..200_u32).map(|count| {
        let body = Bytes::copy_from_slice(&count.to_be_bytes());
        let channel = &channel;
        async move { assert_eq!(channel.call(Method::Propose, body.clone(), WAIT).await.unwrap(), body) }
    });
    futures_util::future::join_all(calls).await;
    assert_eq!(channel.call(Method::Status, Bytes::new(), WAIT).await.unwrap(), "two");
    let error = channel.call(Method::Order, Bytes::new(), WAIT).await.unwrap_err();
    assert_eq!(error, RpcError::Remote(RemoteError::Failed("no".to_owned())));
    let error = channel.call(Method::Birth, Bytes::new(), WAIT).await.unwrap_err();
    assert!(error.nothing_done(), "{error}");
    let error = channel.call(Method::ReadIndex, Bytes::new(), Duration::from_millis(20)).await.unwrap_err();
    assert!(matches!(error, RpcError::Timeout(_)) && !error.nothing_done(), "{error}");
}

#[tokio::test]
async fn stream_delivers_responses_in_order_and_ends() {
    let tasks = Tasks::default();
    let address = start(&tasks, None).await;
    let connection =
        Connection::open(address, &Identity::new(2, "two", None), &tasks.spawner()).await.unwrap();
    let mut stream = connection.follow(Method::Follow, Bytes::new()).await.unwrap();
    for count in 0..100_u8 {
        assert_eq!(stream.recv().await.unwrap(), vec![count]);
    }
    assert_eq!(stream.recv().await, None);
}

#[tokio::test]
async fn concurrent_split_responses_arrive_intact() {
    let tasks = Tasks::default();
    let address = start(&tasks, None).await;
    let channel = Channel::new(address, None, Identity::new(2, "two", None), tasks.spawner());
    let calls = [PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES].map(async |length| {
        let body: Bytes = (0..251).cycle().take(length).collect();
        assert!(channel.call(Method::Propose, body.clone(), WAIT).await.unwrap() == body, "{length}");
    });
    futures_util::future::join_all(calls).await;
}

/// Opens a connection with this protocol version, sends a long request, and returns the first frame of the response.
async fn first_response(address: SocketAddr, name: &str, protocol: u32) -> Option<Frame> {
    let (reader, mut writer) = tokio::net::TcpStream::connect(address).await.unwrap().into_split();
    let mut reader = frame::reader(reader);
    let hello = Hello { protocol, ..Identity::new(0, name, None).hello() };
    frame::shake_hands(&mut reader, &mut writer, &hello).await.unwrap();
    let (out, frames) = mpsc::channel(1);
    let body = vec![0; PART_BYTES + 1].into();
    out.send(Frame { id: 1, kind: Method::Propose as u8, body }).await.unwrap();
    tokio::select! {
        _ = frame::write_all(frames, writer, || false) => None,
        response = frame::read(&mut reader) => response.ok().flatten(),
    }
}

#[tokio::test]
async fn long_responses_are_split() {
    let tasks = Tasks::default();
    let response = first_response(start(&tasks, None).await, "two", OLDEST_SUPPORTED).await.unwrap();
    assert_eq!((response.kind, response.body.len()), (KIND_MORE, PART_BYTES));
}

#[tokio::test]
async fn outdated_client_is_not_served() {
    let tasks = Tasks::default();
    assert_eq!(first_response(start(&tasks, None).await, "two", OLDEST_SUPPORTED - 1).await, None);
}

#[tokio::test]
async fn outdated_machine_can_still_probe_for_a_cluster() {
    let tasks = Tasks::default();
    assert!(first_response(start(&tasks, None).await, "probe", OLDEST_SUPPORTED - 1).await.is_some());
}

#[tokio::test]
async fn outdated_server_is_refused_by_name_and_its_cluster_is_found() {
    let tasks = Tasks::default();
    let listener = tokio::net::TcpListener::bind("127.81.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let hello = Hello { protocol: OLDEST_SUPPORTED - 1, ..Identity::new(1, "one", Some(cluster(1))).hello() };
    tasks.spawner().start_cancellable("outdated server", async move {
        loop {
            let (reader, mut writer) = listener.accept().await?.0.into_split();
            frame::shake_hands(&mut frame::reader(reader), &mut writer, &hello).await?;
        }
    });
    let channel = Channel::new(address, None, Identity::new(2, "two", None), tasks.spawner());
    let error = channel.call(Method::Propose, Bytes::new(), WAIT).await.unwrap_err();
    assert_eq!(error.to_string(), Outdated { name: "one".to_owned() }.to_string());
    assert!(error.nothing_done() && error.is_lasting());
    assert_eq!(super::probe(&[address.to_string()], 8300).await.unwrap(), Some(cluster(1)));
}

#[tokio::test]
async fn request_of_a_later_protocol_version_is_not_sent() {
    let tasks = Tasks::default();
    let channel =
        Channel::new(start(&tasks, None).await, None, Identity::new(2, "two", None), tasks.spawner());
    let outcome = channel.call_speaking(CURRENT + 1, Method::Propose, Bytes::new(), WAIT).await;
    assert_eq!(outcome, Err(RpcError::TooOld("one".to_owned())));
}

#[tokio::test]
async fn oversized_response_does_not_close_the_connection() {
    let tasks = Tasks::default();
    let address = start(&tasks, None).await;
    let connection =
        Connection::open(address, &Identity::new(2, "two", None), &tasks.spawner()).await.unwrap();
    let error = connection.call(Method::Read, Bytes::new(), WAIT).await.unwrap_err();
    assert!(error.to_string().contains("is too long"), "{error}");
    assert_eq!(connection.call(Method::Status, Bytes::new(), WAIT).await.unwrap(), "two");
}

#[tokio::test]
async fn rejects_another_cluster_and_an_unexpected_node() {
    let tasks = Tasks::default();
    let address = start(&tasks, Some(cluster(1))).await;
    let open = |own: Option<ClusterId>| {
        let spawner = tasks.spawner();
        async move { Connection::open(address, &Identity::new(2, "two", own), &spawner).await }
    };
    let Err(RpcError::Refused(text)) = open(Some(cluster(2))).await else { panic!("not refused") };
    assert!(text.contains("but this agent belongs to cluster"), "{text}");
    assert_eq!(open(Some(cluster(1))).await.unwrap().peer().cluster, Some(cluster(1)));
    assert_eq!(open(None).await.unwrap().peer().node, 1);
    let channel = Channel::new(address, Some(7), Identity::new(2, "two", None), tasks.spawner());
    let error = channel.call(Method::Propose, Bytes::new(), WAIT).await.unwrap_err();
    assert!(matches!(error, RpcError::Refused(_)), "{error}");
}

#[tokio::test]
async fn a_malformed_handshake_only_closes_its_own_connection() {
    let tasks = Tasks::default();
    let address = start(&tasks, None).await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 2, 0xff, 0xff], &[0x7f; 64]] {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        // Either a reset or an end of the stream shows that it is closed.
        drop(tokio::time::timeout(WAIT, stream.read_to_end(&mut rest)).await.expect("closed in time"));
    }
    let channel = Channel::new(address, None, Identity::new(2, "two", None), tasks.spawner());
    assert_eq!(channel.call(Method::Propose, Bytes::from("x"), WAIT).await.unwrap(), "x");
}

#[tokio::test]
async fn a_stop_fails_pending_requests_without_waiting_for_their_timeout() {
    let (server, client) = (Tasks::default(), Tasks::default());
    let address = start(&server, None).await;
    let connection =
        Connection::open(address, &Identity::new(2, "two", None), &client.spawner()).await.unwrap();
    let unanswered = connection.call(Method::ReadIndex, Bytes::new(), WAIT);
    // Requests are sent in order, so the first one is pending when the second has its response.
    let stop = client.run_until(connection.call(Method::Status, Bytes::new(), WAIT));
    let (reply, stopped) = tokio::join!(biased; unanswered, stop);
    stopped.unwrap();
    assert!(matches!(reply, Err(RpcError::Lost(_))), "{reply:?}");
    assert!(connection.is_closed());
}

#[tokio::test]
async fn a_lost_connection_fails_pending_requests_and_is_reopened() {
    let tasks = Tasks::default();
    let first = Tasks::default();
    let address = start(&first, None).await;
    let channel = Channel::new(address, None, Identity::new(2, "two", None), tasks.spawner());
    channel.call(Method::Propose, Bytes::from("x"), WAIT).await.unwrap();
    let waiting = channel.call(Method::ReadIndex, Bytes::new(), WAIT);
    let stopping = first.run_until(tokio::task::yield_now());
    let (waited, stopped) = tokio::join!(waiting, stopping);
    stopped.unwrap();
    assert!(!matches!(waited, Ok(_) | Err(RpcError::Timeout(_))), "{waited:?}");
    let router = Arc::new(Router::default());
    router.set_consensus(Echo);
    let listener = Listener::bind(address, Identity::new(1, "one", None), router).await.unwrap();
    tasks.start("listener", listener.run(tasks.spawner()));
    let mut received = Err(RpcError::Timeout(WAIT));
    let deadline = tokio::time::Instant::now() + WAIT;
    while received.is_err() && tokio::time::Instant::now() < deadline {
        received = channel.call(Method::Propose, Bytes::from("y"), WAIT).await;
        tokio::task::yield_now().await;
    }
    assert_eq!(received.unwrap(), "y");
}

#[tokio::test]
async fn requests_to_a_server_that_moved_fail_at_once() {
    let tasks = Tasks::default();
    let address = start(&tasks, None).await;
    let channel = Channel::new(address, None, Identity::new(2, "two", None), tasks.spawner());
    channel.call(Method::Propose, Bytes::from("x"), WAIT).await.unwrap();
    let waiting = channel.call(Method::ReadIndex, Bytes::new(), Duration::from_hours(1));
    let moving = async {
        tokio::task::yield_now().await;
        channel.abandon();
    };
    let (waited, ()) = tokio::time::timeout(WAIT, async { tokio::join!(waiting, moving) }).await.unwrap();
    let error = waited.unwrap_err();
    assert!(matches!(error, RpcError::Lost(_)) && !error.nothing_done(), "it may have been handled: {error}");
    let error = channel.call(Method::Propose, Bytes::from("x"), WAIT).await.unwrap_err();
    assert!(error.nothing_done(), "it was not sent: {error}");
}
