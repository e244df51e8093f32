//! The names, keys, parsers and text formats that the other crates share.
//!
//! This crate is pure: it uses no async code, I/O, clock, environment, random source or log. Time, randomness and
//! the order of events are passed in as values.
//!
//! | Module | Contents |
//! |---|---|
//! | [`address`] | selection of the advertised address |
//! | [`hcl`] | the HCL 1 parser |
//! | [`configuration`] | configuration values with their line numbers, and the table type that records how each key is supported |
//! | [`key_ring`] | the keyring, and the rule for which of two keyrings is newer |
//! | [`cluster_ca`], [`machine_token`] | the certificates and tokens that the catalog stores, and that `host` signs or reads from files |
//! | [`protocol`], [`tags`] | the protocol version, and the gossip tags in which members announce it |
//! | [`dns`] | DNS names, records and the wire format |
//! | [`container`], [`unit_file`] | descriptions of containers and systemd units |
//! | [`regexp`] | regular expressions with a limit on their cost |
//!
//! The HCL parser is our own, because Consul's files and ACL rules are HCL 1. The hcl-rs crate parses HCL 2, which
//! rejects some of those files and reads `${…}` as an expression.

pub mod address;
pub mod architecture;
pub mod cluster_ca;
pub mod cluster_key;
pub mod configuration;
pub mod container;
pub mod count;
pub mod diff;
pub mod dns;
pub mod domain;
pub mod duration;
pub mod glob;
pub mod hcl;
pub mod host_facts;
pub mod installation;
pub mod key_ring;
pub mod lines;
pub mod machine_token;
pub mod meta_limits;
pub mod metadata;
pub mod mount_table;
pub mod names;
pub mod pace;
pub mod protection;
pub mod protocol;
pub mod regexp;
pub mod rng;
pub mod secret;
pub mod shell;
pub mod shuffle;
pub mod size;
pub mod ssh_signature;
pub mod table;
pub mod tags;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod unit_file;
pub mod unit_name;
pub mod url;
pub mod version;
