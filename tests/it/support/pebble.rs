//! Runs Pebble, the ACME CA for tests, with its own DNS server.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::tls::{Authority, CertificateRequest, new_authority};
use serde_json::json;

const API_PORT: u16 = 14_000;
const MANAGEMENT_PORT: u16 = 15_000;
const DNS_PORT: u16 = 8053;
const DNS_MANAGEMENT_PORT: u16 = 8055;

pub(crate) struct Pebble {
    address: Ipv4Addr,
    dir: tempfile::TempDir,
    /// The DNS server, and then the CA.
    processes: Vec<Child>,
}

impl Pebble {
    /// Prepares a CA that sends its challenges to `http_port`, and whose certificates last `lifetime` seconds.
    pub(crate) fn new(address: Ipv4Addr, http_port: u16, lifetime: u32) -> Self {
        let mut this = Self { address, dir: tempfile::tempdir().unwrap(), processes: Vec::new() };
        let write = |name: &str, text: &str| {
            write_atomic(this.file(name).as_ref(), text.as_bytes(), MODE_PRIVATE).unwrap();
        };
        let ca = new_authority("Pebble's server", 1, &[]).unwrap();
        write("ca.pem", &ca.certificate);
        write("ca-key.pem", &ca.key);
        let request = CertificateRequest {
            name: "pebble".to_owned(),
            names: Vec::new(),
            addresses: vec![address.into()],
            days: 1,
        };
        let authority =
            Authority::read(this.file("ca.pem").as_ref(), this.file("ca-key.pem").as_ref()).unwrap();
        let server = authority.sign(&request).unwrap();
        write("server.pem", &(server.certificate + &server.key));
        let config = json!({"pebble": {
            "listenAddress": this.socket(API_PORT), "managementListenAddress": this.socket(MANAGEMENT_PORT),
            "certificate": this.file("server.pem"), "privateKey": this.file("server.pem"), "httpPort": http_port,
            "certificateValidityPeriod": lifetime,
            // Since release 2.7, the lifetime is part of a profile.
            "profiles": {"default": {"validityPeriod": lifetime}},
        }});
        write("config.json", &config.to_string());
        let mut dns = Command::new("pebble-challtestsrv");
        dns.args(["-defaultIPv4=", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]);
        let help =
            Command::new("pebble-challtestsrv").arg("-h").output().expect("the package pebble is installed");
        dns.args(String::from_utf8_lossy(&help.stderr).contains("-doh ").then_some("-doh="));
        dns.args(["-dns01", &this.socket(DNS_PORT), "-management", &this.socket(DNS_MANAGEMENT_PORT)]);
        this.spawn(&mut dns, "dns.log", DNS_MANAGEMENT_PORT);
        this
    }

    /// Starts the CA, which rejects this percentage of all nonces. It has no accounts, and a new root.
    pub(crate) fn start(&mut self, rejected_nonces: u8) {
        let mut ca = Command::new("pebble");
        ca.args(["-strict", "-config", &self.file("config.json"), "-dnsserver", &self.socket(DNS_PORT)]);
        ca.env("PEBBLE_VA_NOSLEEP", "1")
            .env("PEBBLE_AUTHZREUSE", "0")
            .env("PEBBLE_WFE_NONCEREJECT", rejected_nonces.to_string());
        self.spawn(&mut ca, "ca.log", API_PORT);
        self.curl(&[
            "--output",
            &self.file("root.pem"),
            &format!("https://{}/roots/0", self.socket(MANAGEMENT_PORT)),
        ]);
    }

    pub(crate) fn stop(&mut self) {
        self.processes.drain(1..).for_each(kill);
    }

    fn spawn(&mut self, command: &mut Command, log: &str, port: u16) {
        let file = File::create(self.file(log)).unwrap();
        self.processes.push(command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap());
        let end = Instant::now() + Duration::from_mins(2);
        while TcpStream::connect((self.address, port)).is_err() {
            assert!(Instant::now() < end, "{}", fs::read_to_string(self.file(log)).unwrap());
            std::thread::park_timeout(Duration::from_millis(50));
        }
    }

    fn curl(&self, arguments: &[&str]) {
        let mut curl = Command::new("curl");
        curl.args([
            "-fsS",
            "--noproxy",
            "*",
            "--retry",
            "5",
            "--retry-connrefused",
            "--cacert",
            &self.file("ca.pem"),
        ]);
        assert!(curl.args(arguments).status().unwrap().success());
    }

    fn socket(&self, port: u16) -> String {
        format!("{}:{port}", self.address)
    }

    /// `root.pem` verifies the issued certificates.
    pub(crate) fn file(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// The flags that select this CA.
    pub(crate) fn flags(&self) -> [String; 2] {
        [
            format!("--acme-directory=https://{}/dir", self.socket(API_PORT)),
            format!("--acme-ca-file={}", self.file("ca.pem")),
        ]
    }

    /// Sets the address at which the CA validates a name.
    pub(crate) fn point(&self, name: &str, address: &str) {
        let body = json!({"host": name, "addresses": [address]}).to_string();
        for action in ["clear-a", "add-a"] {
            self.curl(&["--data", &body, &format!("http://{}/{action}", self.socket(DNS_MANAGEMENT_PORT))]);
        }
    }

    /// The number of certificates since the CA's start.
    pub(crate) fn issued(&self) -> usize {
        fs::read_to_string(self.file("ca.log")).unwrap().matches("Issued certificate serial").count()
    }
}

fn kill(mut process: Child) {
    drop(process.kill().and_then(|()| process.wait()));
}

impl Drop for Pebble {
    fn drop(&mut self) {
        self.processes.drain(..).for_each(kill);
    }
}
