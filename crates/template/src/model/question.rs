//! The queries that a template can depend on: one variant for each API read, and one for files.

use std::fmt;

use corediscover_catalog::watch;

use super::VaultQuery;

/// The scope of a query. Empty fields default to the agent's own datacenter, namespace and partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scope {
    /// `@dc`.
    pub datacenter: String,
    /// `?ns=`.
    pub namespace: String,
    /// `?partition=`.
    pub partition: String,
    /// `?peer=`.
    pub peer: String,
    /// `?sg=`.
    pub sameness_group: String,
}

/// A query that a template depends on. Equal queries share one result across all templates.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Question {
    /// The name of the agent's own node, for `node` without a name.
    AgentName,
    /// All datacenters.
    Datacenters,
    /// Whether a datacenter is reachable, for `datacenters true`.
    Reachable { datacenter: String },
    /// All nodes.
    Nodes {
        scope: Scope,
        /// Sort by distance from this node, nearest first.
        near: String,
    },
    /// A node and its services.
    Node { name: String, scope: Scope },
    /// The names and tags of all services.
    Services { scope: Scope },
    /// All instances of a service with their checks, regardless of health, so that templates with different
    /// filters share the result.
    Service {
        name: String,
        scope: Scope,
        /// Sort by distance from this node, nearest first.
        near: String,
        /// Whether to query the service's Connect-capable instances, such as its proxies.
        connect: bool,
    },
    /// A single KV entry.
    Key { path: String, scope: Scope },
    /// All KV entries under a prefix.
    Keys { prefix: String, scope: Scope },
    /// All partitions.
    Partitions,
    /// The services that a partition exports.
    ExportedServices { partition: String },
    /// The services that a partition imports.
    ImportedServices { partition: String },
    /// Clusters that are peers of this one.
    Peerings { partition: String },
    /// Certificates that the mesh trusts.
    CaRoots,
    /// The certificate of a service in the mesh.
    CaLeaf { service: String },
    /// A request to Vault.
    Vault(VaultQuery),
    /// The contents of a file on this machine.
    File {
        path: String,
        /// The directory that must contain the file after resolving symlinks; empty for no restriction.
        sandbox: String,
    },
}

impl Question {
    /// The API request for this query; `None` if it is not for the agent.
    pub fn request(&self) -> Option<watch::Question<'_>> {
        let mut query = Vec::new();
        let mut add = |name, value: &str| {
            if !value.is_empty() {
                query.push((name, value.to_owned()));
            }
        };
        let (route, name) = match self {
            Self::AgentName => ("/v1/agent/self", ""),
            Self::Datacenters => ("/v1/catalog/datacenters", ""),
            Self::Reachable { datacenter } => {
                add("dc", datacenter);
                ("/v1/catalog/services", "")
            }
            Self::Nodes { scope, near } => {
                scope.add_to(&mut add);
                add("near", near);
                ("/v1/catalog/nodes", "")
            }
            Self::Node { name, scope } => {
                scope.add_to(&mut add);
                ("/v1/catalog/node/*", name.as_str())
            }
            Self::Services { scope } => {
                scope.add_to(&mut add);
                ("/v1/catalog/services", "")
            }
            Self::Service { name, scope, near, connect } => {
                scope.add_to(&mut add);
                add("near", near);
                (if *connect { "/v1/health/connect/*" } else { "/v1/health/service/*" }, name.as_str())
            }
            Self::Key { path, scope } => {
                scope.add_to(&mut add);
                ("/v1/kv/*", path.strip_prefix('/').filter(|rest| !rest.is_empty()).unwrap_or(path))
            }
            Self::Keys { prefix, scope } => {
                scope.add_to(&mut add);
                query.push(("recurse", String::new()));
                // Consul's Go client drops a leading slash, so `/` is the whole store.
                ("/v1/kv/*", prefix.strip_prefix('/').unwrap_or(prefix))
            }
            Self::Partitions => ("/v1/partitions", ""),
            Self::ExportedServices { partition } => {
                add("partition", partition);
                ("/v1/exported-services", "")
            }
            Self::ImportedServices { partition } => {
                add("partition", partition);
                ("/v1/imported-services", "")
            }
            Self::Peerings { partition } => {
                add("partition", partition);
                ("/v1/peerings", "")
            }
            Self::CaRoots => ("/v1/connect/ca/roots", ""),
            Self::CaLeaf { service } => ("/v1/agent/connect/ca/leaf/*", service.as_str()),
            Self::File { .. } | Self::Vault(_) => return None,
        };
        Some(watch::Question { route, name, query })
    }

    /// Whether the result may contain a secret.
    pub(crate) fn is_secret(&self) -> bool {
        matches!(self, Self::Vault(_) | Self::CaLeaf { .. })
    }

    /// Whether the endpoint supports blocking queries. Other queries are polled.
    pub fn can_block(&self) -> bool {
        !matches!(
            self,
            Self::AgentName
                | Self::Datacenters
                | Self::Reachable { .. }
                | Self::Partitions
                | Self::ExportedServices { .. }
                | Self::ImportedServices { .. }
                | Self::File { .. }
                | Self::Vault(_)
        )
    }
}

impl Scope {
    fn add_to(&self, add: &mut impl FnMut(&'static str, &str)) {
        add("dc", &self.datacenter);
        add("ns", &self.namespace);
        add("partition", &self.partition);
        add("peer", &self.peer);
        add("sg", &self.sameness_group);
    }
}

/// Formats the query as in a template: `service(web@dc2)`.
impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let near = |near: &str| if near.is_empty() { String::new() } else { format!("~{near}") };
        match self {
            Self::AgentName => f.write_str("node"),
            Self::Datacenters => f.write_str("datacenters"),
            Self::Reachable { datacenter } => write!(f, "datacenters({datacenter})"),
            Self::Nodes { scope, near: node } => write!(f, "nodes({scope}{})", near(node)),
            Self::Node { name, scope } => write!(f, "node({name}{scope})"),
            Self::Services { scope } => write!(f, "services({scope})"),
            Self::Service { name, scope, near: node, connect } => {
                let function = if *connect { "connect" } else { "service" };
                write!(f, "{function}({name}{scope}{})", near(node))
            }
            Self::Key { path, scope } => write!(f, "key({path}{scope})"),
            Self::Keys { prefix, scope } => write!(f, "tree({prefix}{scope})"),
            Self::Partitions => f.write_str("partitions"),
            Self::ExportedServices { partition } => write!(f, "exportedServices({partition})"),
            Self::ImportedServices { partition } => write!(f, "importedServices({partition})"),
            Self::Peerings { partition } => write!(f, "peerings({partition})"),
            Self::CaRoots => f.write_str("caRoots"),
            Self::CaLeaf { service } => write!(f, "caLeaf({service})"),
            Self::Vault(query) => query.fmt(f),
            Self::File { path, .. } => write!(f, "file({path})"),
        }
    }
}

/// Formats the scope as in a template: `?ns=a&peer=b@dc2`. Empty fields are omitted.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            ("ns", &self.namespace),
            ("partition", &self.partition),
            ("peer", &self.peer),
            ("sg", &self.sameness_group),
        ];
        let mut sign = '?';
        for (name, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
            write!(f, "{sign}{name}={value}")?;
            sign = '&';
        }
        if self.datacenter.is_empty() { Ok(()) } else { write!(f, "@{}", self.datacenter) }
    }
}
