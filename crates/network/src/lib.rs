//! The container network on one machine: WireGuard, bridges, routes, firewall rules and Docker's networks.
//!
//! [`run`] follows the cluster's topology and configures the machine. It is not in the data path, so traffic continues
//! without it. [`corediscover_catalog::network`] describes the addresses.
//!
//! | module | job |
//! |---|---|
//! | [`model`] | Pure logic: the plan for a topology, and the commands that make a machine match the plan. |
//! | `machine`, `problem` | The machine's files, and the conversion of errors into problems. |
//! | `kernel`, `docker` | Reading and changing the kernel's configuration and Docker's networks. |
//! | [`cluster`] | Requests to the agent. |
//! | `follower`, `directory` | Joining the cluster, and following its topology and the directory of applications. |
//! | `resolver` | The DNS server for containers. |
//! | `configuration`, `daemon` | Applying a plan to the kernel, and the loops that do so. |
//! | `inspection`, `removal` | `network status` and `network leave`. |
//!
//! # From one container to another
//!
//! The container sends an ARP request for the remote address → the bridge responds (proxy ARP) → the firewall accepts the
//! packet if both addresses are in the bridge's network → WireGuard selects the peer by the destination's block → the peer
//! checks that the source is in one of the sender's blocks → its firewall repeats the check → its bridge.
//!
//! # From a name to a container
//!
//! The container queries Docker's embedded server → `resolver` finds the container's application and networks → it responds
//! with stable addresses → the container connects to one → DNAT on its own machine replaces the address with that of a
//! container → the path above.
//!
//! # Design decisions
//!
//! * Docker gets the network's whole subnet, and assigns addresses only from the machine's block. If it got only the block,
//!   a container in two networks would send all remote traffic through its default route, with the wrong source address.
//! * We create the bridges before Docker starts, so that containers have their routes and rules from their first packet.
//! * Docker's masquerading is off, and ours exempts the range. Docker inserts its rules at the top whenever it starts, so
//!   it would otherwise override that exemption.
//! * The WireGuard device has no address. Traffic of Docker's other networks can therefore not be masqueraded as this
//!   machine's, even while our rules are missing.
//! * The rules use iptables, because a packet that another nftables table accepts is still dropped by Docker's chains.
//! * The userspace implementation is the program wireguard-go. The boringtun crate cannot change a peer's addresses
//!   without ending its session, so every new network would interrupt all others.

pub mod cluster;
mod configuration;
mod daemon;
mod directory;
mod docker;
mod follower;
mod inspection;
mod kernel;
mod machine;
pub mod model;
mod problem;
mod removal;
mod resolver;

pub use self::cluster::release;
pub use self::daemon::{Options, restore, run};
pub use self::inspection::{inspect, wait_for_network, wait_until_working};
pub use self::machine::{DOCKER_SOCKET, Machine, RUNTIME_DIR, STATE_DIR};
pub use self::removal::{attached_containers, remove};

/// The unit that runs [`run`].
pub const UNIT: &str = "corediscover-network.service";
