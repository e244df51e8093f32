//! The files in the data directory that show whether an agent has belonged to a cluster.

use corediscover_host::versioned::Format;

/// File with the addresses of members, so that an agent can rejoin its cluster after a restart.
pub const PEERS_FILE: &str = "peers.json";
/// Format of [`PEERS_FILE`], which holds a list of addresses.
pub const PEERS_FORMAT: Format = Format::new(1);
/// File with this server's state in the gossip bootstrap protocol. It must survive a crash.
pub const GOSSIP_BIRTH_FILE: &str = "gossip-birth.json";
/// Format of [`GOSSIP_BIRTH_FILE`], which holds a [`corediscover_election::BirthRecord`].
pub const GOSSIP_BIRTH_FORMAT: Format = Format::new(1);
