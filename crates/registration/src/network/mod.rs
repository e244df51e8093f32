//! The rules for containers in the cluster's networks, which every machine reaches at their own addresses.
//!
//! A service's addresses in these networks are published under reserved keys of its metadata.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use corediscover_base::container::facts::{Facts, NetworkMode};

use crate::remark::Remark;

/// The prefix of the metadata keys that hold a service's address in each network.
pub(crate) const META_PREFIX: &str = "corediscover-network-";
/// The proxy does not serve instances with this tag.
const NO_PROXY: &str = "no-proxy";
/// The prefix of the tags that request a route from the proxy.
const ROUTE_PREFIX: &str = "urlprefix-";

/// The key of a service's tagged address in `network`.
pub fn address_tag(network: &str) -> String {
    format!("network_{network}")
}

/// The cluster's networks that the container is in, sorted by name, each with the container's address.
pub fn memberships(facts: &Facts) -> impl Iterator<Item = (&str, &str)> {
    facts.cluster_networks.iter().map(|(network, address)| (network.as_str(), address.as_str()))
}

/// Whether the container is in any of the cluster's networks.
pub fn is_member(facts: &Facts) -> bool {
    !facts.cluster_networks.is_empty()
}

/// The address in the network that the container was started in, or else in the first network by name. Only the
/// cluster's networks are considered.
pub fn default_address(facts: &Facts) -> Option<&str> {
    let initial = memberships(facts).find(|(network, address)| match &facts.network {
        NetworkMode::Named(name) => name == network,
        NetworkMode::Container(Some(shared)) => shared == address,
        _ => false,
    });
    initial.or_else(|| memberships(facts).next()).map(|(_, address)| address)
}

/// The address to register, or `None` for a container outside the cluster's networks. `requested` is the value
/// of `SERVICE_NETWORK`.
pub(crate) fn address<'a>(
    facts: &'a Facts,
    requested: Option<&str>,
    remarks: &mut Vec<Remark>,
) -> Option<&'a str> {
    let default = default_address(facts)?;
    let Some(requested) = requested else { return Some(default) };
    if let Some((_, address)) =
        memberships(facts).find(|(network, _)| network.eq_ignore_ascii_case(requested))
    {
        return Some(address);
    }
    let remark = Remark::Setting {
        key: "network",
        value: requested.to_owned(),
        expected: "a network from `corediscover network list` that the container is connected to",
    };
    if !remarks.contains(&remark) {
        remarks.push(remark);
    }
    Some(default)
}

/// Keeps the proxy from making a private port public, unless a tag requests a route.
pub(crate) fn hide_from_proxy(tags: &mut Vec<String>) {
    if !tags.iter().any(|tag| tag == NO_PROXY || tag.starts_with(ROUTE_PREFIX)) {
        tags.push(NO_PROXY.to_owned());
    }
}

/// The metadata pairs that record the container's addresses.
pub(crate) fn meta(facts: &Facts) -> impl Iterator<Item = (String, String)> {
    memberships(facts).map(|(network, address)| (format!("{META_PREFIX}{network}"), address.to_owned()))
}

/// The addresses that [`meta`] has recorded, each with its [`address_tag`].
pub(crate) fn tagged_addresses(meta: &BTreeMap<String, String>) -> impl Iterator<Item = (String, &str)> {
    meta.iter()
        .filter_map(|(key, address)| Some((address_tag(key.strip_prefix(META_PREFIX)?), address.as_str())))
}
