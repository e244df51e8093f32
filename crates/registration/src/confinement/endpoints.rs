//! Decides whether a connection from the host to an address and port reaches a given container.

use corediscover_base::container::facts::{Binding, Facts, NetworkMode, Port, Protocol};

use crate::address::{is_loopback, is_unspecified};
use crate::network::memberships;
use crate::{Rules, Service};

/// The addresses and ports of the container that offers `service`.
pub(super) struct Endpoints<'a> {
    pub(super) facts: &'a Facts,
    pub(super) rules: &'a Rules,
    pub(super) service: &'a Service,
}

impl Endpoints<'_> {
    /// Hosts are compared as strings and never resolved, because a name's address can change afterwards.
    pub(super) fn contain(&self, host: &str, port: Port) -> bool {
        let Self { facts, rules, service } = self;
        if memberships(facts).any(|(_, address)| address == host) {
            return true;
        }
        let is_forced = rules.forced_address.as_deref() == Some(host);
        let is_machine = is_forced || rules.machine_address.as_deref() == Some(host);
        let is_direct = match &facts.network {
            NetworkMode::Host => {
                (is_machine || is_loopback(host) || host == "localhost") && facts.exposed.contains(&port)
            }
            NetworkMode::Container(address) => address.as_deref() == Some(host),
            // From the host, the container's other addresses may lead elsewhere, as in an overlay network.
            _ => host == service.address && facts.addresses.values().any(|address| address == host),
        };
        let listens = |Binding { address, .. }: &Binding| {
            if is_unspecified(address) {
                is_machine || (host == "127.0.0.1" && !address.contains(':'))
            } else {
                // `-ip` may be a public address that is translated to the bound one.
                address == host || (is_forced && !is_loopback(address))
            }
        };
        let published = facts.published.iter().filter(|(own, _)| own.protocol == port.protocol);
        let mut bindings = published.flat_map(|(_, bindings)| bindings);
        is_direct || bindings.any(|binding| binding.port == port.number && listens(binding))
    }

    /// Like [`Self::contain`], for a check's URL or `host:port`.
    pub(super) fn contain_target(&self, target: &str) -> bool {
        host_and_port(target)
            .is_some_and(|(host, number)| self.contain(host, Port { number, protocol: Protocol::Tcp }))
    }
}

/// Returns `None` for the spellings on which URL parsers disagree.
fn host_and_port(target: &str) -> Option<(&str, u16)> {
    let (scheme, rest) = target.split_once("://").unwrap_or(("", target));
    let authority = rest.split(['/', '?', '#']).next()?;
    if !authority.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') {
        return None;
    }
    let address = authority.rsplit('@').next()?;
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (address, if scheme.eq_ignore_ascii_case("https") { 443 } else { 80 }),
    };
    Some((host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port))
}
