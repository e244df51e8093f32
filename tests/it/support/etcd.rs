//! A real etcd (Debian's package) on its own loopback address. Its data survives restarts.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::Value;

use super::machine::request;
use super::{Running, TIMEOUT, eventually, loopback};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// Finds a free port on 127.0.0.1 below the ephemeral range, which connections and the listeners of other
/// tests use.
fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // The process id separates concurrent runs.
    let first = 20_000 + (std::process::id() % 100) as u16 * 100;
    let mut ports = (0..100).map(|_| first + NEXT.fetch_add(1, Ordering::Relaxed) % 100);
    ports.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()).expect("a free port")
}

/// A running etcd; killed and removed at the end of the test.
pub(crate) struct Etcd {
    address: Ipv4Addr,
    port: u16,
    dir: tempfile::TempDir,
    serves_v2: bool,
    /// Whether clients need a certificate. The server's certificate is for 127.0.0.1.
    encrypted: bool,
    /// The names and peer URLs of all members, for `--initial-cluster`. Empty for a single-member etcd.
    members: String,
    process: Option<Running>,
}

impl Etcd {
    /// Starts an empty etcd and waits until it responds. Panics if etcd is not installed.
    pub(crate) fn start() -> Self {
        Self::new(loopback(), CLIENT_PORT, false, false)
    }

    /// Like [`Etcd::start`], with both the v2 and the v3 API.
    pub(crate) fn start_with_v2() -> Self {
        Self::new(loopback(), CLIENT_PORT, true, false)
    }

    /// Starts an etcd with both APIs that requires a client certificate from `tests/fixtures/etcd-tls`.
    pub(crate) fn start_encrypted() -> Self {
        Self::new(Ipv4Addr::LOCALHOST, free_port(), true, true)
    }

    fn new(address: Ipv4Addr, port: u16, serves_v2: bool, encrypted: bool) -> Self {
        let mut etcd = Self::prepared(address, port, serves_v2, encrypted);
        etcd.restart();
        etcd
    }

    fn prepared(address: Ipv4Addr, port: u16, serves_v2: bool, encrypted: bool) -> Self {
        let (dir, members) = (tempfile::tempdir().unwrap(), String::new());
        Self { address, port, dir, serves_v2, encrypted, members, process: None }
    }

    /// Starts a three-member etcd cluster with both APIs and waits until every member responds.
    pub(crate) fn start_three() -> [Self; 3] {
        let mut three = [(); 3].map(|()| Self::prepared(loopback(), CLIENT_PORT, true, false));
        let peers = three.each_ref().map(|one| format!("{}=http://{}:{PEER_PORT}", one.address, one.address));
        for one in &mut three {
            one.members = peers.join(",");
            one.spawn();
        }
        three.iter().for_each(Self::wait);
        three
    }

    /// The client address.
    pub(crate) fn socket(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.port))
    }

    /// The client URL.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}", if self.encrypted { "https" } else { "http" }, self.socket())
    }

    /// Kills etcd with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Restarts etcd with the same data.
    pub(crate) fn restart(&mut self) {
        self.spawn();
        self.wait();
    }

    /// Waits until etcd serves a read, which requires a quorum.
    pub(crate) fn wait(&self) {
        eventually(TIMEOUT, "etcd listens", || TcpStream::connect(self.socket()).ok());
        eventually(TIMEOUT, "etcd responds", || self.try_etcdctl(&["get", "ready"]));
    }

    fn spawn(&mut self) {
        self.kill();
        let client = self.url();
        let peer_address = if self.encrypted { loopback() } else { self.address };
        let peer = format!("http://{peer_address}:{PEER_PORT}");
        let (name, members) = if self.members.is_empty() {
            ("one".to_owned(), format!("one={peer}"))
        } else {
            (self.address.to_string(), self.members.clone())
        };
        let mut command = Command::new("etcd");
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .args(["--name", &name, "--data-dir"])
            .arg(self.dir.path().join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &members])
            // A lease must last at least one and a half election timeouts; with these settings it can last one
            // second.
            .args(["--heartbeat-interval", "50", "--election-timeout", "500"])
            .args(["--log-level", "error", "--logger", "zap"])
            .arg(format!("--enable-v2={}", self.serves_v2))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if self.encrypted {
            command.arg("--client-cert-auth").args(["--trusted-ca-file", &tls_file("ca.pem")]);
            command.args(["--cert-file", &tls_file("server.pem"), "--key-file", &tls_file("server-key.pem")]);
        }
        self.process = Some(Running::start("etcd (Debian package `etcd`)", &mut command));
    }

    /// Deletes etcd's data and restarts it.
    pub(crate) fn restart_empty(&mut self) {
        self.kill();
        std::fs::remove_dir_all(self.dir.path().join("data")).unwrap();
        self.restart();
    }

    /// Runs the real etcdctl; returns its output.
    pub(crate) fn etcdctl(&self, args: &[&str]) -> String {
        self.try_etcdctl(args).unwrap_or_else(|| panic!("etcdctl {args:?} failed"))
    }

    fn try_etcdctl(&self, args: &[&str]) -> Option<String> {
        let output = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &self.url(), "--dial-timeout", "60s", "--command-timeout", "60s"])
            .args(if self.encrypted { tls_flags() } else { Vec::new() })
            .args(args)
            .output()
            .expect("etcdctl is installed (Debian package `etcd`)");
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    /// The keys and values below a prefix, read with etcdctl.
    pub(crate) fn pairs(&self, prefix: &str) -> Vec<(String, String)> {
        let printed = self.etcdctl(&["get", "--prefix", prefix]);
        let lines: Vec<&str> = printed.lines().collect();
        lines.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect()
    }

    /// Like [`Etcd::pairs`], through the v2 API.
    pub(crate) fn pairs_v2(&self, prefix: &str) -> Vec<(String, String)> {
        let mut pairs = Vec::new();
        values(&self.get_v2(prefix)["node"], &mut pairs);
        pairs
    }

    /// The full response to a recursive read of `key` through the v2 API.
    pub(crate) fn get_v2(&self, key: &str) -> Value {
        let path = format!("/v2/keys{key}?recursive=true&quorum=true");
        let (_, _, body) = request(self.socket(), "GET", &path, b"").expect("etcd responds");
        serde_json::from_slice(&body).unwrap()
    }

    /// Writes through the v2 API, as `curl -d` does. Returns the response's status and body.
    pub(crate) fn put_v2(&self, key: &str, query: &str) -> (u16, Value) {
        let path = format!("/v2/keys{key}?{query}");
        let (status, _, body) = request(self.socket(), "PUT", &path, b"").expect("etcd responds");
        (status, serde_json::from_slice(&body).unwrap())
    }

    /// Removes a key or directory through the v2 API.
    pub(crate) fn remove_v2(&self, key: &str) {
        let path = format!("/v2/keys{key}?recursive=true");
        let (status, ..) = request(self.socket(), "DELETE", &path, b"").expect("etcd responds");
        assert_eq!(status, 200);
    }
}

/// The path of a file in `tests/fixtures/etcd-tls`.
pub(crate) fn tls_file(name: &str) -> String {
    format!("{}/tests/fixtures/etcd-tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn tls_flags() -> Vec<String> {
    [("--cacert", "ca.pem"), ("--cert", "client.pem"), ("--key", "client-key.pem")]
        .into_iter()
        .flat_map(|(flag, name)| [flag.to_owned(), tls_file(name)])
        .collect()
}

fn values(node: &Value, pairs: &mut Vec<(String, String)>) {
    if let (Some(key), Some(value)) = (node["key"].as_str(), node["value"].as_str()) {
        pairs.push((key.to_owned(), value.to_owned()));
    }
    for child in node["nodes"].as_array().into_iter().flatten() {
        values(child, pairs);
    }
}
