//! Containers in two networks on three machines, and the checks of their traffic that follow each outage.

use super::container::{Container, WHO, import_image};
use super::{DEFAULT, SHOP, in_parallel};
use crate::host::Host;
use crate::machines::TIMEOUT;
use crate::manual;
use crate::wait::until_ok;

/// The size of the large transfer, which takes about 12,000 full-sized packets.
const LARGE_BYTES: usize = 16 << 20;
/// The string that the captures are searched for.
const MARKER: &str = "confidential-marker";

pub(crate) struct Workload<'a> {
    pub(super) hosts: [&'a dyn Host; 3],
    /// On the first machine, in the default network.
    pub(super) client: Container<'a>,
    /// On the first machine, in [`SHOP`].
    pub(super) cart: Container<'a>,
    /// On the first machine, on Docker's default bridge, with the published port 8081.
    pub(super) plain: Container<'a>,
    /// On the second machine, in the default network, with the published port 8080.
    pub(super) web: Container<'a>,
    /// On the second machine, in [`SHOP`].
    pub(super) db: Container<'a>,
    /// On the third machine, in both networks.
    pub(super) both: Container<'a>,
    large_checksum: String,
}

impl<'a> Workload<'a> {
    /// Creates the network [`SHOP`] and starts the containers. The third machine may be one of the other two.
    pub(crate) fn start(hosts: [&'a dyn Host; 3]) -> Self {
        let [one, two, three] = hosts;
        hosts.into_iter().for_each(import_image);
        let [create, _] = manual::lines("Separate networks");
        // The command returns only when the local Docker has the network.
        one.shell(create.trim_start_matches("sudo "));
        let cart = Container::run(one, "cart", SHOP, "");
        let client = Container::run(one, "client", DEFAULT, "");
        let plain = Container::run(one, "plain", "bridge", "-p 8081:80");
        for host in [two, three] {
            host.shell_until(&format!("docker network inspect {SHOP}"), &|_| true);
        }
        let web = Container::run(two, "web", DEFAULT, "-p 8080:80");
        let db = Container::run(two, "db", SHOP, "");
        let both = Container::run(three, "both", DEFAULT, "");
        three.shell(&format!("docker network connect {SHOP} both"));
        let large_checksum = web.shell(&format!(
            "echo {MARKER} >/www/secret && head -c {LARGE_BYTES} /dev/urandom >/www/large && sha256sum </www/large"
        ));
        Self { hosts, client, cart, plain, web, db, both, large_checksum }
    }

    /// Checks names, connectivity, isolation, encryption and a large transfer.
    pub(crate) fn check(&self) {
        self.check_names();
        self.check_by_address();
    }

    pub(super) fn check_names(&self) {
        self.client.until_fetches_by_name(&self.web, DEFAULT);
        self.db.until_fetches_by_name(&self.cart, SHOP);
        self.web.until_fetches_by_name(&self.both, DEFAULT);
        self.cart.until_fetches(&format!("both.{SHOP}.network.consul"), &self.both);
    }

    /// Runs the checks that need no agent.
    pub(super) fn check_by_address(&self) {
        self.check_connectivity();
        self.check_isolation();
        self.check_encryption();
        self.check_large_transfer();
        for host in self.hosts {
            let chain = host.shell("iptables -w -S FORWARD");
            assert!(chain.starts_with("-P FORWARD DROP"), "{}: {chain}", host.name());
        }
    }

    /// In each network, every container is once the client and once the server.
    pub(super) fn check_connectivity(&self) {
        let Self { client, cart, web, db, both, .. } = self;
        in_parallel(
            &[(DEFAULT, [client, web, both, client]), (SHOP, [cart, both, db, cart])],
            |(network, ring)| {
                for pair in ring.windows(2) {
                    pair[0].until_fetches_by_address(pair[1], network);
                }
            },
        );
    }

    /// Each target has outsiders on its own machine, on another machine, and on Docker's default bridge.
    fn check_isolation(&self) {
        let Self { client, cart, plain, web, db, .. } = self;
        // The other outsiders have shown in `check_connectivity` that they can send.
        plain.until_fetches(&self.published_port(), web);
        let cases = [
            (client, DEFAULT, web, [cart, db, plain]),
            // Docker's own rules accept all traffic to this container's port, because it is published.
            (web, DEFAULT, client, [db, cart, plain]),
            (db, SHOP, cart, [web, client, plain]),
        ];
        in_parallel(&cases, |(target, network, member, outsiders)| {
            target.assert_isolated(network, member, outsiders);
        });
    }

    /// A response is readable on the WireGuard device, but not on the interface between the machines.
    fn check_encryption(&self) {
        let (host, remote) = (self.client.host, self.web.host.address());
        let (underlay, tunnel) = (Capture::start(host, "eth0"), Capture::start(host, "wg-corediscover"));
        let fetch = format!("wget -qO- http://{}/secret", self.web.address(DEFAULT));
        assert_eq!(self.client.shell(&fetch), MARKER);
        tunnel.stop_after(MARKER);
        // Once this later request is in the capture, all packets of the fetch are too.
        host.shell(&format!("curl -sS -m 60 http://{}/end-of-capture", self.published_port()));
        let packets = underlay.stop_after("end-of-capture");
        let wireguard = format!("{remote}.8303 > {}.8303: UDP", host.address());
        assert!(packets.contains(&wireguard), "the capture lacks `{wireguard}`: {packets}");
        assert!(!packets.contains(MARKER), "the response was not encrypted: {packets}");
    }

    pub(super) fn check_large_transfer(&self) {
        let (seconds, address) = (TIMEOUT.as_secs(), self.web.address(DEFAULT));
        let fetch = format!("timeout {seconds} wget -qO- http://{address}/large | sha256sum");
        assert_eq!(self.client.shell(&fetch), self.large_checksum);
    }

    /// Traffic that leaves the range has the machine's address, and a published port is open to everyone.
    pub(super) fn check_nat_and_published_port(&self) {
        let [one, two, _] = self.hosts;
        for container in [&self.web, &self.db] {
            assert_eq!(
                container.until_fetches(&format!("{}:8081", one.address()), &self.plain),
                two.address()
            );
            container.until_fetches(&self.published_port(), &self.web);
        }
        let response = one.shell(&format!("curl -fsS -m 60 http://{}{WHO}", self.published_port()));
        assert_eq!(response, format!("web {}", one.address()));
    }

    pub(super) fn published_port(&self) -> String {
        format!("{}:8080", self.web.host.address())
    }
}

/// A tcpdump process that prints all packets of a device, with their content, to a file.
struct Capture<'a> {
    host: &'a dyn Host,
    file: String,
    process: String,
}

impl<'a> Capture<'a> {
    fn start(host: &'a dyn Host, device: &str) -> Self {
        let file = host.shell("mktemp");
        // With the default snapshot length, the kernel's buffer would hold only a few packets.
        let tcpdump = format!("tcpdump -nnlqpA --immediate-mode -s 2048 -i {device}");
        let process = host.shell(&format!("{tcpdump} >{file} 2>&1 & echo $!"));
        let capture = Self { host, file, process };
        capture.until_contains("listening on");
        capture
    }

    /// Waits until the capture contains `phrase`, stops it, and returns its content.
    fn stop_after(self, phrase: &str) -> String {
        let packets = self.until_contains(phrase);
        self.host.shell(&format!("kill {} && rm {}", self.process, self.file));
        packets
    }

    fn until_contains(&self, phrase: &str) -> String {
        until_ok(TIMEOUT, || {
            let packets = self.host.shell(&format!("cat {}", self.file));
            if packets.contains(phrase) {
                Ok(packets)
            } else {
                Err(format!("the capture lacks `{phrase}`: {packets:.2000}"))
            }
        })
    }
}
