//! Consul's limits for the metadata of nodes, services and configuration entries.

/// Largest number of pairs.
pub const META_PAIRS_MAX: usize = 64;
/// Longest key, in bytes.
pub const META_KEY_BYTES_MAX: usize = 128;
/// Longest value, in bytes.
pub const META_VALUE_BYTES_MAX: usize = 512;
/// Consul reserves keys with this prefix, and rejects services that use it.
pub const META_RESERVED_PREFIX: &str = "consul-";
