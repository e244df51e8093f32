//! Runs checks against real sockets on loopback.

mod https;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use corediscover_agent_core::handle::{ProbeBoard, ProbeOrder, ProbeOrders, Replica};
use corediscover_agent_core::testing::poll;
use corediscover_catalog::health::{CheckDefinition, CheckKind};
use corediscover_catalog::state::Status;
use corediscover_host::runtime;
use corediscover_host::tasks::{Spawner, Tasks};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::dial::Dialer;
use super::http::HttpProbes;
use super::{AgentTls, CheckResult, Connectors, script, tcp, udp};

/// A `ProbeBoard` on which the test sets the checks to run and reads their results.
struct Board {
    orders: watch::Sender<ProbeOrders>,
    results: Mutex<Vec<(String, Status, String)>>,
}

impl Board {
    fn new() -> Arc<Self> {
        Arc::new(Self { orders: watch::channel(ProbeOrders::default()).0, results: Mutex::default() })
    }

    fn order(&self, id: &str, generation: u64, definition: CheckDefinition) {
        self.orders.send_modify(|orders| {
            let order = ProbeOrder { generation, definition, soon: false };
            Arc::make_mut(orders).insert(id.to_owned(), Arc::new(order));
        });
    }

    fn cancel(&self, id: &str) {
        self.orders.send_modify(|orders| _ = Arc::make_mut(orders).remove(id));
    }

    fn last(&self) -> Option<(Status, String)> {
        self.results.lock().last().map(|(_, status, output)| (*status, output.clone()))
    }
}

impl ProbeBoard for Board {
    fn orders(&self) -> watch::Receiver<ProbeOrders> {
        self.orders.subscribe()
    }

    fn output_max(&self) -> usize {
        4096
    }

    fn report(&self, check_id: &str, _generation: u64, status: Status, output: &str) {
        self.results.lock().push((check_id.to_owned(), status, output.to_owned()));
    }
}

async fn until(what: &str, probe: impl FnMut() -> bool) {
    poll(Duration::from_mins(1), what, probe).await;
}

fn definition(kind: CheckKind) -> CheckDefinition {
    CheckDefinition {
        kind,
        interval: Duration::from_millis(20),
        timeout: Some(Duration::from_mins(1)),
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        deregister_critical_service_after: None,
        output_max_size: None,
    }
}

fn http(url: &str) -> CheckKind {
    CheckKind::Http {
        url: url.to_owned(),
        method: String::new(),
        header: BTreeMap::new(),
        body: String::new(),
        disable_redirects: false,
        tls_skip_verify: false,
        tls_server_name: String::new(),
    }
}

/// Starts a server that responds to every request with `response` and records the requests.
async fn server(spawner: &Spawner, response: String) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    spawner.start_short("server", async move {
        loop {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            let mut part = [0; 4096];
            while !request.windows(4).any(|end| end == b"\r\n\r\n") {
                match connection.read(&mut part).await {
                    Ok(0) | Err(_) => break,
                    Ok(length) => request.extend_from_slice(&part[..length]),
                }
            }
            seen.lock().push(String::from_utf8_lossy(&request).into_owned());
            // The client may have closed the connection already.
            drop(connection.write_all(response.as_bytes()).await);
        }
    });
    (address, requests)
}

fn http_response(head: &str, body: &str) -> String {
    format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

fn probes() -> HttpProbes {
    probes_with(AgentTls::default())
}

fn probes_with(own: AgentTls) -> HttpProbes {
    HttpProbes::new(Arc::new(Dialer::new(own).unwrap()))
}

async fn probe(kind: &CheckKind) -> CheckResult {
    probes().probe(kind, Duration::from_mins(1), 8).await
}

fn connectors(own: AgentTls) -> Arc<Connectors> {
    Arc::new(Connectors::new(own).unwrap())
}

fn start(board: &Arc<Board>, spawner: &Spawner) -> Arc<ArcSwap<Connectors>> {
    let connectors = Arc::new(ArcSwap::new(connectors(AgentTls::default())));
    super::start(board.clone(), Arc::<Replica>::default(), 1024, connectors.clone(), spawner);
    connectors
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[tokio::test]
async fn http_codes_and_bodies_become_statuses_and_outputs() {
    let tasks = Tasks::default();
    for (head, body, status, text) in [
        ("200 OK", "fine", Status::Passing, "200 OK Output: fine"),
        ("429 Too Many Requests", "", Status::Warning, "429 Too Many Requests Output: "),
        (
            "503 Service Unavailable",
            "0123456789",
            Status::Critical,
            "503 Service Unavailable Output: 23456789",
        ),
    ] {
        let (address, requests) = server(&tasks.spawner(), http_response(head, body)).await;
        let url = format!("http://{address}/health?x=1");
        assert_eq!(probe(&http(&url)).await, (status, format!("HTTP GET {url}: {text}")));
        let request = requests.lock()[0].to_ascii_lowercase();
        assert!(request.starts_with("get /health?x=1 http/1.1\r\n"), "{request}");
        assert!(request.contains("user-agent: consul health check\r\n"), "{request}");
        assert!(request.contains("accept: text/plain, text/*, */*\r\n"), "{request}");
    }
}

#[tokio::test]
async fn malformed_and_numerous_headers_do_not_fail_a_check() {
    let tasks = Tasks::default();
    for headers in ["X-A : b", "X-A: b\r\n c", "Content Type: b", &["X-A: b"; 200].join("\r\n")] {
        let (address, _) = server(&tasks.spawner(), http_response(&format!("200 OK\r\n{headers}"), "")).await;
        let (status, output) = probe(&http(&format!("http://{address}/"))).await;
        assert_eq!(status, Status::Passing, "{headers}: {output}");
    }
}

#[tokio::test]
async fn url_without_host_means_localhost() {
    let tasks = Tasks::default();
    let (address, _) = server(&tasks.spawner(), http_response("200 OK", "fine")).await;
    let url = format!("http://{}/health", address.trim_start_matches("127.0.0.1"));
    assert_eq!(probe(&http(&url)).await, (Status::Passing, format!("HTTP GET {url}: 200 OK Output: fine")));
}

#[tokio::test]
async fn method_headers_and_body_of_a_check_are_sent() {
    let tasks = Tasks::default();
    let (address, requests) = server(&tasks.spawner(), http_response("204 No Content", "")).await;
    let kind = CheckKind::Http {
        url: format!("http://{address}/"),
        method: "PUT".to_owned(),
        header: BTreeMap::from([
            ("Host".to_owned(), vec!["web.example".to_owned()]),
            ("X-Two".to_owned(), vec!["a".to_owned(), "zürich".to_owned()]),
            ("User-Agent".to_owned(), vec!["mine".to_owned()]),
        ]),
        body: "ping".to_owned(),
        disable_redirects: false,
        tls_skip_verify: false,
        tls_server_name: String::new(),
    };
    assert_eq!(probe(&kind).await.0, Status::Passing);
    let request = requests.lock()[0].to_ascii_lowercase();
    for line in ["put / http/1.1", "host: web.example", "x-two: a", "x-two: zürich", "user-agent: mine"] {
        assert_eq!(request.matches(&format!("{line}\r\n")).count(), 1, "{line} in {request}");
    }
    assert!(!request.contains("consul"), "{request}");
}

#[tokio::test]
async fn bodyless_post_put_and_patch_send_content_length_zero() {
    let tasks = Tasks::default();
    let (address, requests) = server(&tasks.spawner(), http_response("200 OK", "")).await;
    for (method, has_length) in
        [("POST", true), ("put", true), ("PATCH", true), ("GET", false), ("DELETE", false)]
    {
        let mut kind = http(&format!("http://{address}/"));
        if let CheckKind::Http { method: wanted, .. } = &mut kind {
            method.clone_into(wanted);
        }
        assert_eq!(probe(&kind).await.0, Status::Passing);
        let request = requests.lock().pop().unwrap();
        assert!(request.starts_with(&format!("{} / ", method.to_uppercase())), "{request}");
        let lines = request.to_ascii_lowercase().matches("content-length: 0\r\n").count();
        assert_eq!(lines, usize::from(has_length), "{request}");
    }
}

#[tokio::test]
async fn redirects_are_followed_unless_disabled() {
    let tasks = Tasks::default();
    let (target, _) = server(&tasks.spawner(), http_response("200 OK", "there")).await;
    let (address, _) =
        server(&tasks.spawner(), http_response(&format!("302 Found\r\nLocation: http://{target}/"), ""))
            .await;
    let mut kind = http(&format!("http://{address}/"));
    assert_eq!(probe(&kind).await.0, Status::Passing);
    if let CheckKind::Http { disable_redirects, .. } = &mut kind {
        *disable_redirects = true;
    }
    assert_eq!(
        probe(&kind).await,
        (Status::Critical, format!("HTTP GET http://{address}/: 302 Found Output: "))
    );
}

#[tokio::test]
async fn password_in_the_url_is_not_sent_to_another_origin() {
    let tasks = Tasks::default();
    let (target, there) = server(&tasks.spawner(), http_response("200 OK", "")).await;
    let (address, here) =
        server(&tasks.spawner(), http_response(&format!("302 Found\r\nLocation: http://{target}/b"), ""))
            .await;
    assert_eq!(probe(&http(&format!("http://me:p%40ss@{address}/a"))).await.0, Status::Passing);
    let (first, second) = (here.lock()[0].clone(), there.lock()[0].clone());
    assert!(first.contains("authorization: Basic bWU6cEBzcw==\r\n"), "{first}");
    assert!(first.contains(&format!("host: {address}\r\n")), "{first}");
    assert!(!second.contains("authorization"), "{second}");
    assert!(second.contains(&format!("host: {target}\r\n")), "{second}");
    assert!(second.contains(&format!("referer: http://{address}/a\r\n")), "{second}");
}

#[tokio::test]
async fn redirect_status_determines_the_method_and_a_loop_is_critical() {
    let tasks = Tasks::default();
    for (code, next) in [(302, "GET"), (303, "GET"), (307, "POST"), (308, "POST")] {
        let (address, requests) =
            server(&tasks.spawner(), http_response(&format!("{code} Moved\r\nLocation: /again"), "")).await;
        let url = format!("http://{address}/");
        let mut kind = http(&url);
        if let CheckKind::Http { method, .. } = &mut kind {
            "POST".clone_into(method);
        }
        assert_eq!(probe(&kind).await, (Status::Critical, format!("Post \"{url}\": too many redirects")));
        let requests = requests.lock().clone();
        assert_eq!(requests.len(), 11);
        assert!(requests[1].starts_with(&format!("{next} /again ")), "{code}: {}", requests[1]);
    }
}

#[tokio::test]
async fn output_of_failed_request_names_the_cause() {
    // Bound and dropped, so this port is closed.
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let refused = format!("dial tcp {closed}: connect: connection refused");
    let url = format!("http://{closed}/");
    assert_eq!(probe(&http(&url)).await, (Status::Critical, format!("Get \"{url}\": {refused}")));
    let (dialer, wait) = (Dialer::new(AgentTls::default()).unwrap(), Duration::from_mins(1));
    let found = tcp::probe(&dialer, &closed.to_string(), None, wait).await;
    assert_eq!(found, (Status::Critical, refused));
    let no_port = tcp::probe(&dialer, "127.0.0.1", None, wait).await.1;
    assert_eq!(no_port, "dial tcp: address 127.0.0.1: missing port in address");
    let found = udp::probe(&closed.to_string(), wait).await;
    assert_eq!(found, (Status::Critical, format!("read udp {closed}: read: connection refused")));

    // The kernel accepts connections, but nothing ever responds.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    let late = probes().probe(&http(&url), Duration::from_millis(50), 8).await;
    let text = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
    assert_eq!(late, (Status::Critical, format!("Get \"{url}\": {text}")));
    for (url, scheme) in [("nope", ""), ("ftp://h/", "ftp"), ("localhost:80/x", "localhost")] {
        let text = format!("Get \"{url}\": unsupported protocol scheme \"{scheme}\"");
        assert_eq!(probe(&http(url)).await, (Status::Critical, text));
    }
}

#[test]
fn https_check_timeout_includes_dns_lookup() {
    let mut kind = http("https://localhost:1/");
    if let CheckKind::Http { tls_server_name, .. } = &mut kind {
        "web.example".clone_into(tls_server_name);
    }
    // Simulates an unresponsive name server by occupying the only blocking thread, on which lookups run.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
    runtime.unwrap().block_on(async {
        let (response, received) = std::sync::mpsc::channel::<()>();
        let silence = runtime::spawn_blocking(move || received.recv().is_err());
        let probes = probes();
        let result = probes.probe(&kind, Duration::from_millis(50), 8);
        let found =
            tokio::time::timeout(Duration::from_mins(1), result).await.expect("the check should time out");
        let text = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
        assert_eq!(found, (Status::Critical, format!("Get \"https://localhost:1/\": {text}")));
        drop(response);
        assert!(silence.await.unwrap());
    });
}

async fn run(args: &[&str], timeout: Duration, output_max: usize) -> CheckResult {
    script::probe(&words(args), timeout, output_max).await
}

#[tokio::test]
async fn script_exit_code_determines_status() {
    let wait = Duration::from_mins(1);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    // The background job runs until the test removes the directory.
    let background = "while test -d \"$0\"; do sleep 0.1; done & echo on";
    for (args, status, output) in [
        (&["sh", "-c", "echo one; echo two >&2; echo three"][..], Status::Passing, "one\ntwo\nthree\n"),
        (&["sh", "-c", "exit 1"], Status::Warning, ""),
        (&["sh", "-c", "kill -9 $$"], Status::Critical, ""),
        (&["sh", "-c", "seq 2000"], Status::Passing, "Captured 10 of 8893 bytes\n...\n1999\n2000\n"),
        // A background process keeps the pipe open, but the check does not wait for it.
        (&["sh", "-c", background, path], Status::Passing, "on\n"),
        (&["/none/x"], Status::Critical, "fork/exec /none/x: no such file or directory"),
        (
            &["no-such-program"],
            Status::Critical,
            "exec: \"no-such-program\": executable file not found in $PATH",
        ),
    ] {
        let output_max = if output.starts_with("Captured") { 10 } else { 4096 };
        assert_eq!(run(args, wait, output_max).await, (status, output.to_owned()), "{args:?}");
    }
}

#[tokio::test]
async fn script_timeout_kills_the_whole_process_group() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let script = "echo begun; sleep 600 & echo $! > \"$0/pid\"; wait";
    let read_pid = || std::fs::read_to_string(dir.path().join("pid")).unwrap_or_default();
    // On a busy machine the timeout can expire before the shell has started its background job.
    let started = async {
        loop {
            let found = run(&["sh", "-c", script, path], Duration::from_millis(300), 4096).await;
            if read_pid().ends_with('\n') {
                return found;
            }
        }
    };
    let found = tokio::time::timeout(Duration::from_mins(1), started).await.expect("the shell starts");
    let text = "Timed out (300ms) running check\n\nbegun\n".to_owned();
    assert_eq!(found, (Status::Critical, text));
    // Reading the link also fails for a zombie process, which counts as killed.
    let link = format!("/proc/{}/exe", read_pid().trim());
    until("the background job is killed", || std::fs::read_link(&link).is_err()).await;
}

#[tokio::test]
async fn runs_of_one_check_never_overlap() {
    let tasks = Tasks::default();
    let board = Board::new();
    start(&board, &tasks.spawner());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let script = "mkdir \"$0/runs\" || touch \"$0/twice\"; sleep 0.05; rmdir \"$0/runs\"";
    let kind = CheckKind::Script { args: words(&["sh", "-c", script, path]) };
    board.order("slow", 1, definition(kind));
    until("it has run several times", || board.results.lock().len() >= 5).await;
    assert!(!dir.path().join("twice").exists());
    tasks.run_until(async {}).await.unwrap();
}

#[tokio::test]
async fn checks_run_until_removed_and_pick_up_definition_changes() {
    let tasks = Tasks::default();
    let board = Board::new();
    start(&board, &tasks.spawner());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let kind = CheckKind::Tcp { address: address.clone(), tls: None };
    board.order("web", 1, definition(kind.clone()));
    let success = format!("TCP connect {address}: Success");
    until("passes", || board.last() == Some((Status::Passing, success.clone()))).await;
    drop(listener);
    until("fails", || board.last().is_some_and(|(status, _)| status == Status::Critical)).await;

    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = other.local_addr().unwrap().to_string();
    board.order("web", 2, definition(CheckKind::Tcp { address: address.clone(), tls: None }));
    let success = format!("TCP connect {address}: Success");
    until("passes again", || board.last() == Some((Status::Passing, success.clone()))).await;

    board.cancel("web");
    board.order("other", 3, definition(kind));
    until("the other runs", || board.results.lock().iter().filter(|(id, ..)| id == "other").count() >= 5)
        .await;
    let results = board.results.lock().clone();
    assert!(results[results.len() - 3..].iter().all(|(id, ..)| id == "other"), "{results:?}");
    tasks.run_until(async {}).await.unwrap();
}

#[tokio::test]
async fn failures_below_the_threshold_are_not_reported() {
    let tasks = Tasks::default();
    let board = Board::new();
    start(&board, &tasks.spawner());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kind = CheckKind::Tcp { address: listener.local_addr().unwrap().to_string(), tls: None };
    board.order("web", 1, CheckDefinition { failures_before_critical: 1_000_000, ..definition(kind) });
    until("passes", || board.last().is_some()).await;
    drop(listener);
    // A second check serves as a clock.
    let closed = CheckKind::Tcp { address: "127.0.0.1:1".to_owned(), tls: None };
    board.order("clock", 2, definition(closed));
    until("time passed", || board.results.lock().iter().filter(|(id, ..)| id == "clock").count() >= 10).await;
    let results = board.results.lock().clone();
    assert!(results.iter().all(|(id, status, _)| id != "web" || *status == Status::Passing), "{results:?}");
}
