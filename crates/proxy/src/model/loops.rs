//! Keeps HAProxy from connecting to its own listeners. One such connection would loop until `maxconn` is reached, and then no
//! service would be served.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::{DesiredRouting, InstanceId, Kind, Settings};

/// The addresses at which the proxy accepts connections.
#[derive(Debug, Clone, Copy)]
pub struct Listeners<'a> {
    /// The proxy's settings.
    pub settings: &'a Settings,
    /// The addresses of this machine's interfaces. Loopback addresses need not be listed.
    pub local: &'a [IpAddr],
}

impl Listeners<'_> {
    /// Removes each TCP route whose port is also the port of one of its instances on this machine, and
    /// returns those ports.
    ///
    /// Removing only that instance would not be enough. The proxy would bind the port while the instance is
    /// down and prevent it from restarting, and the proxies of two such machines would forward connections to
    /// each other in a loop.
    pub fn leave_ports_to_instances(&self, wanted: &mut DesiredRouting) -> BTreeSet<u16> {
        let mut ports = BTreeSet::new();
        wanted.groups.retain(|_, group| {
            let Kind::Tcp(port) = group.kind else { return true };
            let mut members = group.members.iter();
            let owner = members.find(|(_, member)| self.binds(member.address, port));
            let Some((InstanceId { node, id }, member)) = owner else { return true };
            wanted.faults.insert(format!(
                "port {port} is not served on this machine, because the proxy would connect to itself: the instance \
                 {id:?} on {node:?} is at {}. Use another port in the tag `urlprefix-:{port}`, or publish the \
                 instance on another port",
                member.address
            ));
            ports.insert(port);
            false
        });
        ports
    }

    /// Removes the instances whose address is a listener of the proxy. `open` has the TCP ports of the running HAProxy, which
    /// stay open until its next configuration.
    pub fn remove_loops(&self, wanted: &mut DesiredRouting, open: &BTreeSet<u16>) {
        let Settings { http_port, https_port, certificate, stats, .. } = self.settings;
        let mut ports = open.clone();
        ports.extend(wanted.groups.values().filter_map(|group| match group.kind {
            Kind::Tcp(port) => Some(port),
            Kind::Http { .. } => None,
        }));
        let setting = |address: SocketAddr| {
            if self.binds(address, *http_port) {
                Some("--http-port")
            } else if certificate.is_some() && self.binds(address, *https_port) {
                Some("--https-port")
            } else if address.port() == stats.port() && self.accepts(stats.ip(), address.ip()) {
                Some("--stats")
            } else {
                let port = address.port();
                (ports.contains(&port) && self.binds(address, port)).then_some("the tag `urlprefix-:PORT`")
            }
        };
        for group in wanted.groups.values_mut() {
            group.members.retain(|InstanceId { node, id }, member| {
                let Some(setting) = setting(member.address) else { return true };
                wanted.faults.insert(format!(
                    "the instance {id:?} on {node:?} is not served: {} is the proxy's own listener, so connections \
                     would loop. Publish the instance on another port, or move the listener with {setting}",
                    member.address
                ));
                false
            });
        }
    }

    /// Whether a connection to `address` would reach the proxy if the proxy listened on `port`.
    fn binds(&self, address: SocketAddr, port: u16) -> bool {
        address.port() == port && self.settings.bind.iter().any(|bind| self.accepts(*bind, address.ip()))
    }

    /// Whether a socket that is bound to `bind` accepts connections to `target`. A socket at `::` accepts IPv4 too.
    fn accepts(&self, bind: IpAddr, target: IpAddr) -> bool {
        let (bind, target) = (bind.to_canonical(), target.to_canonical());
        if !bind.is_unspecified() {
            return bind == target;
        }
        (bind.is_ipv6() || target.is_ipv4()) && (target.is_loopback() || self.local.contains(&target))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Listeners;
    use crate::model::tests::{instance, services, settings, tagged};
    use crate::model::{Instance, Settings, groups};

    #[test]
    fn removes_instance_whose_address_is_a_proxy_listener() {
        let local = ["10.0.0.1", "fd00::1"].map(|address| address.parse().unwrap());
        for (bind, address, port, is_served) in [
            ("0.0.0.0", "10.0.0.1", 80, false),
            ("0.0.0.0", "127.9.9.9", 443, false),
            ("0.0.0.0", "::ffff:10.0.0.1", 80, false),
            ("0.0.0.0", "::ffff:0.0.0.0", 80, false),
            ("0.0.0.0", "127.0.0.1", 1936, false),
            ("0.0.0.0", "10.0.0.1", 5432, false),
            ("0.0.0.0", "10.0.0.1", 6000, false),
            ("::", "10.0.0.1", 80, false),
            ("::", "fd00::1", 80, false),
            ("::", "::1", 80, false),
            ("10.0.0.1", "10.0.0.1", 80, false),
            ("10.0.0.1", "127.0.0.1", 80, true),
            ("0.0.0.0", "fd00::1", 80, true),
            ("0.0.0.0", "10.0.0.2", 80, true),
            ("0.0.0.0", "10.0.0.1", 1936, true),
            ("0.0.0.0", "10.0.0.1", 81, true),
        ] {
            let certificate = Some("/a.pem".to_owned());
            let settings = Settings { bind: vec![bind.parse().unwrap()], certificate, ..settings() };
            let web = Instance { address: address.to_owned(), ..instance("web", port) };
            let database = Instance { port: 32768, ..tagged(&["urlprefix-:5432 proto=tcp"]) };
            let mut wanted = groups(&services(&[("web", vec![web]), ("db", vec![database])]), &settings);
            Listeners { settings: &settings, local: &local }.remove_loops(&mut wanted, &[6000].into());
            let served = wanted.groups.get("web").is_some_and(|group| !group.members.is_empty());
            let found = (served, wanted.faults.len());
            assert_eq!(found, (is_served, usize::from(!is_served)), "{bind} {address} {port}");
        }
    }

    #[test]
    fn leaves_port_to_the_local_instance_that_uses_it() {
        let settings = settings();
        let database = Instance { port: 5432, ..tagged(&["urlprefix-:5432 proto=tcp"]) };
        let all = services(&[("db", vec![database])]);
        for (local, is_left) in [("10.0.0.1", true), ("10.0.0.2", false)] {
            let listeners = Listeners { settings: &settings, local: &[local.parse().unwrap()] };
            let mut wanted = groups(&all, &settings);
            assert_eq!(listeners.leave_ports_to_instances(&mut wanted).contains(&5432), is_left);
            listeners.remove_loops(&mut wanted, &BTreeSet::new());
            assert_eq!(wanted.groups.contains_key("tcp:5432"), !is_left);
            assert_eq!(wanted.groups["db"].members.len(), 1, "its URLs are still served");
        }
    }
}
