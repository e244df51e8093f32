//! The server side: accepts connections, exchanges the handshake, and passes requests to their handlers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;

use anyhow::Context as _;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use corediscover_agent_core::codec::encode;
use corediscover_agent_core::connection_limits::{Connections, Slot};
use corediscover_agent_core::telemetry::{RPC_ACCEPT, RPC_ERROR, RPC_QUERY, RPC_REQUEST};
use corediscover_base::address::networks::Network;
use corediscover_base::names::ClusterId;
use corediscover_host::interfaces::not_bound;
use corediscover_host::net;
use corediscover_host::net::Stream;
use corediscover_host::runtime::{Boxed, boxed};
use corediscover_host::tasks::Spawner;
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::frame::{
    CLOSING_ID, DRAIN_TIME_MAX, FRAMES_WAITING_MAX, Frame, KIND_CANCEL, KIND_END, KIND_ERROR, KIND_MORE,
    KIND_RESPONSE, PART_BYTES, RESPONSE_BYTES_MAX, in_time, read, write_all,
};
use super::handshake::{Established, accept};
use super::{Answer, Handler, Hello, Identity, Method, RemoteError, Request, RpcError, enrollment};

/// Maximum number of connections from machines that are not servers. A client has two, so 1,000 clients have
/// 2,000 when only one server is left. After a power failure of all machines, as many dead connections may
/// remain until the kernel closes them.
const CONNECTIONS_MAX: usize = 4096;
/// Number of connections reserved for known servers. A server has up to four: for forwarded requests,
/// entries, heartbeats and snapshots. All connections allowed here and in the HTTP API together use a third
/// of the 65,536 file descriptors that our systemd units allow.
const CONNECTIONS_OF_SERVERS_MAX: usize = 256;
/// Maximum number of connections from one address (Consul's `rpc_max_conns_per_client`): enough for a few
/// agents behind one address, including connections that they have lost without closing.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 100;
/// Maximum number of requests in flight on one connection, including blocking KV reads.
const REQUESTS_MAX: usize = 4096;
/// Delay after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);
const KEY_CHANGED: &str = "the cluster's key has changed";

/// Selects the handler of a request. Handlers are added while the agent starts, before or after it listens.
#[derive(Default)]
pub struct Router {
    bootstrap: ArcSwapOption<Box<dyn Handler>>,
    promises: ArcSwapOption<Box<dyn Handler>>,
    federation: ArcSwapOption<Box<dyn Handler>>,
    consensus: ArcSwapOption<Box<dyn Handler>>,
}

impl Router {
    /// Sets the handler of [`Method::Birth`].
    pub fn set_birth(&self, handler: impl Handler) {
        self.bootstrap.store(Some(Arc::new(Box::new(handler))));
    }

    /// Sets the handler of [`Method::Promise`].
    pub fn set_promises(&self, handler: impl Handler) {
        self.promises.store(Some(Arc::new(Box::new(handler))));
    }

    /// Sets the handler of [`Method::FederatedRead`] and [`Method::FederatedWrite`].
    pub fn set_federation(&self, handler: impl Handler) {
        self.federation.store(Some(Arc::new(Box::new(handler))));
    }

    /// Sets the handler of all other methods.
    pub fn set_consensus(&self, handler: impl Handler) {
        self.consensus.store(Some(Arc::new(Box::new(handler))));
    }

    /// Whether a known server of our cluster has this address.
    fn knows_server_at(&self, address: IpAddr) -> bool {
        self.consensus.load().as_ref().is_some_and(|handler| handler.knows_server_at(address))
    }

    /// Our cluster, if it has committed an entry.
    fn formed(&self) -> Option<ClusterId> {
        self.consensus.load().as_ref().and_then(|handler| handler.formed())
    }

    async fn call(&self, peer: &Hello, request: Request) -> Answer {
        let slot = match request.method {
            Method::Birth => &self.bootstrap,
            Method::Promise => &self.promises,
            Method::FederatedRead | Method::FederatedWrite => &self.federation,
            _ => &self.consensus,
        };
        let handler = slot.load_full();
        match handler {
            Some(handler) => handler.call(peer, request).await,
            None => Answer::One(Err(RemoteError::Unavailable(format!("{:?}", request.method)))),
        }
    }
}

/// A bound RPC port.
pub struct Listener {
    socket: net::Listener,
    identity: Arc<Identity>,
    router: Arc<Router>,
    servers: Connections,
    others: Connections,
    per_address_max: usize,
    /// The networks from which connections are accepted; all if empty.
    allowed: Vec<Network>,
}

impl Listener {
    /// Overrides the per-address connection limit, if one is given.
    #[must_use]
    pub fn limited(self, per_address_max: Option<usize>) -> Self {
        Self { per_address_max: per_address_max.unwrap_or(self.per_address_max), ..self }
    }

    /// Accepts connections only from these networks, if any are given.
    #[must_use]
    pub fn restricted_to(self, allowed: Vec<Network>) -> Self {
        Self { allowed, ..self }
    }

    fn allows(&self, address: IpAddr) -> bool {
        self.allowed.is_empty() || self.allowed.iter().any(|network| network.contains(address.to_canonical()))
    }

    /// Binds the port. Requests are served only once [`Listener::run`] is called.
    ///
    /// # Errors
    /// If the address is in use or does not exist on this machine.
    pub async fn bind(
        address: SocketAddr,
        identity: Arc<Identity>,
        router: Arc<Router>,
    ) -> anyhow::Result<Self> {
        let socket = identity
            .network()
            .listen(address)
            .await
            .map_err(|error| not_bound(address.ip(), error, "is another agent running on this address?"))
            .with_context(|| format!("cannot listen for server RPC on {address}"))?;
        Ok(Self {
            socket,
            identity,
            router,
            servers: Connections::default(),
            others: Connections::default(),
            per_address_max: CONNECTIONS_PER_ADDRESS_MAX,
            allowed: Vec::new(),
        })
    }

    /// The bound address, with the port that the system chose if port 0 was requested.
    ///
    /// # Errors
    /// If the socket's local address cannot be read.
    pub fn address(&self) -> std::io::Result<SocketAddr> {
        self.socket.address()
    }

    /// Accepts connections until the process stops.
    ///
    /// # Errors
    /// Never fails; tasks return a `Result`.
    pub fn run(self, spawner: Spawner) -> Boxed<'static, anyhow::Result<()>> {
        boxed(async move {
            let stop = spawner.stop_token();
            let mut refused: u64 = 0;
            loop {
                let accepted = tokio::select! {
                    biased;
                    () = stop.cancelled() => return Ok(()),
                    accepted = self.socket.accept() => accepted,
                };
                match accepted {
                    Ok((_, from)) if !self.allows(from.ip()) => {
                        tracing::debug!(%from, "refusing a connection from outside serf_wan_allowed_cidrs");
                    }
                    Ok((stream, from)) => {
                        if let Some(slot) = self.slot_for(from.ip().to_canonical()) {
                            RPC_ACCEPT.count();
                            self.start(stream, from, slot, &spawner);
                            continue;
                        }
                        refused += 1;
                        // Log at powers of two, so that the first refusal is logged at once but a flood does not
                        // fill the log.
                        if refused.is_power_of_two() {
                            let hint = "`ss -tn` shows which machine holds the connections";
                            tracing::warn!(%from, times = refused, hint, "refusing an RPC connection: too many are open");
                        }
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept an RPC connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        })
    }

    fn slot_for(&self, address: IpAddr) -> Option<Arc<Slot>> {
        let (connections, total) = if self.router.knows_server_at(address) {
            (&self.servers, CONNECTIONS_OF_SERVERS_MAX)
        } else {
            (&self.others, CONNECTIONS_MAX)
        };
        connections.admit_replacing_idle(Some(address), self.per_address_max, total)
    }

    fn start(&self, stream: Stream, from: SocketAddr, slot: Arc<Slot>, spawner: &Spawner) {
        let (identity, router) = (Arc::clone(&self.identity), Arc::clone(&self.router));
        spawner.start_short("rpc peer", async move {
            let ended = tokio::select! {
                biased;
                // A request sent at this very moment fails, and the client repeats it on a new connection.
                () = slot.closed_for_another() => Err(RpcError::Lost("closed in favour of a newer connection".to_owned())),
                ended = serve(stream, &identity, &router, &slot) => ended,
            };
            match ended {
                Ok(()) => {}
                Err(error @ RpcError::Refused(_)) => tracing::warn!(%from, %error, "rejected an incoming RPC connection"),
                Err(error) if error.is_lasting() => {
                    identity.encryption().note(from.ip(), Some(&error));
                }
                Err(error) => tracing::debug!(%from, %error, "an RPC connection ended"),
            }
        });
    }
}

async fn serve(
    mut stream: Stream,
    identity: &Identity,
    router: &Router,
    slot: &Slot,
) -> Result<(), RpcError> {
    let lost = |error: std::io::Error| RpcError::Lost(error.to_string());
    if !identity.is_wan
        && let Some(issuer) = identity.encryption().issuer()
        && in_time(async { stream.first_byte().await.map_err(lost) }).await? == enrollment::MARKER
    {
        return Box::pin(enrollment::serve(stream, identity, &*issuer)).await;
    }
    // Boxed, because the handshake future is much larger than the rest.
    let met = Box::pin(accept(stream, identity, || router.formed())).await?;
    let Established { peer, ground, mut reader, writer } = met;
    let (out, frames) = mpsc::channel(FRAMES_WAITING_MAX);
    let draining = CancellationToken::new();
    let answering = async {
        let mut under_way = FuturesUnordered::new();
        let mut aborts: BTreeMap<u64, (AbortHandle, bool)> = BTreeMap::new();
        let mut voided = pin!(draining.cancelled());
        let mut refusal = None;
        loop {
            tokio::select! {
                biased;
                () = &mut voided, if refusal.is_none() => {
                    let reason = refusal.insert(RemoteError::Unavailable(KEY_CHANGED.to_owned()));
                    send(&out, Frame { id: CLOSING_ID, kind: KIND_END, body: Bytes::new() }).await;
                    // The peer is no longer trusted, so it receives only the results of its writes.
                    for (id, (abort, _)) in aborts.iter().filter(|(_, (_, is_write))| !is_write) {
                        abort.abort();
                        send(&out, error(*id, reason)).await;
                    }
                }
                Some((id, _)) = under_way.next() => {
                    aborts.remove(&id);
                    if under_way.is_empty() { slot.end(); }
                }
                frame = read(&mut reader) => {
                    let Some(frame) = frame.map_err(lost)? else { return Ok(()) };
                    if frame.kind == KIND_CANCEL {
                        if let Some((abort, _)) = aborts.remove(&frame.id) { abort.abort(); }
                        continue;
                    }
                    if let Some(reason) = &refusal {
                        send(&out, error(frame.id, reason)).await;
                        continue;
                    }
                    if under_way.len() >= REQUESTS_MAX {
                        send(&out, error(frame.id, &RemoteError::Busy)).await;
                        continue;
                    }
                    if under_way.is_empty() { slot.begin(); }
                    let (abort, registration) = AbortHandle::new_pair();
                    aborts.insert(frame.id, (abort, Method::from_byte(frame.kind).is_some_and(Method::is_write)));
                    let id = frame.id;
                    let work = Abortable::new(respond(router, &peer, frame, &out), registration);
                    under_way.push(async move { (id, work.await) });
                }
            }
        }
    };
    let drained = async {
        identity.encryption().until_void(ground).await;
        draining.cancel();
        tokio::time::sleep(DRAIN_TIME_MAX).await;
    };
    tokio::select! {
        biased;
        () = drained => Err(RpcError::Lost(KEY_CHANGED.to_owned())),
        ended = answering => ended,
        written = write_all(frames, writer, || slot.is_busy()) => written.map_err(lost),
    }
}

async fn respond(router: &Router, peer: &Hello, frame: Frame, out: &mpsc::Sender<Frame>) {
    let id = frame.id;
    let Some(method) = Method::from_byte(frame.kind) else {
        let unknown = RemoteError::Unavailable(format!("method {}", frame.kind));
        return send(out, error(id, &unknown)).await;
    };
    let response = router.call(peer, Request { method, body: frame.body }).await;
    if !method.is_raft() {
        RPC_REQUEST.count();
        RPC_QUERY.add(method.is_read().into());
        RPC_ERROR.add(matches!(response, Answer::One(Err(_))).into());
    }
    match response {
        Answer::One(Ok(body)) if body.len() > RESPONSE_BYTES_MAX => {
            let reason = format!("a response of {} bytes is too long", body.len());
            send(out, error(id, &RemoteError::Failed(reason))).await;
        }
        Answer::One(Ok(mut body)) => {
            while body.len() > PART_BYTES {
                send(out, Frame { id, kind: KIND_MORE, body: body.split_to(PART_BYTES) }).await;
            }
            send(out, Frame { id, kind: KIND_RESPONSE, body }).await;
        }
        Answer::One(Err(reason)) => send(out, error(id, &reason)).await,
        Answer::Many(mut stream) => {
            while let Some(body) = stream.recv().await {
                send(out, Frame { id, kind: KIND_MORE, body }).await;
            }
            send(out, Frame { id, kind: KIND_END, body: Bytes::new() }).await;
        }
    }
}

fn error(id: u64, reason: &RemoteError) -> Frame {
    let body = encode(reason).unwrap_or_default();
    Frame { id, kind: KIND_ERROR, body }
}

async fn send(out: &mpsc::Sender<Frame>, frame: Frame) {
    // If the queue is closed, the connection has failed, and all work for it ends too.
    drop(out.send(frame).await);
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::Bytes;
    use corediscover_host::tasks::Tasks;

    use super::{CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS_MAX, Listener, Router};
    use crate::rpc::{Answer, Connection, Handler, Hello, Identity, Method, Request};

    const SERVER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 1));

    struct KnownServerEcho;

    #[async_trait]
    impl Handler for KnownServerEcho {
        async fn call(&self, _peer: &Hello, request: Request) -> Answer {
            Answer::One(Ok(request.body))
        }

        fn knows_server_at(&self, address: IpAddr) -> bool {
            address == SERVER
        }
    }

    async fn listener() -> Listener {
        let router = Arc::new(Router::default());
        router.set_consensus(KnownServerEcho);
        Listener::bind("127.81.0.6:0".parse().unwrap(), Identity::new(1, "one", None), router).await.unwrap()
    }

    #[tokio::test]
    async fn servers_can_connect_when_all_other_slots_are_busy() {
        let listener = listener().await;
        let clients = (0..CONNECTIONS_MAX).map(|number| {
            let [_, _, high, low] = u32::try_from(number).unwrap().to_be_bytes();
            let slot = listener.slot_for([10, 2, high, low].into()).unwrap();
            slot.begin();
            slot
        });
        let clients: Vec<_> = clients.collect();
        assert!(listener.slot_for([10, 3, 0, 1].into()).is_none());
        assert!(listener.slot_for(SERVER).is_some());
        drop(clients);
        assert!(listener.slot_for([10, 3, 0, 1].into()).is_some());
    }

    #[tokio::test]
    async fn an_address_at_its_limit_loses_its_least_recently_used_connection() {
        let (listener, tasks) = (listener().await, Tasks::default());
        let address = listener.address().unwrap();
        tasks.start("listener", listener.run(tasks.spawner()));
        let identity = Identity::new(2, "two", None);
        let wait = std::time::Duration::from_mins(1);
        let mut open = Vec::new();
        for _ in 0..CONNECTIONS_PER_ADDRESS_MAX {
            open.push(Connection::open(address, &identity, &tasks.spawner()).await.unwrap());
        }
        open[0].call(Method::Propose, Bytes::from("x"), wait).await.unwrap();
        let newest = Connection::open(address, &identity, &tasks.spawner()).await.unwrap();
        assert_eq!(newest.call(Method::Propose, Bytes::from("y"), wait).await.unwrap(), "y");
        assert!(
            open[1].call(Method::Propose, Bytes::from("z"), wait).await.is_err(),
            "the connection was evicted"
        );
        assert_eq!(open[0].call(Method::Propose, Bytes::from("z"), wait).await.unwrap(), "z");
    }
}
