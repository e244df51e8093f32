//! The pure core that the features share: catalog, API, ACLs, DNS, gossip and election.
//!
//! Nothing here is async, opens a file or a socket, reads a clock, the environment or a random source, or
//! logs. Time, randomness and the order of events are passed in as values.

pub mod architecture;
pub mod count;
pub mod diff;
pub mod duration;
pub mod glob;
pub mod host_facts;
pub mod import;
pub mod installation;
pub mod limits;
pub mod lines;
pub mod meta_limits;
pub mod names;
pub mod pace;
pub mod protection;
pub mod protocol;
pub mod shell;
pub mod shuffle;
pub mod table;
pub mod text;
pub mod unit_file;
pub mod unit_name;
pub mod url;

pub mod acl;
pub mod address;
pub mod api;
pub mod catalog;
pub mod cluster_key;
pub mod configuration;
pub mod dns;
pub mod election;
pub mod explain;
pub mod federation;
pub mod hcl;
pub mod health;
pub mod history;
pub mod key_ring;
pub mod membership;
pub mod other_cluster;
pub mod reboot;
pub mod regexp;
pub mod registration;
pub mod remote_exec;
pub mod reserved;
pub mod scheduler;
pub mod snapshot_file;
pub mod sync;
pub mod version;
pub mod watch;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
