//! Tests of the HTTP API over real sockets, with a fake agent handle.

mod acl_paths;
mod agent_paths;
mod audit;
mod blocking;
mod catalog_paths;
mod config_paths;
mod event_paths;
mod explain_paths;
mod fakes;
mod keyring_paths;
mod kv_paths;
mod listings;
mod near;
mod network_paths;
mod operator_paths;
mod permissions;
mod protected;
mod query_paths;
mod races;
mod reboot_paths;
mod revocation;
mod session_paths;
mod single_rows;
mod snapshot_paths;
mod transport;
mod txn_paths;
mod ui_paths;

use std::sync::Arc;

use corediscover_agent_core::acl::{Acl, Setup};
use corediscover_agent_core::handle::{self, AgentHandle, ClusterKeys, History, Leaving, Replica};
use corediscover_catalog::acl;
use corediscover_host::tasks::Spawner;
use corediscover_host::tls::{self, Identity, Requirements};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use self::fakes::{FakeConsensus, FakeLocal, FakeMembers};
use super::{Address, Settings, bind, run};

/// An HTTP API on its own socket, and the fakes behind it.
struct TestApi {
    address: std::net::SocketAddr,
    https: std::net::SocketAddr,
    consensus: Arc<FakeConsensus>,
    members: Arc<FakeMembers>,
    local: Arc<FakeLocal>,
    replica: Arc<Replica>,
    leaving: Leaving,
    history: History,
    keys: ClusterKeys,
    acl: Acl,
    stop: CancellationToken,
    settings: Settings,
    _tasks: Spawner,
}

impl TestApi {
    async fn start() -> Self {
        Self::start_with(Settings::default(), &[], false).await
    }

    async fn start_with(settings: Settings, more: &[Address], pretty: bool) -> Self {
        Self::start_from(settings, more, pretty, acl::Settings::default()).await
    }

    async fn start_from(settings: Settings, more: &[Address], pretty: bool, acls: acl::Settings) -> Self {
        Self::start_customized(settings, more, pretty, acls, |_, _| {}).await
    }

    /// `customize` may replace components of the agent.
    async fn start_customized(
        settings: Settings,
        more: &[Address],
        pretty: bool,
        acls: acl::Settings,
        customize: impl FnOnce(&mut AgentHandle, &FakeConsensus),
    ) -> Self {
        let replica = Arc::new(Replica::default());
        let consensus = Arc::new(FakeConsensus::new(replica.clone()));
        let members = Arc::new(FakeMembers::default());
        let local = Arc::new(FakeLocal::default());
        let (leaving, history, keys) = (Leaving::default(), History::default(), ClusterKeys::default());
        let acl = Acl::new(Setup {
            settings: acls,
            keeps_tokens: false,
            data_dir: None,
            node: "n1".into(),
            datacenter: "dc1".into(),
            replica: replica.clone(),
            consensus: consensus.clone(),
        })
        .unwrap();
        let mut agent = AgentHandle {
            federation: corediscover_agent_core::federation::Federation::default(),
            identity: Arc::new(identity(pretty)),
            replica: replica.clone(),
            consensus: consensus.clone(),
            members: members.clone(),
            local: local.clone(),
            dead_nodes: Arc::default(),
            leaving: leaving.clone(),
            history: history.clone(),
            keys: keys.clone(),
            acl: acl.clone(),
        };
        customize(&mut agent, &consensus);
        let mut addresses = vec!["127.0.0.1:0".parse().unwrap()];
        addresses.extend_from_slice(more);
        let mut listeners = bind(&addresses).await.unwrap();
        let identity = Identity::throw_away(vec!["localhost".to_owned()]).unwrap();
        let tls = tls::server(identity, Requirements::default(), "http/1.1").unwrap();
        let any_port = ["127.0.0.1:0".parse().unwrap()];
        listeners.add_https(&any_port, &tls::SharedServerConfig::new(tls)).await.unwrap();
        let https = listeners.https_addresses()[0];
        let address = listeners.addresses()[0];
        let stop = CancellationToken::new();
        let tasks = Spawner::default();
        let running = run(listeners, agent, settings.clone(), stop.clone());
        tasks.start_short("http", async move { running.await.unwrap() });
        Self {
            address,
            https,
            consensus,
            members,
            local,
            replica,
            leaving,
            history,
            keys,
            acl,
            stop,
            settings,
            _tasks: tasks,
        }
    }

    async fn connect(&self) -> Client<TcpStream> {
        Client::new(TcpStream::connect(self.address).await.unwrap())
    }

    async fn get(&self, path: &str) -> Reply {
        self.connect().await.send("GET", path, "").await
    }

    async fn put(&self, path: &str, body: &str) -> Reply {
        self.connect().await.send("PUT", path, body).await
    }

    /// Asserts status and body of a GET.
    async fn expect(&self, path: &str, status: u16, body: &str) -> Reply {
        let reply = self.get(path).await;
        assert_eq!((reply.status, reply.text()), (status, body), "GET {path}");
        reply
    }

    /// Asserts status and body of a PUT.
    async fn expect_put(&self, path: &str, sent: &str, status: u16, body: &str) -> Reply {
        let reply = self.put(path, sent).await;
        assert_eq!((reply.status, reply.text()), (status, body), "PUT {path} {sent}");
        reply
    }
}

fn identity(pretty: bool) -> handle::Identity {
    handle::Identity {
        node_id: "40e4a748-2192-161a-0510-9bf59fe950b5".into(),
        node_name: "n1".into(),
        datacenter: "dc1".into(),
        domain: "consul".into(),
        advertise: "10.0.0.1".parse().unwrap(),
        server: true,
        node_meta: [("rack".to_owned(), "7".to_owned())].into(),
        listeners: [].into(),
        pretty,
        debug_config: [("NodeName".to_owned(), "n1".into())].into(),
    }
}

/// A connection that sends one request after another.
struct Client<S> {
    stream: S,
}

/// An HTTP response.
#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Reply {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// Asserts status 200 and parses the body.
    #[track_caller]
    fn json(&self) -> serde_json::Value {
        assert_eq!(self.status, 200, "{}", self.text());
        serde_json::from_slice(&self.body).unwrap()
    }

    fn header(&self, name: &str) -> Option<&str> {
        let fields = self.head.lines().filter_map(|line| line.split_once(": "));
        fields.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    fn index(&self) -> u64 {
        self.header("X-Consul-Index").unwrap().parse().unwrap()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    fn new(stream: S) -> Self {
        Self { stream }
    }

    async fn write(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    async fn try_write(&mut self, text: &str) -> std::io::Result<()> {
        self.stream.write_all(text.as_bytes()).await
    }

    async fn send(&mut self, method: &str, path: &str, body: &str) -> Reply {
        let length =
            if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
        self.write(&format!("{method} {path} HTTP/1.1\r\nHost: test\r\n{length}\r\n{body}")).await;
        self.read(method == "HEAD").await
    }

    async fn read(&mut self, no_body: bool) -> Reply {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(self.stream.read_u8().await.expect("a complete response header"));
        }
        let head = String::from_utf8(head).unwrap();
        let status = head[9..12].parse().unwrap();
        let mut reply = Reply { status, head, body: Vec::new() };
        let length = reply.header("Content-Length").map_or(0, |length| length.parse().unwrap());
        reply.body = vec![0; if no_body { 0 } else { length }];
        self.stream.read_exact(&mut reply.body).await.unwrap();
        reply
    }

    /// Reads until the server closes the connection, with or without an error.
    async fn read_to_end(&mut self) -> String {
        let mut rest = Vec::new();
        while self.stream.read_buf(&mut rest).await.is_ok_and(|read| read > 0) {}
        String::from_utf8(rest).unwrap()
    }
}
