//! Fuzz targets that parse arbitrary bytes as the input of a new connection, plaintext or encrypted.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

use corediscover_agent_core::codec::decode;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_host::net::BINDING_BYTES;
use futures_util::FutureExt as _;
use tokio::runtime::{Builder, Runtime};

use super::encryption::RequiredCredential;
use super::frame::{Frame, read, reader, shake_hands, write_all};
use super::greeting::Session;
use super::{Hello, Method, PROTOCOL_VERSION, RemoteError};

/// Our name, which must not be revealed to a peer without the key.
const SECRET_NAME: &str = "the-name-of-this-agent";

/// Reads a handshake and frames, and checks that each frame survives an encoding round trip.
pub fn frames(bytes: &[u8]) {
    let ours =
        Hello { version: PROTOCOL_VERSION, cluster: None, node: 1, name: "me".to_owned(), protocol: 2 };
    let mut incoming = reader(bytes);
    let mut sent = Vec::new();
    let runtime = runtime();
    if runtime.block_on(shake_hands(&mut incoming, &mut sent, &ours)).is_err() {
        return;
    }
    while let Some(Ok(Some(frame))) = read(&mut incoming).now_or_never() {
        let _known = Method::from_byte(frame.kind);
        drop(decode::<RemoteError>(&frame.body));
        assert_eq!(written(&runtime, frame.clone()), Some(frame));
    }
}

/// Reads the first frame of an encrypted connection, as the server and as the client.
pub fn greetings(bytes: &[u8]) {
    drop(super::wan::read_banner(&mut &*bytes).now_or_never());
    let (ring, ours, refusal) = parties();
    let session = Session { ring: Some(&ring), binding: [0; BINDING_BYTES], is_trusted: false };
    let mut sent = Vec::new();
    let met = session.greet_client(&mut reader(bytes), &mut sent, &ours, &refusal).now_or_never();
    let reports_missing = sent.windows(SECRET_NAME.len()).any(|part| part == SECRET_NAME.as_bytes());
    assert_eq!(
        reports_missing,
        matches!(met, Some(Ok(_))),
        "the name is revealed only to peers with the key"
    );
    drop(session.greet_server(&mut reader(bytes), &mut Vec::new(), &ours).now_or_never());
}

/// Returns a keyring, its owner's greeting, and the rejection that the owner sends to unauthenticated peers.
fn parties() -> (KeyRing, Hello, Hello) {
    let key = ClusterKey::new(&[1; 32]).expect("a key may have 32 bytes");
    let hello =
        |version, name: &str| Hello { version, cluster: None, node: 1, name: name.to_owned(), protocol: 2 };
    let refusal = hello(RequiredCredential::Key.version(), &RequiredCredential::Key.to_string());
    (KeyRing::new(key), hello(PROTOCOL_VERSION, SECRET_NAME), refusal)
}

/// The greetings of clients with and without the key, and of a server that accepts or rejects them.
pub fn greeting_seeds() -> Vec<Vec<u8>> {
    let (ring, ours, refusal) = parties();
    let session = |ring| Session { ring, binding: [0; BINDING_BYTES], is_trusted: false };
    let [mut client, mut stranger, mut server, mut refused] = [const { Vec::new() }; 4];
    for (ring, sent) in [(Some(&ring), &mut client), (None, &mut stranger)] {
        let met = session(ring).greet_server(&mut reader(&b""[..]), sent, &ours).now_or_never();
        assert!(met.unwrap().is_err(), "there is no server");
    }
    for (heard, sent) in [(&client, &mut server), (&stranger, &mut refused)] {
        drop(
            session(Some(&ring)).greet_client(&mut reader(&heard[..]), sent, &ours, &refusal).now_or_never(),
        );
    }
    vec![client, stranger, server, refused]
}

/// The handshake has a timeout, which needs tokio's clock, and the writer waits for other tasks.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().expect("a current-thread runtime can be built")
}

fn written(runtime: &Runtime, frame: Frame) -> Option<Frame> {
    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    sender.try_send(frame).ok()?;
    drop(sender);
    let mut bytes = Vec::new();
    runtime.block_on(write_all(receiver, &mut bytes, || true)).ok()?;
    let mut again = reader(bytes.as_slice());
    again.decoder_mut().set_max_frame_length(super::FRAME_BYTES_MAX);
    read(&mut again).now_or_never()?.ok()?
}

/// Valid data as a starting point for the fuzzer.
pub fn seeds() -> Vec<Vec<u8>> {
    use bytes::Bytes;

    let hello =
        Hello { version: PROTOCOL_VERSION, cluster: None, node: 2, name: "other".to_owned(), protocol: 2 };
    let hello = corediscover_agent_core::codec::encode(&hello).unwrap();
    let mut handshake = u32::try_from(hello.len()).unwrap().to_be_bytes().to_vec();
    handshake.extend_from_slice(&hello);
    let mut whole = handshake.clone();
    let runtime = runtime();
    for (id, kind) in (1..).zip([1_u8, 2, 0, 0x81, 0x82, 0x83, 0x84]) {
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        sender.try_send(Frame { id, kind, body: Bytes::from_static(b"body") }).unwrap();
        drop(sender);
        runtime.block_on(write_all(receiver, &mut whole, || true)).unwrap();
    }
    vec![handshake, whole]
}
