//! A hosting provider: blank machines, a DNS server and a mirror of the packages that they lack.

use std::process::{Child, Command, Stdio};

use crate::host::Host as _;
use crate::machines::{Machine, Network};

/// The name of the package mirror, which only the provider's DNS server knows.
pub(super) const MIRROR: &str = "packages.example.test";
const MIRROR_PORT: u16 = 3142;
/// `make test-all` fills this directory.
const REPOSITORIES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/blank-repositories");

pub(super) struct Provider {
    servers: [Child; 2],
    pub(super) network: Network,
}

impl Provider {
    pub(super) fn new(network: Network) -> Self {
        let host = network.host();
        let mut dns = Command::new("dnsmasq");
        dns.args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--pid-file=",
            "--no-resolv",
            "--no-hosts",
        ]);
        dns.args(["--bind-interfaces", "--local=/test/", &format!("--listen-address={host}")]);
        dns.arg(format!("--host-record={MIRROR},{host}"));
        let mut mirror = Command::new("busybox");
        mirror.args(["httpd", "-f", "-p", &format!("{host}:{MIRROR_PORT}"), "-h", REPOSITORIES]);
        Self {
            servers: [dns, mirror].map(|mut server| server.stdout(Stdio::null()).spawn().unwrap()),
            network,
        }
    }

    /// Boots a machine of a Debian release, on which the owners of `keys` can log in as `core`.
    pub(super) fn boot(&self, release: &str, number: u8, keys: &str) -> Machine {
        let machine = Machine::of_image(&format!("corediscover-blank-{release}"), &self.network, number);
        machine.power_on();
        machine.until_running();
        machine.shell(&format!(
            "rm /etc/resolv.conf; echo 'nameserver {}' >/etc/resolv.conf
            rm -f /etc/apt/sources.list.d/*
            echo 'deb [trusted=yes] http://{MIRROR}:{MIRROR_PORT}/{release} ./' >/etc/apt/sources.list
            install -d -o core ~core/.ssh; echo '{keys}' >~core/.ssh/authorized_keys
            ! command -v docker haproxy resolvectl ip iptables",
            self.network.host()
        ));
        machine
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // Fails only if the server has already exited.
            drop(server.kill().and_then(|()| server.wait()));
        }
    }
}
