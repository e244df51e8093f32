//! Tests `corediscover proxy` with the real HAProxy: routing, and the effect of changes on clients.
//!
//! The tests use the first `haproxy` in `PATH`. `make test-all` runs them with each version of `tests/haproxy/fetch`.

mod acme;
mod fabio;
mod forwarding;
mod hand_over;
mod listing;
mod peers;
mod ports;
mod restart;
mod routes;
mod system;
mod versions;

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde_json::{Value, json};

use self::peers::{HttpClient, REQUEST_WAIT, head, instance};
use crate::support::etcd::tls_file;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, bare_command, corediscover, decode_output, eventually};

/// Ports of the proxy on its machine's address.
const HTTP: u16 = 8080;
const HTTPS: u16 = 8443;
const STATISTICS: u16 = 1936;

/// A proxy and its agent.
struct Proxy {
    machine: Machine,
    process: Running,
    dir: tempfile::TempDir,
}

impl Proxy {
    fn start(flags: &[&str]) -> Self {
        Self::start_with(corediscover(), [HTTP, HTTPS], flags)
    }

    /// Starts the proxy from a prepared command, on these ports for HTTP and HTTPS.
    fn start_with(command: Command, ports: [u16; 2], flags: &[&str]) -> Self {
        Self::start_at(Machine::agent("m1", &["-server", "-bootstrap"]).started(), command, ports, flags)
    }

    /// Like [`Proxy::start_with`], for the agent of `machine`.
    fn start_at(machine: Machine, command: Command, ports: [u16; 2], flags: &[&str]) -> Self {
        formed(&[&machine], 1);
        Self::launch(machine, command, ports, flags)
    }

    /// Like [`Proxy::start_at`], but does not wait for a cluster.
    fn launch(machine: Machine, mut command: Command, [http, https]: [u16; 2], flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = fs::File::create(dir.path().join("log")).unwrap();
        command.args(["proxy", "--bind", &machine.address.to_string(), "--http-port", &http.to_string()]);
        command.args([
            "--https-port",
            &https.to_string(),
            "--stats",
            &machine.socket(STATISTICS).to_string(),
        ]);
        command.args(flags).env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
        command.env("TMPDIR", dir.path());
        let process = Running::start("the proxy", command.stdout(Stdio::null()).stderr(log));
        Self { machine, process, dir }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// Registers an instance at the machine's address. `more` has additional fields for the registration.
    #[track_caller]
    fn register(&self, id: &str, name: &str, port: u16, more: Value) {
        let mut body = json!({ "ID": id, "Name": name, "Port": port, "Address": self.machine.address });
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        assert!(self.machine.put("/v1/agent/service/register", &body.to_string()), "{body}");
    }

    #[track_caller]
    fn deregister(&self, id: &str) {
        assert!(self.machine.put(&format!("/v1/agent/service/deregister/{id}"), ""));
    }

    /// Sets one of the proxy's KV entries.
    #[track_caller]
    fn configure(&self, key: &str, value: &str) {
        assert!(self.machine.put(&format!("/v1/kv/service/haproxy/{key}"), value));
    }

    fn get(&self, host: &str, path: &str) -> Option<(u16, String)> {
        HttpClient::new(self.machine.socket(HTTP)).get("", host, path)
    }

    /// Waits until the instance `name` responds, and returns the request that it received.
    #[track_caller]
    fn answers(&self, host: &str, path: &str, name: &str) -> String {
        eventually(TIMEOUT, &format!("{name} responds at http://{host}{path}: {}", self.log()), || {
            let (status, body) = self.get(host, path)?;
            let request = body.strip_prefix(name)?.strip_prefix('\n')?;
            (status == 200).then(|| request.to_owned())
        })
    }

    /// Waits until HAProxy itself responds with this status and a body that contains `text`.
    #[track_caller]
    fn refuses(&self, host: &str, status: u16, text: &str) {
        eventually(TIMEOUT, &format!("http://{host}/ returns {status}"), || {
            self.get(host, "/").filter(|(found, body)| *found == status && body.contains(text))
        });
    }

    /// Waits until all registrations so far are routed, and no old HAProxy accepts connections any more.
    fn settle(&self) {
        let registered = self.machine.get("/v1/agent/services").unwrap().as_object().unwrap().len();
        eventually(TIMEOUT, "all registrations are in the catalog", || {
            // The catalog also has the service `consul`.
            (self.machine.get("/v1/catalog/node/m1")?["Services"].as_object()?.len() > registered)
                .then_some(())
        });
        let name = format!("marker{registered}");
        self.register(&name, &name, instance(self.machine.address, &name), json!({}));
        self.answers(&name, "/", &name);
        let runs = |pid: &&Pid| {
            fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
        };
        eventually(TIMEOUT, "only one HAProxy runs", || {
            (self.children().iter().filter(runs).count() == 1).then_some(())
        });
    }

    /// The PID of the proxy's child process, which runs HAProxy.
    fn haproxy(&self) -> Option<Pid> {
        self.children().first().copied()
    }

    /// The PIDs of all child processes. After a reload, they can include the old HAProxy.
    fn children(&self) -> Vec<Pid> {
        // /proc lists children per thread.
        let tasks = fs::read_dir(format!("/proc/{}/task", self.process.id())).into_iter().flatten();
        let lists = tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
        let list: String = lists.collect();
        list.split_whitespace().map(|pid| Pid::from_raw(pid.parse().unwrap())).collect()
    }
}

/// Writes a certificate and its key into one file, as HAProxy expects them.
fn write_certificate(path: &Path) {
    let parts = ["server.pem", "server-key.pem"].map(|name| fs::read(tls_file(name)).unwrap());
    write_atomic(path, &parts.concat(), MODE_PRIVATE).unwrap();
}

/// Runs `curl` and returns the response body.
#[track_caller]
fn curl(arguments: &[&str]) -> String {
    let (code, text, errors) =
        decode_output(&bare_command("curl").args(["-sSk"]).args(arguments).output().unwrap());
    assert_eq!(code, 0, "{arguments:?}: {errors}");
    text
}

#[test]
fn services_are_reached_by_name_port_and_tags_in_any_domain() {
    let proxy = Proxy::start(&[]);
    let address = proxy.machine.address;
    proxy.register("m1:web:80", "Web", instance(address, "one"), json!({}));
    let request = proxy.answers("web-80.t2.example.com", "/a?b", "one");
    assert!(request.starts_with("GET /a?b HTTP/1.1\r\n"), "{request}");
    for header in ["x-forwarded-for: 127.", "x-forwarded-proto: http\r\n", "x-forwarded-port: 8080\r\n"] {
        assert!(request.contains(header), "{header}: {request}");
    }
    for host in ["web", "WEB.T1.Example.com:8080", "web.service.consul."] {
        proxy.answers(host, "/", "one");
    }
    proxy.refuses("other.example.com", 404, "No service has this name");

    // A second instance on the same node also receives requests.
    proxy.register("m1:web-2:80", "Web", instance(address, "two"), json!({}));
    proxy.answers("web.example.com", "/", "two");
    proxy.answers("web.example.com", "/", "one");

    let port = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
    let tags = [
        "urlprefix-shop.example.com/api strip=/api".to_owned(),
        format!("urlprefix-:{port} proto=tcp"),
        "urlprefix-/x register=shop".to_owned(),
    ];
    proxy.register("shop", "shop", instance(address, "shop"), json!({ "Tags": tags }));
    let request = proxy.answers("shop.example.com", "/api/cart", "shop");
    assert!(request.starts_with("GET /cart HTTP/1.1\r\n"), "{request}");
    let (_, body) = HttpClient::new((address, port).into()).get("", "any", "/").unwrap();
    assert!(body.starts_with("shop\nGET / "), "{body}");
    eventually(TIMEOUT, "the unsupported option is logged", || {
        proxy.log().contains("`register=shop` is not supported").then_some(())
    });

    let check = json!({ "Check": { "CheckID": "ill", "TTL": "1h", "Status": "critical" } });
    proxy.register("ill", "ill", instance(address, "ill"), check);
    proxy.refuses("ill.example.com", 503, "No healthy instance");
    assert!(proxy.machine.put("/v1/agent/check/pass/ill", ""));
    proxy.answers("ill.example.com", "/", "ill");

    let statistics = proxy.machine.socket(STATISTICS);
    let metrics = curl(&[&format!("http://{statistics}/metrics")]);
    assert!(metrics.contains(r#"proxy="shop""#), "{metrics}");
    assert!(curl(&[&format!("http://{statistics}/")]).contains(">shop<"));
}

#[test]
fn no_request_fails_while_instances_and_services_come_and_go() {
    const CHANGES: usize = 100;
    let proxy = Proxy::start(&[]);
    let address = proxy.machine.address;
    let ports: Vec<u16> = (0..4).map(|number| instance(address, &format!("web-{number}"))).collect();
    let name = |change: usize| format!("web-{}", change % ports.len());
    // Register an instance on a port where nothing listens.
    let nobody = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
    proxy.register("dead", "web", nobody, json!({}));
    proxy.register(&name(0), "web", ports[0], json!({}));
    proxy.answers("web.example.com", "/", "web-0");

    let (stop, requests) = (AtomicBool::new(false), AtomicUsize::new(0));
    let visit = |keeps: bool| {
        let mut visitor = HttpClient::new(proxy.machine.socket(HTTP));
        while !stop.load(Ordering::Relaxed) {
            let answer = visitor.get("", "web.example.com", "/");
            assert_eq!(answer.as_ref().map(|(status, _)| *status), Some(200), "{answer:?}");
            requests.fetch_add(1, Ordering::Relaxed);
            if !keeps {
                visitor.connection = None;
            }
        }
    };
    std::thread::scope(|scope| {
        let visitors = [true, true, false, false].map(|keeps| scope.spawn(move || visit(keeps)));
        let changes = scope.spawn(|| {
            for change in 1..=CHANGES {
                if change % 40 == 0 {
                    let extra = format!("extra-{change}");
                    proxy.register(&extra, &extra, ports[0], json!({}));
                    proxy.answers(&extra, "/", "web-0");
                }
                proxy.register(&name(change), "web", ports[change % ports.len()], json!({}));
                proxy.deregister(&name(change - 1));
                eventually(TIMEOUT, "the requests keep up with the changes", || {
                    (requests.load(Ordering::Relaxed) > change).then_some(())
                });
            }
            proxy.answers("web.example.com", "/", &name(CHANGES));
        });
        let changed = changes.join();
        stop.store(true, Ordering::Relaxed);
        for visitor in visitors {
            visitor.join().expect("every request succeeds");
        }
        changed.expect("the proxy applies all changes");
    });
    let configurations = proxy.log().matches("serves configuration ").count();
    assert!((3..=6).contains(&configurations), "only new services need a reload: {}", proxy.log());
}

#[test]
fn dropped_get_is_retried_on_another_instance_unless_disabled() {
    for (flags, wanted) in [(&[][..], &[200][..]), (&["--no-resend"], &[200, 502])] {
        let proxy = Proxy::start(flags);
        let address = proxy.machine.address;
        let nobody = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
        let dropping = TcpListener::bind((address, 0)).unwrap();
        proxy.register("refuses", "web", nobody, json!({}));
        proxy.register("drops", "web", dropping.local_addr().unwrap().port(), json!({}));
        std::thread::spawn(move || {
            for stream in dropping.incoming() {
                head(&mut BufReader::new(stream.unwrap()));
            }
        });
        // The working instance reaches the catalog last, so its first response shows that the proxy has all three.
        eventually(TIMEOUT, "both broken instances are in the catalog", || {
            (proxy.machine.get("/v1/catalog/service/web")?.as_array()?.len() == 2).then_some(())
        });
        proxy.register("answers", "web", instance(address, "web"), json!({}));
        proxy.answers("web", "/", "web");
        let statuses: BTreeSet<u16> = (0..12).map(|_| proxy.get("web", "/").unwrap().0).collect();
        assert_eq!(Vec::from_iter(statuses), wanted, "{flags:?}");
    }
}

#[test]
fn rejected_configuration_does_not_replace_the_working_one() {
    let dir = tempfile::tempdir().unwrap();
    let certificate = dir.path().join("web.pem");
    write_certificate(&certificate);
    let proxy = Proxy::start(&["--certificate", certificate.to_str().unwrap()]);
    let address = proxy.machine.address;
    proxy.register("web", "web", instance(address, "web"), json!({}));
    proxy.answers("web", "/", "web");
    let url = format!("https://{}/", proxy.machine.socket(HTTPS));
    let secure = || curl(&["-H", "Host: web", &url]);
    assert!(secure().contains("x-forwarded-proto: https"), "{}", secure());

    write_atomic(&certificate, b"not a certificate\n", MODE_PRIVATE).unwrap();
    proxy.register("new", "new", instance(address, "new"), json!({}));
    eventually(TIMEOUT, "HAProxy rejects the configuration", || {
        proxy.log().contains("HAProxy rejected its configuration").then_some(())
    });
    assert!(proxy.log().contains("web.pem"), "{}", proxy.log());
    proxy.answers("web", "/", "web");
    assert!(secure().starts_with("web\n"));
    proxy.refuses("new", 404, "No service has this name");

    let restricted = json!({ "Tags": ["urlprefix-/a allow=ip:127.0.0.0/8"] });
    proxy.register("web", "web", instance(address, "web"), restricted);
    proxy.refuses("web", 403, "This service is closed");

    write_certificate(&certificate);
    proxy.process.signal(Signal::SIGHUP);
    proxy.answers("new", "/", "new");
    proxy.settle();
    assert!(secure().starts_with("web\n"));
}

#[test]
fn websockets_survive_a_reload_and_http2_works_end_to_end() {
    let proxy = Proxy::start(&["--accept-proxy"]);
    let address = proxy.machine.address;
    proxy.register("web", "web", instance(address, "web"), json!({}));
    let from = "PROXY TCP4 192.0.2.7 192.0.2.1 1234 80\r\n";
    let visit = |host: &str| HttpClient::new(proxy.machine.socket(HTTP)).get(from, host, "/");
    let (_, body) = eventually(TIMEOUT, "web responds", || visit("web").filter(|(status, _)| *status == 200));
    assert!(body.contains("x-forwarded-for: 192.0.2.7\r\n"), "{body}");

    let mut socket = BufReader::new(TcpStream::connect(proxy.machine.socket(HTTP)).unwrap());
    socket.get_ref().set_read_timeout(Some(REQUEST_WAIT)).unwrap();
    // The key and its accept value are the example from RFC 6455.
    let upgrade = "GET / HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
    socket.get_mut().write_all(format!("{from}{upgrade}").as_bytes()).unwrap();
    let answer = head(&mut socket).unwrap();
    assert!(answer.starts_with("HTTP/1.1 101 "), "{answer}");
    let mut echo = |sent: &[u8; 4]| {
        let mut heard = [0; 4];
        socket.get_mut().write_all(sent).unwrap();
        socket.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, sent);
    };
    echo(b"ping");

    // Start an instance that only supports HTTP/2.
    let port = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
    let config = format!(
        "defaults\n  mode http\n  timeout client 2m\nfrontend greeter\n  bind {address}:{port} proto h2\n  \
         http-request return status 200 content-type text/plain lf-string %[req.ver]\n"
    );
    let file = proxy.dir.path().join("greeter.cfg");
    write_atomic(&file, config.as_bytes(), MODE_PRIVATE).unwrap();
    let _greeter =
        Running::start("an instance", bare_command("haproxy").args(["-q", "-db", "-f"]).arg(&file));
    proxy.register("greeter", "greeter", port, json!({ "Tags": ["grpc"] }));
    eventually(TIMEOUT, "the new service responds", || visit("greeter").filter(|(_, body)| body == "2.0"));
    let url = format!("http://{}/", proxy.machine.socket(HTTP));
    let line = [
        "--http2-prior-knowledge",
        "--haproxy-protocol",
        "-H",
        "Host: greeter",
        "-w",
        " %{http_version}",
        &url,
    ];
    assert_eq!(curl(&line), "2.0 2");
    echo(b"pong");
}

#[test]
fn haproxy_is_restarted_after_a_crash_and_exits_with_the_proxy() {
    let mut proxy = Proxy::start(&[]);
    let port = instance(proxy.machine.address, "web");
    proxy.register("web", "web", port, json!({}));
    proxy.answers("web", "/", "web");
    // HAProxy responds slightly before the proxy notices that it has started, and a failed first start is
    // fatal.
    eventually(TIMEOUT, "the proxy logs that HAProxy has started", || {
        proxy.log().contains("HAProxy serves").then_some(())
    });
    let first = proxy.haproxy().unwrap();
    nix::sys::signal::kill(first, Signal::SIGKILL).unwrap();
    eventually(TIMEOUT, "HAProxy is restarted", || proxy.haproxy().filter(|pid| *pid != first));
    proxy.answers("web", "/", "web");

    let address = proxy.machine.socket(HTTP);
    let is_free = || TcpListener::bind(address).ok();
    proxy.process.kill();
    eventually(TIMEOUT, "the port is free after SIGKILL", is_free);
    let mut proxy = Proxy::start(&[]);
    let address = proxy.machine.socket(HTTP);
    proxy.refuses("web", 404, "");
    proxy.process.signal(Signal::SIGTERM);
    assert_eq!(proxy.process.exit_code(TIMEOUT), Some(0), "{}", proxy.log());
    TcpListener::bind(address).expect("the port is free after SIGTERM");
}

/// Runs a command that must exit with status 1, and returns its stderr.
#[track_caller]
fn refused(command: &mut Command) -> String {
    let (code, _, errors) = decode_output(&command.output().unwrap());
    assert_eq!(code, 1, "{errors}");
    errors
}
