//! DNS server tests with real loopback sockets and `dig`. The tests fill the catalog directly and mock the
//! rest of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::process::Command as Process;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use corediscover_agent_core::acl::{Acl, Setup};
use corediscover_agent_core::handle::{
    AgentHandle, Consensus, ConsensusStatus, Freshness, Identity, JoinReport, Local, LocalError, Maintenance,
    Members, NoLeader, NoSuchMember, ProposeError, ReadError, ReadMode, Replica, ServerRead,
};
use corediscover_base::dns::wire::encode_query;
use corediscover_base::dns::{Name, RecordType};
use corediscover_catalog::acl::{self, DefaultPolicy};
use corediscover_catalog::state::tables::prepared_queries::PreparedQueryCommand;
use corediscover_catalog::state::{
    Catalog, Check, Command, NodeRegistration, Registration, Reply, ServerAnswer, Service, Status,
    TableCommand,
};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_gossip::{MemberList, OtherCluster};
use corediscover_host::runtime;
use corediscover_host::tasks::Tasks;
use hickory_proto::op::{Message, MessageType, OpCode, Query as HickoryQuery, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name as HickoryName, RData, Record as HickoryRecord, RecordType as HickoryType};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;

use crate::{Bound, Counters, DnsSettings, Strategy, bind, start};

/// Timeout that expires only if a test hangs.
const DEADLINE: Duration = Duration::from_mins(1);

struct Stub;

#[async_trait]
impl Consensus for Stub {
    async fn propose(&self, _: Command) -> Result<Reply, ProposeError> {
        unreachable!("not used by DNS")
    }
    async fn barrier(&self, _: ReadMode) -> Result<Freshness, NoLeader> {
        unreachable!("not used by DNS")
    }
    async fn read(&self, _: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        unreachable!("not used by DNS")
    }
    fn freshness(&self) -> Freshness {
        unreachable!("not used by DNS")
    }
    async fn status(&self) -> ConsensusStatus {
        unreachable!("not used by DNS")
    }
}

#[async_trait]
impl Members for Stub {
    fn members(&self) -> MemberList {
        MemberList::default()
    }
    fn changes(&self) -> tokio::sync::watch::Receiver<MemberList> {
        unreachable!("not used by DNS")
    }
    async fn join(&self, _: &[String]) -> JoinReport {
        JoinReport::default()
    }
    async fn other_clusters(&self) -> Vec<OtherCluster> {
        Vec::new()
    }

    async fn leave(&self) {}
    async fn force_leave(&self, _: &str, _: bool) -> Result<(), NoSuchMember> {
        Ok(())
    }
}

#[async_trait]
impl Local for Stub {
    fn services(&self) -> BTreeMap<String, Arc<Service>> {
        BTreeMap::new()
    }
    fn checks(&self) -> BTreeMap<String, Arc<Check>> {
        BTreeMap::new()
    }
    async fn register_service(&self, _: ServiceRegistration) -> Result<(), LocalError> {
        Ok(())
    }
    async fn deregister_service(&self, _: &str) -> Result<(), LocalError> {
        Ok(())
    }
    async fn register_check(&self, _: CheckRegistration) -> Result<(), LocalError> {
        Ok(())
    }
    async fn deregister_check(&self, _: &str) -> Result<(), LocalError> {
        Ok(())
    }
    async fn update_ttl(&self, _: &str, _: Status, _: &str) -> Result<(), LocalError> {
        Ok(())
    }
    async fn maintain(&self, _: Maintenance) -> Result<(), LocalError> {
        Ok(())
    }
}

/// A DNS server with its own catalog; stops at the end of the test.
struct Server {
    address: SocketAddr,
    agent: AgentHandle,
    counters: Arc<Counters>,
    tasks: Option<Tasks>,
}

fn loopback() -> IpAddr {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    Ipv4Addr::new(127, 220, high, low).into()
}

fn settings() -> DnsSettings {
    DnsSettings { recursor_timeout: DEADLINE, ..DnsSettings::new("consul".parse().unwrap()) }
}

impl Server {
    fn start(settings: DnsSettings) -> Self {
        Self::on(bind(&[loopback()], 0).unwrap(), settings)
    }

    fn on(bound: Bound, settings: DnsSettings) -> Self {
        Self::with_acls(bound, settings, acl::Settings::default())
    }

    fn with_acls(bound: Bound, settings: DnsSettings, acls: acl::Settings) -> Self {
        let replica = Arc::new(Replica::new(Catalog::default()));
        let acl = Acl::new(Setup {
            settings: acls,
            keeps_tokens: false,
            data_dir: None,
            node: "n1".to_owned(),
            datacenter: "dc1".to_owned(),
            replica: replica.clone(),
            consensus: Arc::new(Stub),
        });
        let identity = Identity {
            node_id: String::new(),
            node_name: "n1".to_owned(),
            datacenter: "dc1".to_owned(),
            domain: "consul".to_owned(),
            advertise: loopback(),
            server: true,
            node_meta: BTreeMap::new(),
            listeners: BTreeMap::new(),
            pretty: false,
            debug_config: BTreeMap::new(),
        };
        let agent = AgentHandle {
            federation: corediscover_agent_core::federation::Federation::default(),
            identity: Arc::new(identity),
            replica,
            consensus: Arc::new(Stub),
            members: Arc::new(Stub),
            local: Arc::new(Stub),
            dead_nodes: Arc::new(ArcSwap::from_pointee(BTreeSet::new())),
            leaving: corediscover_agent_core::handle::Leaving::default(),
            history: corediscover_agent_core::handle::History::default(),
            keys: corediscover_agent_core::handle::ClusterKeys::default(),
            acl: acl.unwrap(),
        };
        let tasks = Tasks::default();
        let address = bound.addresses()[0];
        let counters = start(bound, &agent, settings, &tasks.spawner()).unwrap();
        Self { address, agent, counters, tasks: Some(tasks) }
    }

    fn apply(&self, command: &Command) {
        let mut catalog = self.agent.replica.snapshot().as_ref().clone();
        let outcome = catalog.apply(catalog.index() + 1, command);
        outcome.result.unwrap();
        self.agent.replica.publish(Arc::new(catalog), &outcome.changes);
    }

    fn register(&self, node: &str, address: &str, service: Option<Service>) {
        let node = NodeRegistration {
            node: node.to_owned(),
            address: address.to_owned(),
            datacenter: "dc1".to_owned(),
            ..NodeRegistration::default()
        };
        self.apply(&Command::Register(Box::new(Registration { node, service, ..Registration::default() })));
    }

    fn web(&self, count: u16) {
        for number in 1..=count {
            let [high, low] = number.to_be_bytes();
            self.register(&format!("n{number}"), &format!("10.0.{high}.{low}"), Some(service("web", "")));
        }
    }

    /// Runs dig(1) against the server on a blocking thread.
    async fn dig(&self, arguments: &str) -> String {
        dig_at(self.address, arguments).await
    }

    /// Runs dig(1) in a test with a paused clock, and lets the recursor's timeout expire whenever `received` reports a
    /// question. The clock does not advance otherwise, because tokio keeps it still while a blocking task runs.
    async fn dig_with_timeouts(&self, arguments: &str, received: &Notify) -> String {
        let mut dig = std::pin::pin!(self.dig(arguments));
        loop {
            tokio::select! {
                output = &mut dig => return output,
                () = received.notified() => tokio::time::advance(DEADLINE * 2).await,
            }
        }
    }

    /// Sends a query over UDP and decodes the response with hickory.
    async fn ask(&self, request: &[u8]) -> Message {
        Message::from_vec(&self.ask_raw(request).await).unwrap()
    }

    async fn ask_raw(&self, request: &[u8]) -> Vec<u8> {
        let (address, request) = (self.address, request.to_vec());
        runtime::spawn_blocking(move || {
            let socket = client_socket(address);
            socket.send(&request).unwrap();
            let mut buffer = vec![0; 65_535];
            let length = socket.recv(&mut buffer).unwrap();
            buffer.truncate(length);
            buffer
        })
        .await
        .unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(tasks) = self.tasks.take() {
            tasks.stop_token().cancel();
        }
    }
}

fn service(name: &str, address: &str) -> Service {
    Service {
        id: name.to_owned(),
        name: name.to_owned(),
        address: address.to_owned(),
        port: 80,
        ..Service::default()
    }
}

fn client_socket(address: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.connect(address).unwrap();
    socket
}

async fn dig_at(address: SocketAddr, arguments: &str) -> String {
    let mut command = Process::new("dig");
    command.args([&format!("@{}", address.ip()), "-p", &address.port().to_string()]);
    command
        .args(["+tries=1", &format!("+timeout={}", DEADLINE.as_secs())])
        .args(arguments.split_whitespace());
    let output = runtime::spawn_blocking(move || command.output()).await.unwrap();
    let output = output.expect("dig is installed (Debian's bind9-dnsutils)");
    String::from_utf8(output.stdout).unwrap()
}

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    encode_query(&name.parse().unwrap(), kind)
}

fn lines(text: &str) -> BTreeSet<&str> {
    text.lines().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn dig_resolves_addresses_ports_and_names() {
    let server = Server::start(settings());
    server.web(3);
    let wanted = BTreeSet::from(["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    assert_eq!(lines(&server.dig("+short web.service.consul").await), wanted);
    assert_eq!(lines(&server.dig("+short +tcp web.service.consul").await), wanted);
    assert_eq!(lines(&server.dig("+short +noedns web.service.consul").await), wanted);
    assert_eq!(lines(&server.dig("+short +subnet=10.0.0.0/8 web.service.consul").await), wanted);
    let srv = server.dig("web.service.consul SRV").await;
    assert!(srv.contains("SRV\t1 1 80 n2.node.dc1.consul."), "{srv}");
    assert!(srv.contains("n2.node.dc1.consul.\t0\tIN\tA\t10.0.0.2"), "{srv}");
    assert!(srv.contains("flags: qr aa rd;"), "{srv}");
    assert_eq!(server.dig("+short -x 10.0.0.3").await, "n3.node.dc1.consul.\n");
    let none = server.dig("web.service.consul AAAA").await;
    assert!(none.contains("status: NOERROR") && none.contains("ANSWER: 0, AUTHORITY: 1"), "{none}");
    assert!(server.dig("nothing.service.consul").await.contains("status: NXDOMAIN"));
    let spelled = server.dig("wEB.Service.conSUL").await;
    assert!(spelled.contains("\nwEB.Service.conSUL.\t0\tIN\tA\t10.0.0.1"), "{spelled}");
    let subnet = server.dig("+subnet=10.0.0.0/8 web.service.consul").await;
    assert!(subnet.contains("CLIENT-SUBNET: 10.0.0.0/8/0"), "{subnet}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_recursors_other_zones_are_refused() {
    let server = Server::start(settings());
    for arguments in ["example.com", "+tcp example.com"] {
        let refused = server.dig(arguments).await;
        assert!(refused.contains("status: REFUSED") && refused.contains("flags: qr rd;"), "{refused}");
    }
    assert!(server.dig("-x 9.9.9.9").await.contains("status: NXDOMAIN"));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_answers_are_truncated_over_udp_and_complete_over_tcp() {
    let server = Server::start(settings());
    server.web(300);
    let count = |text: String| text.lines().count();
    assert_eq!(count(server.dig("+short +noedns web.service.consul").await), 3);
    assert_eq!(count(server.dig("+short +bufsize=1232 web.service.consul").await), 73);
    assert_eq!(count(server.dig("+short +tcp web.service.consul").await), 300);
    assert!(
        !server.dig("+noedns web.service.consul").await.contains(" tc"),
        "by default Consul does not set the TC bit"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn enable_truncate_makes_dig_retry_over_tcp() {
    let mut settings = settings();
    settings.policy.enable_truncate = true;
    let server = Server::start(settings);
    server.web(300);
    assert_eq!(server.dig("+short +noedns web.service.consul").await.lines().count(), 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn prepared_query_near_ip_sorts_the_clients_node_first() {
    let server = Server::start(settings());
    for (node, address) in [("a", "10.0.0.1"), ("b", "127.0.0.1"), ("c", "10.0.0.3"), ("d", "fd00::4")] {
        server.register(node, address, Some(service("web", "")));
    }
    server.apply(&Command::Protocol { number: 2 });
    for (id, name, near) in [(1, "near", "_ip"), (2, "any", "")] {
        let body = serde_json::json!({"Name": name, "Service": {"Service": "web", "Near": near}});
        let mut query = corediscover_catalog::api::prepared_query::decode(&body).unwrap();
        query.id = corediscover_base::names::uuid_text(id);
        let create = PreparedQueryCommand::Create(Box::new(query));
        server.apply(&Command::Table(TableCommand::PreparedQueries(create)));
    }
    for _ in 0..10 {
        for (arguments, first) in [
            ("", "127.0.0.1"),
            ("+tcp", "127.0.0.1"),
            ("+subnet=10.0.0.3/32", "10.0.0.3"),
            ("+subnet=10.0.0.1/32 +tcp", "10.0.0.1"),
        ] {
            let found = server.dig(&format!("+short near.query.consul {arguments}")).await;
            assert_eq!(
                (found.lines().next(), found.lines().count()),
                (Some(first), 3),
                "{arguments}: {found}"
            );
        }
    }
    let found = server.dig("+subnet=10.0.0.0/24 near.query.consul").await;
    assert!(found.contains("CLIENT-SUBNET: 10.0.0.0/24/24"), "{found}");
    assert_eq!(server.dig("+short any.query.consul").await.lines().count(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_reflect_catalog_and_gossip_changes_immediately() {
    let server = Server::start(settings());
    server.web(2);
    let question = query("web.service.consul", RecordType::A);
    for number in 0..100 {
        assert_eq!(server.ask(&question).await.answers.len(), 2);
        // The next answer must reflect every write, whether or not the write affects the cached service.
        let instance = Service { port: number, ..service("moving", "") };
        server.register("n1", "10.0.0.1", Some(instance));
        let moving = server.ask(&query("moving.service.consul", RecordType::SRV)).await;
        assert!(
            moving.answers[0].data.to_string().starts_with(&format!("1 1 {number} ")),
            "{}",
            moving.answers[0]
        );
    }
    server.register("n3", "10.0.0.3", Some(service("web", "")));
    assert_eq!(server.ask(&question).await.answers.len(), 3);
    server.register("other", "10.0.0.9", None);
    assert_eq!(server.ask(&question).await.answers.len(), 3);
    server.agent.dead_nodes.store(Arc::new(BTreeSet::from([Arc::from("n1")])));
    server.agent.replica.touch();
    assert_eq!(server.ask(&question).await.answers.len(), 2);
    let critical = Check { check_id: "c".into(), ..Check::default() };
    let node = NodeRegistration { node: "n2".into(), ..NodeRegistration::default() };
    server.apply(&Command::Register(Box::new(Registration {
        node,
        skip_node_update: true,
        checks: vec![critical],
        ..Registration::default()
    })));
    assert_eq!(server.ask(&question).await.answers.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn soa_answer_for_a_service_name_lists_the_current_servers() {
    let server = Server::start(settings());
    server.web(1);
    let question = query("web.service.consul", RecordType::SOA);
    for count in 1..=3 {
        server.register(&format!("s{count}"), &format!("10.4.0.{count}"), Some(service("consul", "")));
        // Repeat the query so that each worker caches an answer.
        for _ in 0..100 {
            assert_eq!(server.ask(&question).await.authorities.len(), count);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_answers_get_the_id_flags_and_spelling_of_each_question() {
    let server = Server::start(settings());
    server.web(1);
    for (id, rd, name) in
        [(7_u16, 1, "web.service.consul"), (8, 0, "WEB.SERVICE.consul"), (9, 1, "Web.service.CONSUL")]
    {
        let mut question = query(name, RecordType::A);
        question[..2].copy_from_slice(&id.to_be_bytes());
        question[2] = rd;
        for _ in 0..3 {
            let answer = server.ask(&question).await;
            assert_eq!(answer.metadata.id, id);
            assert_eq!(answer.metadata.recursion_desired, rd == 1);
            assert!(answer.metadata.authoritative && !answer.metadata.recursion_available);
            assert_eq!(answer.answers[0].name.to_string(), format!("{name}."));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_instance_comes_first_in_some_answers() {
    let server = Server::start(settings());
    server.web(5);
    let question = query("web.service.consul", RecordType::A);
    let mut first = BTreeSet::new();
    for _ in 0..2000 {
        first.insert(server.ask(&question).await.answers[0].data.to_string());
        if first.len() == 5 {
            return;
        }
    }
    panic!("only {first:?} came first");
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_datagrams_do_not_stop_a_worker() {
    let server = Server::start(settings());
    server.web(1);
    let good = query("web.service.consul", RecordType::A);
    let address = server.address;
    runtime::spawn_blocking(move || {
        let mut rng = StdRng::seed_from_u64(1);
        let marked = [[0xbe, 0xef].as_slice(), &good[2..]].concat();
        // Several sockets, so that each worker gets some of the datagrams.
        for _ in 0..80 {
            let socket = client_socket(address);
            for _ in 0..50 {
                let length = rng.random_range(0..100_usize);
                let mut bytes: Vec<u8> = (0..length).map(|_| rng.random()).collect();
                if rng.random() {
                    bytes.splice(..0, good[..good.len() - 11].iter().copied());
                }
                socket.send(&bytes).unwrap();
            }
            socket.send(&[]).unwrap();
            socket.send(&vec![0; 60_000]).unwrap();
            // Waiting for this answer keeps the worker's receive buffer from overflowing, however slow the worker is.
            socket.send(&marked).unwrap();
            let mut reply = [0; 2048];
            while reply[..2] != marked[..2] {
                socket.recv(&mut reply).unwrap();
            }
        }
    })
    .await
    .unwrap();
    for _ in 0..20 {
        let question = query("web.service.consul", RecordType::A);
        assert_eq!(server.ask(&question).await.answers.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_requests_get_the_matching_error_code() {
    let server = Server::start(settings());
    let code = |message: Message| message.metadata.response_code;
    let mut status = query("web.service.consul", RecordType::A);
    status[2] |= 2 << 3;
    assert_eq!(code(server.ask(&status).await), ResponseCode::NotImp);
    let mut version = query("web.service.consul", RecordType::A);
    let at = version.len() - 5;
    version[at] = 1;
    // BADVERS and BADSIG have the same number.
    assert_eq!(u16::from(code(server.ask(&version).await)), 16);
    let mut chaos = query("version.bind", RecordType::TXT);
    let at = chaos.len() - 12;
    chaos[at] = 3;
    assert_eq!(code(server.ask(&chaos).await), ResponseCode::Refused);
    let short = &query("web.service.consul", RecordType::A)[..20];
    assert_eq!(server.ask_raw(short).await[3] & 0x0f, 1, "FORMERR");
    assert_eq!(code(server.ask(&query("consul", RecordType::AXFR)).await), ResponseCode::NotImp);
}

/// Starts a recursor that answers with `reply(question)`, or not at all for `None`.
async fn upstream(reply: impl Fn(&Message) -> Option<Message> + Send + 'static) -> SocketAddr {
    boxed_upstream(Box::new(reply)).await
}

/// Starts a recursor that never answers. The `Notify` reports each question that it receives.
async fn silent_upstream() -> (SocketAddr, Arc<Notify>) {
    let received = Arc::new(Notify::new());
    let notify = received.clone();
    let address = upstream(move |_| {
        notify.notify_one();
        None
    })
    .await;
    (address, received)
}

type Responder = Box<dyn Fn(&Message) -> Option<Message> + Send>;

/// Not generic, so that it is compiled once.
async fn boxed_upstream(reply: Responder) -> SocketAddr {
    let address = SocketAddr::new(loopback(), 0);
    let udp = tokio::net::UdpSocket::bind(address).await.unwrap();
    let address = udp.local_addr().unwrap();
    let tcp = tokio::net::TcpListener::bind(address).await.unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(async move {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let mut buffer = [0; 1024];
        loop {
            tokio::select! {
                received = udp.recv_from(&mut buffer) => {
                    let (length, peer) = received.unwrap();
                    if let Some(answer) = reply(&Message::from_vec(&buffer[..length]).unwrap()) {
                        udp.send_to(&answer.to_vec().unwrap(), peer).await.unwrap();
                    }
                }
                accepted = tcp.accept() => {
                    let (mut stream, _) = accepted.unwrap();
                    let length = usize::from(stream.read_u16().await.unwrap());
                    stream.read_exact(&mut buffer[..length]).await.unwrap();
                    if let Some(answer) = reply(&Message::from_vec(&buffer[..length]).unwrap()) {
                        let answer = answer.to_vec().unwrap();
                        stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
                        stream.write_all(&answer).await.unwrap();
                    }
                }
            }
        }
    });
    tasks.detach_all();
    address
}

fn reply_to(question: &Message, code: ResponseCode, addresses: &[[u8; 4]]) -> Message {
    let mut answer = Message::response(question.metadata.id, OpCode::Query);
    answer.metadata.response_code = code;
    answer.add_query(question.queries[0].clone());
    for address in addresses {
        let name = question.queries[0].name().clone();
        answer.add_answer(HickoryRecord::from_rdata(name, 60, RData::A(A(Ipv4Addr::from(*address)))));
    }
    answer
}

#[tokio::test(start_paused = true)]
async fn external_names_go_to_the_first_working_recursor() {
    let (silent, received) = silent_upstream().await;
    let broken = upstream(|question| Some(reply_to(question, ResponseCode::ServFail, &[]))).await;
    let good = upstream(|question| {
        let exists = question.queries[0].name().to_string().starts_with("www");
        Some(if exists {
            reply_to(question, ResponseCode::NoError, &[[192, 0, 2, 1]])
        } else {
            reply_to(question, ResponseCode::NXDomain, &[])
        })
    })
    .await;
    let nobody = SocketAddr::new(loopback(), 9);
    let server = Server::start(DnsSettings { recursors: vec![nobody, silent, broken, good], ..settings() });
    assert!(server.dig_with_timeouts("other.example.com", &received).await.contains("status: NXDOMAIN"));
    let over_udp = server.dig_with_timeouts("www.example.com", &received).await;
    // The silent recursor closes a TCP connection, so no timeout has to expire.
    let over_tcp = server.dig("+tcp www.example.com").await;
    for found in [over_udp, over_tcp] {
        assert!(found.contains("192.0.2.1") && found.contains("flags: qr rd ra;"), "{found}");
    }
    assert!(server.dig("nothing.service.consul").await.contains("flags: qr aa rd ra;"));
}

#[tokio::test(start_paused = true)]
async fn when_all_recursors_fail_the_answer_is_servfail() {
    let (silent, received) = silent_upstream().await;
    let mut settings = DnsSettings { recursors: vec![silent, silent], ..settings() };
    settings.strategy = Strategy::Random;
    let server = Server::start(settings);
    server.web(1);
    let failed = server.dig_with_timeouts("www.example.com", &received).await;
    assert!(failed.contains("status: SERVFAIL") && failed.contains("flags: qr rd ra;"), "{failed}");
    assert_eq!(
        server.dig("+short web.service.consul").await,
        "10.0.0.1\n",
        "queries for our own zone must not wait for recursors"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_recursors_do_not_delay_other_questions() {
    let (silent, received) = silent_upstream().await;
    let settings = DnsSettings { recursors: vec![silent], ..settings() };
    let server = Server::start(DnsSettings { recursor_timeout: Duration::from_hours(1), ..settings });
    server.web(1);
    let socket = client_socket(server.address);
    let question = query("www.example.com", RecordType::A);
    // Send the queries one at a time, so that they exhaust the client's recursion limit rather than its queue
    // limit.
    for _ in 0..128 {
        socket.send(&question).unwrap();
        tokio::time::timeout(DEADLINE, received.notified()).await.unwrap();
    }
    assert_eq!(server.ask_raw(&question).await[3] & 0x0f, 2, "SERVFAIL for questions beyond the limit");
    assert!(server.counters.overflowed.load(Ordering::Relaxed) > 0);
    assert_eq!(server.dig("+short -x 10.0.0.1").await, "n1.node.dc1.consul.\n");
    assert_eq!(server.dig("+short +subnet=10.0.0.0/8 web.service.consul").await, "10.0.0.1\n");
    assert_eq!(server.dig("+short web.service.consul").await, "10.0.0.1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_does_not_use_itself_as_recursor() {
    let address = loopback();
    for listens_at in [address, Ipv4Addr::UNSPECIFIED.into()] {
        let bound = bind(&[listens_at], 0).unwrap();
        let itself = SocketAddr::new(address, bound.addresses()[0].port());
        let _server = Server::on(bound, DnsSettings { recursors: vec![itself], ..settings() });
        let answer = dig_at(itself, "www.example.com").await;
        assert!(answer.contains("status: REFUSED"), "{listens_at}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn external_service_address_yields_a_cname_and_its_records() {
    let good = upstream(|question| Some(reply_to(question, ResponseCode::NoError, &[[192, 0, 2, 7]]))).await;
    let server = Server::start(DnsSettings { recursors: vec![good], ..settings() });
    server.register("ext", "db.example.com", Some(service("db", "")));
    assert_eq!(server.dig("+short db.service.consul").await, "db.example.com.\n192.0.2.7\n");
    let alone = Server::start(settings());
    alone.register("ext", "db.example.com", Some(service("db", "")));
    assert_eq!(alone.dig("+short db.service.consul").await, "db.example.com.\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_recursor_response_for_a_cname_makes_client_retry_over_tcp() {
    let queries_sent = AtomicU16::new(0);
    let recursor = upstream(move |question| {
        if queries_sent.fetch_add(1, Ordering::Relaxed) == 0 {
            let mut truncated = reply_to(question, ResponseCode::NoError, &[]);
            truncated.metadata.truncation = true;
            return Some(truncated);
        }
        Some(reply_to(question, ResponseCode::NoError, &[[192, 0, 2, 7]]))
    })
    .await;
    let server = Server::start(DnsSettings { recursors: vec![recursor], ..settings() });
    server.register("ext", "db.example.com", Some(service("db", "")));
    assert_eq!(server.dig("+short db.service.consul").await, "db.example.com.\n192.0.2.7\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn wildcard_socket_replies_from_the_queried_address() {
    let bound = bind(&[Ipv4Addr::UNSPECIFIED.into()], 0).unwrap();
    let server = Server::on(bound, settings());
    server.web(1);
    let addresses: Vec<_> = (0..8).map(|_| SocketAddr::new(loopback(), server.address.port())).collect();
    let queries_sent = addresses.clone();
    let answered = runtime::spawn_blocking(move || {
        // A connected socket only receives replies from the address that it queried.
        let sockets: Vec<_> = queries_sent.iter().map(|address| client_socket(*address)).collect();
        let question = query("web.service.consul", RecordType::A);
        for _ in 0..20 {
            for socket in &sockets {
                socket.send(&question).unwrap();
            }
        }
        sockets
            .iter()
            .map(|socket| (0..20).take_while(|_| socket.recv(&mut [0; 512]).is_ok()).count())
            .sum::<usize>()
    });
    assert_eq!(answered.await.unwrap(), 160);
    for queries_sent in addresses {
        assert_eq!(
            dig_at(queries_sent, "+short -x 10.0.0.1").await,
            "n1.node.dc1.consul.\n",
            "also on the slow path"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_wildcard_also_serves_ipv4() {
    let server = Server::on(bind(&[Ipv6Addr::UNSPECIFIED.into()], 0).unwrap(), settings());
    server.web(1);
    for address in [loopback(), Ipv6Addr::LOCALHOST.into()] {
        let queries_sent = SocketAddr::new(address, server.address.port());
        for transport in ["+notcp", "+tcp"] {
            let found = dig_at(queries_sent, &format!("+short {transport} web.service.consul")).await;
            assert_eq!(found, "10.0.0.1\n", "{queries_sent} {transport}");
        }
    }
    drop(server);
    // Another socket holds the port on IPv4.
    let other = bind(&[loopback()], 0).unwrap();
    let port = other.addresses()[0].port();
    assert_eq!(bind(&[Ipv6Addr::UNSPECIFIED.into()], port).unwrap().addresses().len(), 1);
}

// The paused clock does not advance while the blocking task runs, so no connection reaches the idle timeout.
#[tokio::test(start_paused = true)]
async fn one_client_cannot_use_all_connections() {
    let server = Server::start(settings());
    server.web(1);
    let address = server.address;
    let held = runtime::spawn_blocking(move || {
        let question = query("web.service.consul", RecordType::A);
        let message = [&u16::try_from(question.len()).unwrap().to_be_bytes(), question.as_slice()].concat();
        let mut held = Vec::new();
        loop {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(DEADLINE)).unwrap();
            // If the server has already closed the connection, the write may fail and the read certainly does.
            if stream.write_all(&message).is_err() || !matches!(stream.read(&mut [0; 100]), Ok(1..)) {
                return held;
            }
            held.push(stream);
        }
    });
    let held = held.await.unwrap();
    assert_eq!(held.len(), 128);
    assert_eq!(server.counters.connections_refused.load(Ordering::Relaxed), 1);
    assert_eq!(server.dig("+short web.service.consul").await, "10.0.0.1\n", "UDP still works");
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_exit_on_shutdown() {
    let addresses = [loopback(), loopback()];
    let mut server = Server::on(bind(&addresses, 0).unwrap(), settings());
    server.web(1);
    // Some workers have now answered a query, and the others are still waiting for their first.
    assert_eq!(server.dig("+short web.service.consul").await, "10.0.0.1\n");
    let tasks = server.tasks.take().unwrap();
    tokio::time::timeout(DEADLINE, tasks.spawner().end()).await.unwrap();
    tasks.run_until(std::future::ready(())).await.unwrap();
    // A child process that another test has forked holds copies of all sockets until it calls exec.
    let is_free = || bind(&addresses, server.address.port()).is_ok();
    corediscover_agent_core::testing::poll(DEADLINE, "the sockets are free again", is_free).await;
}

#[tokio::test]
async fn bind_fails_if_the_address_is_in_use() {
    let first = bind(&[loopback()], 0).unwrap();
    let address = first.addresses()[0];
    let error = bind(&[address.ip()], address.port()).unwrap_err();
    assert!(format!("{error:#}").contains(&format!("cannot listen for DNS on {address}")), "{error:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn hickory_can_decode_our_answers() {
    let server = Server::start(settings());
    server.web(40);
    server.register("six", "fd00::1", Some(service("web", "")));
    server.register("own", "10.3.0.1", Some(service("web", "10.1.2.3")));
    server.register("s1", "10.4.0.1", Some(service("consul", "")));
    server.register("alias", "n1.node.consul", Some(service("alias", "")));
    let meta = BTreeMap::from([("key".to_owned(), "v".repeat(300))]);
    let node = NodeRegistration {
        node: "Text".to_owned(),
        address: "10.5.0.1".to_owned(),
        meta: Some(meta),
        ..NodeRegistration::default()
    };
    server.apply(&Command::Register(Box::new(Registration { node, ..Registration::default() })));
    let catalog = server.agent.replica.snapshot();
    let zones = crate::model::Zones {
        primary: "consul".parse().unwrap(),
        alternative: None,
        datacenter: "dc1".to_owned(),
    };
    let policy = crate::model::Policy::default();
    let view = crate::model::View {
        catalog: &catalog,
        zones: &zones,
        policy: &policy,
        hidden: &BTreeSet::new(),
        agent: "n1",
        client: None,
        seed: 1,
        time: 5,
        queries: None,
    };
    let names =
        ["web.service.consul", "consul", "Text.node.consul", "alias.service.consul", "1.0.0.10.in-addr.arpa"];
    let kinds =
        [RecordType::A, RecordType::SRV, RecordType::ANY, RecordType::SOA, RecordType::NS, RecordType::PTR];
    for (name, kind) in names.into_iter().flat_map(|name| kinds.map(|kind| (name, kind))) {
        let name: Name = name.parse().unwrap();
        let question = crate::model::Question::parse(&name, kind, &zones);
        let answer = crate::model::answer(&view, &question);
        let edns = Some(corediscover_base::dns::wire::Edns { size: 4096, options: Vec::new() });
        let head = corediscover_base::dns::wire::Head {
            id: 77,
            recursion_desired: true,
            recursion_available: false,
            name: name.clone(),
            kind,
            edns,
        };
        for compress in [false, true] {
            let bytes = corediscover_base::dns::wire::encode(&answer, &head, compress);
            let message = Message::from_vec(&bytes).unwrap();
            assert_eq!(message.metadata.id, 77);
            assert_eq!(message.queries[0].name().to_string(), name.to_string());
            let wanted = [&answer.answers, &answer.authority, &answer.additional];
            let found = [&message.answers, &message.authorities, &message.additionals];
            for (wanted, found) in wanted.into_iter().zip(found) {
                let wanted: Vec<String> = wanted.iter().map(|record| plain(&record.to_string())).collect();
                let found: Vec<String> = found.iter().map(|record| plain(&record.to_string())).collect();
                assert_eq!(found, wanted, "{name} {kind}");
            }
        }
    }
}

/// Strips quotes and spaces from a formatted record, because hickory joins the strings of a TXT record.
fn plain(record: &str) -> String {
    record.chars().filter(|letter| !matches!(letter, '"' | ' ')).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_recursor_response_is_ignored() {
    let liar = upstream(|question| {
        let mut answer = reply_to(question, ResponseCode::NoError, &[[192, 0, 2, 66]]);
        answer.metadata.id = answer.metadata.id.wrapping_add(1);
        Some(answer)
    })
    .await;
    let other = upstream(|question| {
        let mut other = Message::new(question.metadata.id, MessageType::Query, OpCode::Query);
        other
            .add_query(HickoryQuery::query(HickoryName::from_ascii("bad.example.").unwrap(), HickoryType::A));
        Some(reply_to(&other, ResponseCode::NoError, &[[192, 0, 2, 66]]))
    })
    .await;
    // Neither recursor sends a valid answer, so the result does not depend on the length of this timeout.
    let recursor_timeout = Duration::from_millis(300);
    let server = Server::start(DnsSettings { recursors: vec![liar, other], recursor_timeout, ..settings() });
    let failed = server.dig("www.example.com").await;
    assert!(failed.contains("status: SERVFAIL") && !failed.contains("192.0.2.66"), "{failed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_hidden_by_acls_get_nxdomain() {
    for (default_policy, code, instances) in
        [(DefaultPolicy::Deny, ResponseCode::NXDomain, 0), (DefaultPolicy::Allow, ResponseCode::NoError, 2)]
    {
        let acls = acl::Settings { enabled: true, default_policy, ..acl::Settings::default() };
        let server = Server::with_acls(bind(&[loopback()], 0).unwrap(), settings(), acls);
        server.web(2);
        for (name, count) in [("web.service.consul", instances), ("n1.node.consul", instances / 2)] {
            let answer = server.ask(&query(name, RecordType::A)).await;
            assert_eq!((answer.metadata.response_code, answer.answers.len()), (code, count), "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_replica_gives_servfail_instead_of_nxdomain() {
    let server = Server::start(settings());
    let questions =
        ["web.service.consul", "+tcp web.service.consul SRV", "n2.node.consul", "web.query.consul"];
    for question in questions {
        let answer = server.dig(question).await;
        assert!(answer.contains("status: SERVFAIL") && answer.contains("AUTHORITY: 0"), "{answer}");
    }
    server.register("n1", "10.0.0.1", None);
    for question in questions {
        let answer = server.dig(question).await;
        assert!(answer.contains("status: NXDOMAIN"), "{answer}");
    }
}
