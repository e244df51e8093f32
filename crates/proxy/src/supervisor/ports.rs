//! Finds the addresses that HAProxy can bind.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use anyhow::Context as _;
use corediscover_catalog::network::OUTSIDE_CLIENT;
use corediscover_host::interfaces::not_bound;
use socket2::{Domain, Socket, Type};

use super::Supervisor;
use crate::model::{DesiredRouting, Kind, Preferences, Sources};

impl Supervisor {
    /// An explicit `--bind` decides by itself.
    pub(super) fn wants_ipv6(&self, preferences: &Preferences) -> bool {
        preferences.ipv6.unwrap_or(self.has_ipv6_flag) && self.settings.site.bind == [Ipv4Addr::UNSPECIFIED]
    }

    /// The ports that can also be opened for IPv6. A machine without IPv6 has none, which is not a problem.
    pub(super) fn ipv6_ports(&self, wanted: &mut DesiredRouting) -> BTreeSet<u16> {
        let site = &self.settings.site;
        let mut ports = BTreeSet::from([site.http_port]);
        ports.extend(site.certificate.is_some().then_some(site.https_port));
        ports.extend(wanted.groups.values().filter_map(|group| match group.kind {
            Kind::Tcp(port) => Some(port),
            Kind::Http { .. } => None,
        }));
        ports.retain(|&port| {
            let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
            if self.listening.contains(&address) {
                return true;
            }
            match bind_only_ipv6(address).map_err(|error| error.kind()) {
                Err(ErrorKind::AddrInUse) => {
                    wanted.faults.insert(format!(
                        "port {port} is not served over IPv6, because another program has it"
                    ));
                    false
                }
                Err(ErrorKind::PermissionDenied) => self.program.is_root,
                result => result.is_ok(),
            }
        });
        ports
    }

    /// The container network's unit adds the route with which [`OUTSIDE_CLIENT`] can be bound.
    pub(super) fn sources(&self) -> Sources {
        match TcpListener::bind((OUTSIDE_CLIENT, 0)) {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Sources::Unavailable,
            _ if self.program.is_transparent => Sources::Any,
            _ => Sources::Outside,
        }
    }

    /// Returns the error if a service's port cannot be bound.
    pub(super) fn in_use(&self, port: u16) -> Option<std::io::Error> {
        self.settings.site.bind.iter().find_map(|ip| self.refusal(SocketAddr::new(*ip, port)))
    }

    /// Returns the error that HAProxy would get when binding an address. Permission errors are ignored if
    /// HAProxy runs as root, because this process may be unprivileged.
    fn refusal(&self, address: SocketAddr) -> Option<std::io::Error> {
        if self.listening.contains(&address) {
            return None;
        }
        let error = TcpListener::bind(address).err()?;
        (!self.program.is_root || error.kind() != ErrorKind::PermissionDenied).then_some(error)
    }

    /// Checks that HAProxy's own ports are available.
    pub(super) fn check_own_ports(&self) -> anyhow::Result<()> {
        let site = &self.settings.site;
        let at = |port: u16| site.bind.iter().map(move |ip: &IpAddr| SocketAddr::new(*ip, port));
        let http = at(site.http_port).map(|address| (address, "--http-port"));
        let https = at(site.https_port).filter(|_| site.certificate.is_some());
        let https = https.map(|address| (address, "--https-port"));
        for (address, flag) in http.chain(https).chain([(site.stats, "--stats")]) {
            let Some(error) = self.refusal(address) else { continue };
            let advice = match error.kind() {
                ErrorKind::PermissionDenied => {
                    format!("only root may listen on that port: use sudo, or choose another {flag}")
                }
                _ => format!("`ss -lntp` shows which program listens there; stop it, or use another {flag}"),
            };
            return Err(not_bound(address.ip(), error, &advice))
                .with_context(|| format!("the proxy cannot listen on {address}"));
        }
        Ok(())
    }
}

fn bind_only_ipv6(address: SocketAddr) -> std::io::Result<()> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_only_v6(true)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())
}
