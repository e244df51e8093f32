//! Decides from the kernel's statistics whether a container is still serving requests, and on which port.
//!
//! The protocol is unknown, and clients keep idle connections open. A connection therefore counts as busy only if the
//! container owes it a response, or has not delivered one yet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::exposure::Exposure;
use super::unit::Description;

/// A streamed response may pause for this long.
const QUIET_MILLISECONDS: u64 = 5000;
/// The kernel hands out the ports from here on, so a program that listens on one may get another at its next start.
const EPHEMERAL_PORTS: u16 = 32_768;

/// One socket in the output of `ss --info`.
struct Socket<'a> {
    state: &'a str,
    send_queue: u64,
    local: &'a str,
    peer: &'a str,
    details: &'a str,
}

impl<'a> Socket<'a> {
    fn all(listing: &'a str) -> Vec<Self> {
        let mut sockets: Vec<Self> = Vec::new();
        for line in listing.lines() {
            if line.starts_with(char::is_whitespace) {
                sockets.last_mut().into_iter().for_each(|socket| socket.details = line);
            } else if let [state, _, queue, local, peer, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
            {
                sockets.push(Self {
                    state,
                    send_queue: queue.parse().unwrap_or_default(),
                    local,
                    peer,
                    details: "",
                });
            }
        }
        sockets
    }

    /// `ss` omits the values that are zero.
    fn value(&self, name: &str) -> u64 {
        let mut words = self.details.split_whitespace();
        words.find_map(|word| word.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap_or_default()
    }

    fn port(&self) -> Option<u16> {
        self.local.rsplit_once(':')?.1.parse().ok()
    }

    /// `ss` appends a device to the address, as in `127.0.0.53%lo:53`.
    fn is_on_loopback(&self) -> bool {
        ["127.", "[::1]", "[::ffff:127."].iter().any(|start| self.local.starts_with(start))
    }

    fn is_from_outside(&self) -> bool {
        let ip = |text: &str| text.parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical());
        ip(self.peer).is_some_and(|peer: IpAddr| !peer.is_loopback())
    }

    fn is_opening(&self) -> bool {
        self.state == "SYN-RECV"
    }

    fn owes_response(&self) -> bool {
        let is_unanswered = self.value("data_segs_out") == 0 || self.value("lastrcv") < self.value("lastsnd");
        self.state == "ESTAB" && self.value("data_segs_in") > 0 && is_unanswered
    }

    /// The FIN of a closed connection counts as one byte.
    fn is_sending(&self) -> bool {
        self.send_queue > u64::from(self.state != "ESTAB")
    }

    /// The kernel's clock has ticks of up to 10 ms. If a request and a response share one, either may have come last,
    /// unless it was the only request, or the peer has acknowledged the response later.
    fn may_be_active(&self) -> bool {
        let [received, sent, acknowledged] = ["lastrcv", "lastsnd", "lastack"].map(|name| self.value(name));
        let is_ambiguous = received == sent && received == acknowledged && self.value("data_segs_in") > 1;
        self.state == "ESTAB" && (is_ambiguous || received.min(sent) < QUIET_MILLISECONDS)
    }
}

/// The TCP ports on which a container can be reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Listeners {
    pub all: BTreeSet<u16>,
    /// Those that have a client, or have just had one.
    pub used: BTreeSet<u16>,
}

impl Listeners {
    /// `listing` is the output of `ss --no-header --tcp --all --numeric --info`.
    pub fn of(listing: &str) -> Self {
        let (listeners, connections): (Vec<_>, Vec<_>) =
            Socket::all(listing).into_iter().partition(|socket| socket.state == "LISTEN");
        let all: BTreeSet<u16> =
            listeners.iter().filter(|socket| !socket.is_on_loopback()).filter_map(Socket::port).collect();
        let used = connections.iter().filter(|socket| socket.is_from_outside()).filter_map(Socket::port);
        Self { used: used.filter(|port| all.contains(port)).collect(), all }
    }

    /// The port on which the next version must listen too. If the file declares ports, it is one of those.
    pub fn served_port(&self, declared: &BTreeSet<u16>) -> Option<u16> {
        const GRPC: u16 = 50_051;
        let is_lasting = |port: &u16| {
            if declared.is_empty() {
                *port < EPHEMERAL_PORTS || *port == GRPC
            } else {
                declared.contains(port)
            }
        };
        self.used.iter().chain(&self.all).copied().find(is_lasting)
    }
}

/// The progress of one container's draining.
pub struct Drain {
    /// The service's ports, if other programs may listen in the same network namespace.
    ports: Option<BTreeSet<u16>>,
    /// Whether the successor waits for this container. It then finishes only the requests that it has now, because the
    /// clients of a database would keep sending others.
    is_in_place: bool,
    /// Such a container ignores requests that are older than this. Many protocols end an exchange with the client's message.
    age_max_milliseconds: u64,
    /// The number of segments that each of those requests' connections had sent, by peer.
    awaited: Option<BTreeMap<String, u64>>,
}

impl Drain {
    pub fn new(description: &Description) -> Self {
        let ports = description
            .networks
            .is_empty()
            .then(|| description.exposures.iter().map(Exposure::target).collect());
        Self {
            ports,
            is_in_place: description.is_in_place,
            age_max_milliseconds: description.drain_seconds.saturating_mul(1000),
            awaited: None,
        }
    }

    /// `listing` is the output of `ss --no-header --tcp --all --numeric --info`.
    pub fn is_busy(&mut self, listing: &str) -> bool {
        let (listeners, mut connections): (Vec<_>, Vec<_>) =
            Socket::all(listing).into_iter().partition(|socket| socket.state == "LISTEN");
        let is_own = |port: &u16| self.ports.as_ref().is_none_or(|ports| ports.contains(port));
        let ports: BTreeSet<u16> = listeners.iter().filter_map(Socket::port).filter(is_own).collect();
        connections.retain(|socket| {
            socket.port().is_some_and(|port| ports.contains(&port)) && socket.is_from_outside()
        });
        if !self.is_in_place {
            return connections.iter().any(|socket| {
                socket.is_opening() || socket.owes_response() || socket.is_sending() || socket.may_be_active()
            });
        }
        connections
            .retain(|socket| socket.is_sending() || socket.value("lastrcv") < self.age_max_milliseconds);
        let sent = |socket: &Socket<'_>| socket.value("data_segs_out");
        let pending =
            connections.iter().filter(|socket| match self.awaited.as_ref().map(|all| all.get(socket.peer)) {
                None => socket.owes_response() || socket.is_sending(),
                Some(Some(before)) => {
                    socket.is_sending() || (socket.owes_response() && *before == sent(socket))
                }
                Some(None) => false,
            });
        let pending = pending.map(|socket| (socket.peer.to_owned(), sent(socket))).collect();
        !self.awaited.insert(pending).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{Description, Drain, Listeners};
    use crate::model::unit::Sharing;

    fn drain(is_in_place: bool) -> Drain {
        Drain::new(&Description {
            is_in_place,
            drain_seconds: 30,
            networks: [("default".to_owned(), Sharing::Private)].into(),
            ..Description::default()
        })
    }

    fn listing(socket: &str, details: &str) -> String {
        format!("LISTEN 0 511 *:80 *:*\n\t cubic cwnd:10\n{socket}\n\t cubic {details}\n")
    }

    const CLIENT: &str = "ESTAB 0 0 [::ffff:10.0.0.2]:80 [::ffff:10.0.0.1]:4000";
    const UNANSWERED: &str = "data_segs_in:1 lastsnd:9000 lastrcv:9000 lastack:9000";

    #[test]
    fn only_connections_with_unfinished_requests_are_busy() {
        for (socket, details, is_busy) in [
            (CLIENT, UNANSWERED, true),
            (CLIENT, "data_segs_out:1 data_segs_in:2 lastsnd:9000 lastrcv:8000 lastack:8000", true),
            (CLIENT, "data_segs_out:1 data_segs_in:2 lastsnd:9000 lastrcv:9000 lastack:9000", true),
            (CLIENT, "data_segs_out:5 data_segs_in:1 lastsnd:900 lastrcv:9000 lastack:900", true),
            ("SYN-RECV 0 0 10.0.0.2:80 10.0.0.1:4000", "", true),
            ("FIN-WAIT-1 0 900 10.0.0.2:80 10.0.0.1:4000", "", true),
            (CLIENT, "data_segs_out:2 data_segs_in:2 lastsnd:9000 lastrcv:9000 lastack:8960", false),
            (CLIENT, "data_segs_out:1 data_segs_in:1 lastsnd:9000 lastrcv:9000 lastack:9000", false),
            ("CLOSE-WAIT 0 0 10.0.0.2:80 10.0.0.1:4000", UNANSWERED, false),
            ("ESTAB 0 0 127.0.0.1:80 127.0.0.1:4000", UNANSWERED, false),
            ("ESTAB 0 0 10.0.0.2:4000 10.0.0.1:5432", UNANSWERED, false),
        ] {
            assert_eq!(drain(false).is_busy(&listing(socket, details)), is_busy, "{socket} {details}");
        }
    }

    #[test]
    fn served_port_is_one_that_clients_reach_after_the_next_start_too() {
        let port = |addresses: &str, client: &str, declared: &[u16]| {
            let lines: String =
                addresses.split(' ').map(|address| format!("LISTEN 0 9 {address} *:*\n")).collect();
            Listeners::of(&(lines + client)).served_port(&declared.iter().copied().collect())
        };
        assert_eq!(port("127.0.0.11:39000 [::1]:80 *:41000", "", &[]), None);
        assert_eq!(port("*:9090 0.0.0.0:3000", "", &[]), Some(3000));
        assert_eq!(
            port("*:9090 [::]:50051", "TIME-WAIT 0 0 10.0.0.2:50051 10.0.0.1:4000", &[]),
            Some(50_051)
        );
        assert_eq!(port("*:3000 *:41000", "", &[41_000]), Some(41_000));
        assert_eq!(port("*:3000", "", &[8080]), None);
    }

    #[test]
    fn replica_with_data_does_not_wait_for_later_requests() {
        assert!(!drain(true).is_busy(&listing(CLIENT, "data_segs_in:1 lastrcv:30000")));
        let mut drain = drain(true);
        assert!(drain.is_busy(&listing(CLIENT, UNANSWERED)) && drain.is_busy(&listing(CLIENT, UNANSWERED)));
        assert!(!drain.is_busy(&listing(CLIENT, "data_segs_out:1 data_segs_in:2 lastsnd:20 lastrcv:4")));
    }
}
