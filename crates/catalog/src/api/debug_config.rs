//! Keys of `DebugConfig` in `/v1/agent/self` that Consul does not have. `status` and `doctor` read them.

/// Security settings in the configuration that the agent ignores. Only agents of release 0.5 report it.
pub const IGNORED_PROTECTION: &str = "IgnoredProtection";
/// ACLs are enabled in the configuration, but are not enforced until the cluster has its first token. Only agents of
/// release 0.5 report it.
pub const WAITS_FOR_ACLS: &str = "WaitsForAcls";
/// The cluster's ACL policy, as last seen by the agent.
pub const CLUSTER_ACL_POLICY: &str = "ClusterACLPolicy";
/// The cluster's security mode, if it is weaker than that of this agent, which runs with `-secure`.
pub const CLUSTER_SECURITY_MODE: &str = "ClusterSecurityMode";
