//! Keys of `DebugConfig` in `/v1/agent/self` that Consul does not have. `status` and `doctor` read them.

/// The keys of the configuration that ask for protection in vain.
pub const IGNORED_PROTECTION: &str = "IgnoredProtection";
/// The configuration asks for ACLs, and they begin when the cluster has its first token.
pub const WAITS_FOR_ACLS: &str = "WaitsForAcls";
/// The cluster's ACL policy as far as the agent knows it.
pub const CLUSTER_ACL_POLICY: &str = "ClusterACLPolicy";
/// The agent enforces no ACLs, but servers of release 0.2 hold tokens.
pub const OLD_SERVERS_HAVE_TOKENS: &str = "OldServersHaveTokens";
