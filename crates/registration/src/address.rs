//! Chooses the host binding and the address under which a container's port is registered.

use std::net::IpAddr;

use corediscover_base::container::facts::{Binding, Facts, NetworkMode, Port};

use crate::network::is_member;
use crate::rules::Rules;

/// The network of Swarm's routing mesh. A container's address in it is not reachable by other clients.
const SWARM_MESH: &str = "ingress";

/// How clients outside the container reach a port.
pub(crate) enum Publication<'a> {
    /// Through a published port of the host.
    At(&'a Binding),
    /// Directly: the container has its own address, or shares the host's or another container's.
    Direct,
    /// Not at all, unless `-internal` is set.
    None,
}

/// Determines how clients reach `port`. If it has several bindings, picks the first that other machines can
/// reach, because container engines list loopback bindings first.
pub(crate) fn publication<'a>(facts: &'a Facts, rules: &Rules, port: Port) -> Publication<'a> {
    if is_member(facts) {
        return Publication::Direct;
    }
    let bindings = facts.published.get(&port);
    if let Some(binding) = bindings.and_then(|all| all.iter().min_by_key(|one| detour(one, rules))) {
        return Publication::At(binding);
    }
    match facts.network {
        NetworkMode::Host | NetworkMode::Container(_) => Publication::Direct,
        // Networks whose driver publishes nothing, such as macvlan, do not list the port at all.
        NetworkMode::Named(_) if bindings.is_none() => Publication::Direct,
        NetworkMode::Named(_) | NetworkMode::Bridge | NetworkMode::None => Publication::None,
    }
}

/// Ranks how well a binding matches the registered address; lower is better.
fn detour(binding: &Binding, rules: &Rules) -> u8 {
    let parsed = |text: &str| text.parse::<IpAddr>().ok();
    let forced = rules.forced_address.as_deref();
    let bound = parsed(&binding.address);
    if forced.is_some_and(|forced| forced == binding.address || bound.is_some() && parsed(forced) == bound) {
        return 0;
    }
    if is_unspecified(&binding.address) {
        // `0.0.0.0` and `::` may have different ports.
        let machine = machine_address(rules).and_then(parsed);
        let is_other_family =
            machine.zip(bound).is_some_and(|(machine, bound)| machine.is_ipv4() != bound.is_ipv4());
        return if is_other_family { 2 } else { 1 };
    }
    if !is_reachable(&binding.address, rules) {
        return 4;
    }
    if forced.is_some() { 3 } else { 1 }
}

/// Returns the address to register for a port, or an empty string if there is none. `network` selects the
/// network for the container's own address.
pub(crate) fn address(
    facts: &Facts,
    rules: &Rules,
    publication: &Publication<'_>,
    network: Option<&str>,
) -> String {
    let machine = || machine_address(rules);
    let own = || container_address(facts, network);
    if let NetworkMode::Container(Some(address)) = &facts.network {
        return address.clone();
    }
    if let Some(address) = labelled_address(facts, rules) {
        return address.to_owned();
    }
    let is_named = matches!(facts.network, NetworkMode::Named(_));
    let address = if rules.internal {
        if shares_the_machines(&facts.network) { machine() } else { own() }
    } else if rules.forced_address.is_some() {
        machine()
    } else {
        match publication {
            Publication::At(_) if rules.compat.network_address && is_named => own(),
            Publication::At(binding) if !is_unspecified(&binding.address) => Some(binding.address.as_str()),
            Publication::Direct if is_named => own(),
            _ => machine(),
        }
    };
    address.unwrap_or_default().to_owned()
}

/// Whether containers in this network mode use the machine's own network.
pub(crate) fn shares_the_machines(network: &NetworkMode) -> bool {
    matches!(network, NetworkMode::Host | NetworkMode::Container(None))
}

fn machine_address(rules: &Rules) -> Option<&str> {
    rules.forced_address.as_deref().or(rules.machine_address.as_deref())
}

/// The address in the label named by `-useIpFromLabel`.
pub(crate) fn labelled_address<'a>(facts: &'a Facts, rules: &Rules) -> Option<&'a str> {
    let value = facts.labels.get(rules.address_label.as_ref()?)?;
    Some(bare_address(value)).filter(|address| !address.is_empty())
}

/// Strips the prefix length, brackets and whitespace from an address such as `10.0.0.1/24` or `[fd00::1]`.
pub fn bare_address(text: &str) -> &str {
    let text = text.trim();
    let address = text.rsplit_once('/').map_or(text, |(address, _)| address);
    address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address)
}

/// Returns the container's address in the `wanted` network, falling back to its main network and then to the
/// first network by name.
fn container_address<'a>(facts: &'a Facts, wanted: Option<&str>) -> Option<&'a str> {
    let main = match &facts.network {
        NetworkMode::Named(name) => name.as_str(),
        _ => "bridge",
    };
    // Compose prefixes network names with the project name.
    let is_wanted = |name: &str| {
        let project = wanted.and_then(|wanted| name.strip_suffix(wanted));
        project.is_some_and(|project| project.is_empty() || project.ends_with('_'))
    };
    let first = |is_right: &dyn Fn(&str) -> bool| {
        facts.addresses.iter().find(|(name, _)| is_right(name)).map(|(_, address)| address.as_str())
    };
    first(&is_wanted)
        .or_else(|| first(&|name| name == main))
        .or_else(|| first(&|name| name != SWARM_MESH))
        .or_else(|| first(&|_| true))
}

pub(crate) fn is_unspecified(address: &str) -> bool {
    address.is_empty() || address.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
}

/// Whether `address` is a loopback address, such as `127.0.0.1` or `::1`.
pub fn is_loopback(address: &str) -> bool {
    address.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}

/// Whether all machines of the cluster can reach the address. A loopback address is accepted only in a
/// single-machine cluster, that is, if `-ip` sets it or the agent itself advertises loopback.
pub(crate) fn is_reachable(address: &str, rules: &Rules) -> bool {
    let is_forced = rules.forced_address.as_deref() == Some(address);
    let is_one_machine = rules.machine_address.as_deref().is_some_and(is_loopback);
    !is_unspecified(address) && (is_forced || is_one_machine || !is_loopback(address))
}

#[cfg(test)]
mod tests {
    use corediscover_base::container::facts::{Binding, Facts};

    use super::{Publication, bare_address, publication};
    use crate::Rules;

    #[test]
    fn bare_address_strips_prefix_brackets_and_whitespace() {
        for (text, want) in [
            ("10.0.0.1", "10.0.0.1"),
            (" 10.0.0.1/24\n", "10.0.0.1"),
            ("[fd00::1]", "fd00::1"),
            ("fd00::1/64", "fd00::1"),
            ("host.example.com", "host.example.com"),
            (" ", ""),
        ] {
            assert_eq!(bare_address(text), want, "{text:?}");
        }
    }

    /// The address of the chosen binding.
    fn chosen(bindings: &str, machine: &str, forced: &str) -> String {
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let rules =
            Rules { machine_address: given(machine), forced_address: given(forced), ..Rules::default() };
        let port = "80/tcp".parse().unwrap();
        let bindings = bindings.split(' ').map(|address| Binding { address: address.to_owned(), port: 80 });
        let facts = Facts { published: [(port, bindings.collect())].into(), ..Facts::default() };
        match publication(&facts, &rules, port) {
            Publication::At(binding) => binding.address.clone(),
            Publication::Direct | Publication::None => panic!("{:?}", facts.published),
        }
    }

    #[test]
    fn first_reachable_binding_is_used() {
        for (bindings, machine, forced, want) in [
            ("127.0.0.1 192.168.1.5", "10.0.0.1", "", "192.168.1.5"),
            ("::1 fd00::5", "10.0.0.1", "", "fd00::5"),
            ("192.168.1.5 192.168.1.6", "10.0.0.1", "", "192.168.1.5"),
            ("127.0.0.1", "10.0.0.1", "", "127.0.0.1"),
            ("127.0.0.1 0.0.0.0", "10.0.0.1", "", "0.0.0.0"),
            (":: 0.0.0.0", "10.0.0.1", "", "0.0.0.0"),
            ("0.0.0.0 ::", "fd00::1", "", "::"),
            ("::", "10.0.0.1", "", "::"),
            ("192.168.1.5 0.0.0.0", "10.0.0.1", "10.0.0.1", "0.0.0.0"),
            ("192.168.1.5 192.168.1.6", "10.0.0.1", "192.168.1.6", "192.168.1.6"),
            ("192.168.1.5 127.0.0.1", "10.0.0.1", "127.0.0.1", "127.0.0.1"),
            ("127.0.0.1 192.168.1.5", "10.0.0.1", "203.0.113.9", "192.168.1.5"),
        ] {
            assert_eq!(
                chosen(bindings, machine, forced),
                want,
                "{bindings}, machine {machine}, -ip {forced}"
            );
        }
    }
}
