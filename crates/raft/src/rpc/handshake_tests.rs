//! Handshake tests for agents with and without a key or a certificate, over real sockets on loopback.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use corediscover_agent_core::handle::{ClusterKeys, Keys};
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::ClusterId;
use corediscover_host::net::Network;
use corediscover_host::simulation::network::Net;
use corediscover_host::tasks::Tasks;
use corediscover_host::tls::{self, Authorities, Trust};
use tokio::sync::Barrier;

use super::encryption::{RequiredCredential, Side, TrustBasis};
use super::handshake::{accept, connect};
use super::tests::{Echo, WAIT};
use super::{
    Answer, Certificates, Channel, Encryption, Handler, Hello, Identity, Link, Listener, Method, Request,
    Router, RpcError,
};

const SERVER: u64 = 7;
/// A connection that is not encrypted, as its client sees it.
const PLAIN: TrustBasis = TrustBasis::Plain(Side::Client);

fn cluster() -> ClusterId {
    ClusterId::from_random(1)
}

fn key(byte: u8) -> ClusterKey {
    ClusterKey::new(&[byte; 32]).unwrap()
}

/// An agent with these keys, the primary one first. With `demanded`, peers must have one of them.
fn with_keys(bytes: &[u8], demanded: bool) -> Link {
    let mut ring: Option<KeyRing> = None;
    for byte in bytes {
        match &mut ring {
            Some(ring) => ring.install(key(*byte)).unwrap(),
            None => ring = Some(KeyRing::new(key(*byte))),
        }
    }
    let keys = ClusterKeys::default();
    keys.set(Keys { ring: ring.map(Arc::new), demanded });
    Link { encryption: Encryption::new(keys, false), ..Link::default() }
}

/// Connects `client` to `server` and returns the reason for which the client accepted the connection.
async fn meet(client: Link, server: Link) -> Result<TrustBasis, RpcError> {
    let at = if matches!(server.network, Network::Host) { "127.81.0.8:0" } else { "10.0.0.1:0" };
    let listener = server.network.listen(at.parse().unwrap()).await.unwrap();
    let address: SocketAddr = listener.address().unwrap();
    let client = Identity::on(client, 2, "two", None);
    let server = Identity::on(server, SERVER, "seven", Some(cluster()));
    let serving = async {
        let mut met = Vec::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // A rejected client may reconnect in plaintext.
            met.extend(accept(stream, &server, || Some(cluster())).await);
        }
    };
    tokio::select! {
        met = connect(address, &client) => met.map(|met| {
            assert_eq!(met.peer.node, SERVER);
            met.ground
        }),
        () = serving => unreachable!("it serves until the client has a result"),
    }
}

fn reports_missing(met: &Result<TrustBasis, RpcError>, needs: RequiredCredential) -> bool {
    matches!(met, Err(RpcError::Unproven { needed, .. }) if *needed == needs)
}

#[tokio::test]
async fn shared_key_encrypts_and_plaintext_works_unless_a_key_is_required() {
    let by = |byte| Some(TrustBasis::Key(key(byte).id()));
    let plain = Some(PLAIN);
    for (client, server, wanted) in [
        ((&[][..], false), (&[][..], false), plain),
        ((&[1], true), (&[1], true), by(1)),
        ((&[1], false), (&[1], true), by(1)),
        // During key rotation.
        ((&[1, 2], true), (&[2], true), by(2)),
        ((&[1], true), (&[2, 1], true), by(1)),
        // During the migration to encryption.
        ((&[1], false), (&[], false), plain),
        ((&[], false), (&[1], false), plain),
        ((&[1], false), (&[2], false), plain),
        ((&[], false), (&[1], true), None),
        ((&[1], true), (&[], false), None),
        ((&[2], true), (&[1], true), None),
        ((&[2], false), (&[1], true), None),
        ((&[2], true), (&[1], false), None),
    ] {
        let met = meet(with_keys(client.0, client.1), with_keys(server.0, server.1)).await;
        let is_right = match wanted {
            Some(ground) => met == Ok(ground),
            None => reports_missing(&met, RequiredCredential::Key),
        };
        assert!(is_right, "{client:?} {server:?}: {met:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn simulated_network_follows_the_same_rules() {
    let by = Some(TrustBasis::Key(key(1).id()));
    for (client, server, wanted) in [
        ((&[][..], false), (&[][..], false), Some(PLAIN)),
        ((&[1], true), (&[1], true), by),
        ((&[1], false), (&[], false), Some(PLAIN)),
        ((&[], false), (&[1], true), None),
        ((&[2], true), (&[1], true), None),
    ] {
        let net = Net::new(1);
        let on = |link: Link, ip: &str| Link {
            network: Network::Simulated(net.start(ip.parse().unwrap())),
            ..link
        };
        let (client, server) = (with_keys(client.0, client.1), with_keys(server.0, server.1));
        let met = meet(on(client, "10.0.0.2"), on(server, "10.0.0.1")).await;
        assert_eq!(met.as_ref().ok().copied(), wanted, "{met:?}");
    }
}

#[tokio::test]
async fn rejection_reveals_the_server_and_cluster_ids() {
    let refused = meet(with_keys(&[], false), with_keys(&[1], true)).await.unwrap_err();
    assert!(refused.to_string().starts_with("key needed"), "{refused}");
    assert_eq!(
        refused,
        RpcError::Unproven { needed: RequiredCredential::Key, node: SERVER, cluster: Some(cluster()) }
    );
    assert!(refused.nothing_done() && refused.is_about_trust());
}

/// An agent with a certificate from the CA `own`. `incoming` and `outgoing` set how it verifies peers.
fn with_certificate(own: &Signer, incoming: bool, outgoing: Option<&str>) -> Link {
    let identity = own.sign("server.dc1.consul");
    let authorities = own.authorities();
    let trust = match outgoing {
        Some("") => Trust::AnyNameOf(authorities.clone()),
        Some(_) => Trust::Authorities(authorities.clone()),
        None => Trust::Anybody,
    };
    let link = Link::default();
    link.encryption.set_certificates(Some(Certificates {
        enrolling: None,
        is_automatic: false,
        connecting: tls::connecting(trust, Some(identity.clone())).unwrap(),
        listening: Some(tls::listening(identity, incoming.then_some(authorities)).unwrap()),
        server_name: outgoing.filter(|name| !name.is_empty()).map(|name| name.to_owned().try_into().unwrap()),
        verify_incoming: incoming,
        verify_outgoing: outgoing.is_some(),
    }));
    link
}

/// A test CA with its files.
struct Signer(tempfile::TempDir);

impl Signer {
    fn new() -> Self {
        let signer = Self(tempfile::tempdir().unwrap());
        signer.write("ca", &tls::new_authority("Test", 1, &[]).unwrap());
        signer
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, issued: &tls::Issued) {
        let write = |file: String, text: &str| {
            let mode = corediscover_host::files::MODE_PRIVATE;
            corediscover_host::files::write_atomic(&self.path(&file), text.as_bytes(), mode).unwrap();
        };
        write(format!("{name}.pem"), &issued.certificate);
        write(format!("{name}-key.pem"), &issued.key);
    }

    fn sign(&self, name: &str) -> tls::Identity {
        let authority = tls::Authority::read(&self.path("ca.pem"), &self.path("ca-key.pem")).unwrap();
        let names = vec![name.to_owned()];
        let wanted = tls::CertificateRequest { name: name.to_owned(), names, addresses: Vec::new(), days: 1 };
        self.write("own", &authority.sign(&wanted).unwrap());
        tls::Identity::read(&self.path("own.pem"), &self.path("own-key.pem")).unwrap()
    }

    fn authorities(&self) -> Authorities {
        Authorities::read(&[self.path("ca.pem")]).unwrap()
    }
}

#[tokio::test]
async fn agents_connect_if_the_same_ca_signed_both_certificates() {
    let (ours, other) = (Signer::new(), Signer::new());
    let nobody = || with_keys(&[], false);
    let strict = |signer: &Signer| with_certificate(signer, true, Some("server.dc1.consul"));
    assert_eq!(meet(strict(&ours), strict(&ours)).await, Ok(TrustBasis::Certificate));
    assert!(reports_missing(&meet(nobody(), strict(&ours)).await, RequiredCredential::Certificate));
    assert!(reports_missing(&meet(strict(&ours), nobody()).await, RequiredCredential::Certificate));
    for (client, server) in [
        (strict(&other), strict(&ours)),
        (with_certificate(&other, false, None), strict(&ours)),
        (with_certificate(&ours, false, Some("server.dc2.consul")), strict(&ours)),
        (with_certificate(&ours, false, Some("")), with_certificate(&other, false, None)),
    ] {
        let met = meet(client, server).await;
        assert!(met.as_ref().is_err_and(RpcError::is_about_trust), "{met:?}");
    }
    // While verification is not enabled on all machines yet.
    let lenient = || with_certificate(&ours, false, None);
    assert_eq!(meet(lenient(), lenient()).await, Ok(PLAIN));
    assert_eq!(meet(nobody(), lenient()).await, Ok(PLAIN));
    assert_eq!(meet(strict(&ours), lenient()).await, Ok(TrustBasis::Certificate));
}

#[tokio::test]
async fn connection_closes_when_its_credentials_become_insufficient() {
    let keys = ClusterKeys::default();
    let encryption = Encryption::new(keys.clone(), false);
    let old = KeyRing::new(key(1));
    let mut both = old.clone();
    both.install(key(2)).unwrap();
    let mut new = both.clone();
    new.make_primary(&key(2)).unwrap();
    new.remove(&key(1)).unwrap();
    let ended = async |ground| {
        let waited = std::time::Duration::from_millis(1);
        tokio::time::timeout(waited, encryption.until_void(ground)).await.is_ok()
    };
    let with = |ring: &KeyRing, demanded| keys.set(Keys { ring: Some(Arc::new(ring.clone())), demanded });
    with(&old, false);
    assert!(!ended(PLAIN).await && !ended(TrustBasis::Key(key(1).id())).await);
    with(&both, true);
    assert!(ended(PLAIN).await && ended(TrustBasis::Certificate).await);
    assert!(!ended(TrustBasis::Key(key(1).id())).await);
    with(&new, true);
    assert!(ended(TrustBasis::Key(key(1).id())).await && !ended(TrustBasis::Key(key(2).id())).await);
}

#[tokio::test]
async fn proof_cannot_be_replayed_or_reflected() {
    use super::greeting::Session;

    let ring = KeyRing::new(key(1));
    let hello = Identity::new(2, "two", None).hello();
    let session = |binding| Session { ring: Some(&ring), binding: [binding; 32], is_trusted: false };
    let mut sent = Vec::new();
    let mut nothing = super::frame::reader(&b""[..]);
    session(1).greet_server(&mut nothing, &mut sent, &hello).await.unwrap_err();
    for (binding, fits) in [(1, true), (2, false)] {
        let mut response = Vec::new();
        let mut heard = super::frame::reader(&sent[..]);
        let met = session(binding).greet_client(&mut heard, &mut response, &hello, &hello).await;
        assert_eq!(met.is_ok(), fits, "{met:?}");
    }
    let mut echo = super::frame::reader(&sent[..]);
    let fooled = session(1).greet_server(&mut echo, &mut Vec::new(), &hello).await;
    assert!(
        matches!(fooled, Err(RpcError::Unproven { .. })),
        "the client accepted its own proof as the server's"
    );
}

/// Starts a server of a formed cluster on this link.
async fn serve(link: Link, tasks: &Tasks) -> SocketAddr {
    let router = Arc::new(Router::default());
    router.set_consensus(Echo);
    let identity = Identity::on(link, SERVER, "seven", Some(cluster()));
    let listener = Listener::bind("127.81.0.8:0".parse().unwrap(), identity, router).await.unwrap();
    let address = listener.address().unwrap();
    tasks.start("listener", listener.run(tasks.spawner()));
    address
}

#[tokio::test]
async fn probe_finds_an_existing_cluster_without_credentials() {
    let tasks = Tasks::default();
    for demanding in [with_keys(&[1], true), with_certificate(&Signer::new(), true, None)] {
        let address = serve(demanding, &tasks).await;
        let found = super::probe(&[address.to_string()], 0).await.unwrap();
        assert_eq!(found, Some(cluster()));
    }
}

#[tokio::test]
async fn requests_work_over_an_encrypted_connection() {
    let tasks = Tasks::default();
    let address = serve(with_keys(&[1], true), &tasks).await;
    let identity = Identity::on(with_keys(&[1], true), 2, "two", Some(cluster()));
    let channel = Channel::new(address, Some(SERVER), identity, tasks.spawner());
    // Larger than the TLS buffers.
    let long = Bytes::from(vec![7; 1 << 20]);
    let calls = (0..8).map(|_| channel.call(Method::Propose, long.clone(), WAIT));
    for response in futures_util::future::join_all(calls).await {
        assert!(response.unwrap() == long);
    }
}

/// Responds once the test has passed the barrier twice: at the request's arrival, and to release it.
struct Gated(Arc<Barrier>);

#[async_trait::async_trait]
impl Handler for Gated {
    async fn call(&self, _peer: &Hello, request: Request) -> Answer {
        if request.method != Method::Propose {
            return std::future::pending().await;
        }
        self.0.wait().await;
        self.0.wait().await;
        Answer::One(Ok(request.body))
    }
}

#[tokio::test]
async fn refusing_plaintext_ends_reads_but_completes_the_writes_in_flight() {
    let (tasks, keys, barrier) = (Tasks::default(), ClusterKeys::default(), Arc::new(Barrier::new(2)));
    let router = Arc::new(Router::default());
    router.set_consensus(Gated(barrier.clone()));
    let link = Link { encryption: Encryption::new(keys.clone(), false), ..Link::default() };
    let server = Identity::on(link, SERVER, "seven", None);
    let listener = Listener::bind("127.81.0.8:0".parse().unwrap(), server, router).await.unwrap();
    let channel =
        Channel::new(listener.address().unwrap(), None, Identity::new(2, "two", None), tasks.spawner());
    tasks.start("listener", listener.run(tasks.spawner()));
    channel.connection().await.unwrap();
    let call = |method| channel.call(method, Bytes::from("x"), WAIT);
    let refuse = async {
        barrier.wait().await;
        keys.set(Keys { ring: Some(Arc::new(KeyRing::new(key(1)))), demanded: true });
    };
    let read = async {
        assert!(call(Method::Read).await.unwrap_err().nothing_done());
        barrier.wait().await;
    };
    let ((), written, ()) = tokio::join!(read, call(Method::Propose), refuse);
    assert_eq!(written.unwrap(), "x");
    assert!(call(Method::Propose).await.unwrap_err().is_about_trust());
}
