//! The things that a service needs of its machine, and that only some machines may have.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::exposure::Exposure;
use super::local::DATA_DIRECTORY;
use super::unit::Description;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    /// A path that the service only reads. An empty directory does not count, because Docker creates missing ones.
    Path(String),
    Device(String),
    /// An address on which a port is published.
    Address(IpAddr),
    /// An external Docker network that does not span the cluster.
    Network(String),
    /// An image that no registry is known to have.
    Image(String),
}

impl Resource {
    pub fn encode(&self) -> String {
        match self {
            Self::Path(path) => format!("path {path}"),
            Self::Device(path) => format!("device {path}"),
            Self::Address(address) => format!("address {address}"),
            Self::Network(name) => format!("network {name}"),
            Self::Image(reference) => format!("image {reference}"),
        }
    }

    pub fn decode(text: &str) -> Option<Self> {
        Some(match text.split_once(' ')? {
            ("path", path) => Self::Path(path.to_owned()),
            ("device", path) => Self::Device(path.to_owned()),
            ("address", address) => Self::Address(address.parse().ok()?),
            ("network", name) => Self::Network(name.to_owned()),
            ("image", reference) => Self::Image(reference.to_owned()),
            _ => return None,
        })
    }

    pub fn all_of(description: &Description) -> BTreeSet<Self> {
        let paths = description
            .mounts
            .iter()
            .filter(|mount| !mount.is_data() && !mount.source.starts_with(DATA_DIRECTORY));
        let addresses = description.exposures.iter().filter_map(|exposure| match exposure {
            Exposure::Host { address, .. } => address.filter(|address| !address.is_loopback()),
            _ => None,
        });
        let paths = paths.map(|mount| Self::Path(mount.source.clone()));
        let image =
            description.image.content.as_ref().map(|_| Self::Image(description.image.reference.clone()));
        description
            .resources
            .iter()
            .cloned()
            .chain(paths)
            .chain(addresses.map(Self::Address))
            .chain(image)
            .collect()
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => write!(f, "content in {path}"),
            Self::Device(path) => write!(f, "the device {path}"),
            Self::Address(address) => write!(f, "the address {address}"),
            Self::Network(name) => write!(f, "the Docker network {name}"),
            Self::Image(reference) => write!(f, "the image {reference}"),
        }
    }
}

/// The resources of each machine that was searched, by node name.
#[derive(Debug, Clone, Default)]
pub struct Locations(pub BTreeMap<String, BTreeSet<Resource>>);

impl Locations {
    pub fn is_anywhere(&self, resource: &Resource) -> bool {
        self.0.values().any(|found| found.contains(resource))
    }

    /// The resources that a machine lacks, although another machine has them.
    pub fn missing_on<'a>(
        &'a self,
        node: &'a str,
        needed: &'a BTreeSet<Resource>,
    ) -> impl Iterator<Item = &'a Resource> {
        let lacks = move |resource: &Resource| self.0.get(node).is_none_or(|found| !found.contains(resource));
        needed.iter().filter(move |resource| lacks(resource) && self.is_anywhere(resource))
    }

    /// The machines that lack none of these resources; `None` if no machine that was searched lacks one.
    pub fn suitable(&self, needed: &BTreeSet<Resource>) -> Option<BTreeSet<String>> {
        let nodes = self.0.keys().filter(|node| self.missing_on(node, needed).next().is_none());
        Some(nodes.cloned().collect::<BTreeSet<_>>()).filter(|nodes| nodes.len() < self.0.len())
    }
}
