//! This release's version, and the Consul version that is reported to clients.

/// This release's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The Consul version that is reported to clients, which parse it from `agent/self`, gossip tags and `consul
/// version`. No test runs Consul 1.21: its behaviour is known only from reading. Compatibility was checked
/// against a running Consul 1.10.11.
pub const CONSUL_VERSION: &str = "1.21.4";
/// The version of consul-template whose behaviour `corediscover template` follows; scripts parse it.
pub const CONSUL_TEMPLATE_VERSION: &str = "0.42.1";
/// Reported in place of Consul's revision (its commit).
pub const REVISION: &str = concat!("corediscover-", env!("CARGO_PKG_VERSION"));
/// The prefix before the version in [`REVISION`].
const REVISION_PREFIX: &str = "corediscover-";

/// Extracts a member's corediscover version from its `build` tag, such as `1.21.4:corediscover-0.1.0`; empty
/// if it has none.
pub fn own_version(build: &str) -> &str {
    build.split_once(':').and_then(|(_, revision)| revision.strip_prefix(REVISION_PREFIX)).unwrap_or_default()
}
