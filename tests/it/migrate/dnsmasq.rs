//! A machine's dnsmasq with the configuration of docs/migrate.md, and a program that keeps looking up names through it.

use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;

use crate::support::machine::TIMEOUT;
use crate::support::{Running, eventually};

/// The defaults of glibc's resolver.
const ATTEMPTS: usize = 2;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The lines of the manual's dnsmasq configuration.
pub(super) fn documented(own: Ipv4Addr, spare: Ipv4Addr) -> Vec<String> {
    let block = include_str!("../../../docs/migrate.md").split_once("```ini\n").unwrap().1;
    let lines = block.lines().take_while(|line| *line != "```");
    lines
        .map(|line| line.replace("127.0.0.1#", &format!("{own}#")).replace("10.0.0.9#", &format!("{spare}#")))
        .collect()
}

pub(super) fn look_up(server: (Ipv4Addr, u16), name: &str) -> Result<(), String> {
    let mut query = Message::query();
    query.add_query(Query::query(format!("{name}.consul.").parse().unwrap(), RecordType::A));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(ATTEMPT_TIMEOUT)).unwrap();
    socket.connect(server).unwrap();
    let mut response = [0; 512];
    for _ in 0..ATTEMPTS {
        if socket.send(&query.to_vec().unwrap()).and_then(|_| socket.recv(&mut response)).is_ok() {
            return if response[7] > 0 {
                Ok(())
            } else {
                Err(format!("{name}: response code {}", response[3] & 0xf))
            };
        }
    }
    Err(format!("{name}: no response"))
}

pub(super) struct Resolver {
    address: Ipv4Addr,
    process: Option<Running>,
    pub(super) lookups: usize,
    pub(super) failures: Vec<String>,
}

impl Resolver {
    /// Looks up the services until the result is dropped. The caller must be in a network namespace.
    pub(super) fn start(address: Ipv4Addr, lines: &[String], services: &'static [&str]) -> Arc<Mutex<Self>> {
        let mut resolver = Self { address, process: None, lookups: 0, failures: Vec::new() };
        resolver.restart(lines);
        let shared = Arc::new(Mutex::new(resolver));
        let weak = Arc::downgrade(&shared);
        std::thread::spawn(move || {
            for service in services.iter().cycle() {
                std::thread::sleep(Duration::from_millis(20));
                let Some(shared) = weak.upgrade() else { return };
                let mut resolver = shared.lock();
                resolver.lookups += 1;
                resolver.failures.extend(look_up((address, 53), &format!("{service}.service")).err());
            }
        });
        shared
    }

    /// The lookups pause meanwhile, because they need the lock.
    pub(super) fn restart(&mut self, lines: &[String]) {
        self.process = None;
        let mut command = Command::new("/usr/sbin/dnsmasq");
        command.args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--bind-interfaces",
        ]);
        command
            .arg(format!("--listen-address={}", self.address))
            .args(lines.iter().map(|line| format!("--{line}")));
        self.process = Some(Running::start("dnsmasq", command.stderr(Stdio::null())));
        eventually(TIMEOUT, "dnsmasq answers", || look_up((self.address, 53), "consul.service").ok());
    }
}
