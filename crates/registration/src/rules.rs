//! The registrator's settings that determine the names, addresses and tags of services.

use crate::drain::Drain;

/// The registrator's settings, which apply to all containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// First part of every service id.
    pub hostname: String,
    /// The owner recorded in the metadata of our services; see [`crate::Ownership`].
    pub owner: String,
    /// `-ip`: the address for all published ports.
    pub forced_address: Option<String>,
    /// This machine's address, used for ports that have no more specific address. A loopback address means
    /// that the whole cluster runs on this machine.
    pub machine_address: Option<String>,
    /// `-internal`: register the container's own address and port.
    pub internal: bool,
    /// `-explicit`: only register containers that set a service name.
    pub explicit: bool,
    /// `-useIpFromLabel`: the label with the address to register.
    pub address_label: Option<String>,
    /// `-tags`: tags for every service.
    pub tags: Vec<String>,
    /// `-drain`: what happens to the services of a container that is being stopped.
    pub drain: Option<Drain>,
    /// Optional behaviour of gliderlabs/registrator.
    pub compat: Compat,
}

/// Behaviour of gliderlabs/registrator that is off by default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compat {
    /// Reverse the order of the tags in each list.
    pub tags_reversed: bool,
    /// In a user-defined network, register the container's address with the host's port.
    pub network_address: bool,
}
