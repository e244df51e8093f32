//! Selects the address of an instance that a name refers to: the usual one, or the one in a container network.

use std::net::IpAddr;

use corediscover_catalog::state::{Instance, Service};
use corediscover_registration::network::address_tag;

/// The addresses that a service lookup returns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Scope {
    /// The address of the service, or else of its node.
    #[default]
    Cluster,
    /// The tagged address with this key.
    Tagged(String),
}

impl Scope {
    pub(super) fn new(network: Option<String>) -> Self {
        network.map_or(Self::Cluster, |network| Self::Tagged(address_tag(&network)))
    }

    /// The instance's address and port, or `None` if the instance is not in the network.
    pub(super) fn endpoint<'a>(&self, instance: &Instance<'a>) -> Option<(&'a str, u16)> {
        match self {
            Self::Cluster => Some((instance.address(), instance.service.port)),
            Self::Tagged(key) => tagged_endpoint(instance.service, key),
        }
    }
}

/// The address and port under `key`. Host names are ignored, because a cached answer expires only when its own
/// service changes.
pub(crate) fn tagged_endpoint<'a>(service: &'a Service, key: &str) -> Option<(&'a str, u16)> {
    let tagged =
        service.tagged_addresses.get(key).filter(|tagged| tagged.address.parse::<IpAddr>().is_ok())?;
    Some((&tagged.address, if tagged.port == 0 { service.port } else { tagged.port }))
}

#[cfg(test)]
mod tests {
    use corediscover_base::dns::RecordType;

    use crate::model::{Question, Target, Zones, datacenter_in};

    #[test]
    fn a_datacenter_named_network_keeps_its_names() {
        for name in ["v1.web.service.network.consul", "_web._tcp.network.consul", "n1.node.network.consul"] {
            let [local, remote] = ["network", "dc1"].map(|datacenter| {
                let zones = Zones {
                    primary: "consul".parse().unwrap(),
                    alternative: None,
                    datacenter: datacenter.to_owned(),
                };
                Question::parse(&name.parse().unwrap(), RecordType::SRV, &zones)
            });
            assert!(matches!(local.target, Target::Service { .. } | Target::Node(_)), "{name}");
            assert_eq!(local.container_network(), None, "{name}");
            assert_eq!(datacenter_in(&remote).as_deref(), Some("network"), "{name}");
        }
    }
}
