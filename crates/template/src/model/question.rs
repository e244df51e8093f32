//! What a template can ask about the world: one variant for each read of the API, and files.

use std::fmt;

use corediscover_model::watch;

/// Where the agent looks for the answer. Empty fields were not given: then the agent's own datacenter, namespace and
/// partition count.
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

/// A question of a template. Equal questions have the same answer, whichever template asks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Question {
    /// The name of the agent's own node, for `node` without a name.
    AgentName,
    /// All datacenters.
    Datacenters,
    /// Whether a datacenter answers, for `datacenters true`.
    Reachable {
        /// The datacenter.
        datacenter: String,
    },
    /// All nodes.
    Nodes {
        /// Where.
        scope: Scope,
        /// The node from which the nearest come first.
        near: String,
    },
    /// A node and its services.
    Node {
        /// Its name.
        name: String,
        /// Where.
        scope: Scope,
    },
    /// The names and tags of all services.
    Services {
        /// Where.
        scope: Scope,
    },
    /// All instances of a service with their checks, whatever their state: templates with different filters share the
    /// answer.
    Service {
        /// Its name.
        name: String,
        /// Where.
        scope: Scope,
        /// The node from which the nearest come first.
        near: String,
        /// Whether those are meant that speak for the service in a mesh.
        connect: bool,
    },
    /// One key.
    Key {
        /// Its path.
        path: String,
        /// Where.
        scope: Scope,
    },
    /// All keys that begin with a prefix.
    Keys {
        /// The prefix.
        prefix: String,
        /// Where.
        scope: Scope,
    },
    /// All partitions.
    Partitions,
    /// What a partition exports.
    ExportedServices {
        /// The partition.
        partition: String,
    },
    /// What a partition imports.
    ImportedServices {
        /// The partition.
        partition: String,
    },
    /// Clusters that are peers of this one.
    Peerings {
        /// The partition.
        partition: String,
    },
    /// Certificates that the mesh trusts.
    CaRoots,
    /// The certificate of a service in the mesh.
    CaLeaf {
        /// The service.
        service: String,
    },
    /// The contents of a file on this machine.
    File {
        /// Its path.
        path: String,
        /// The folder that it must be in, after all links; empty for any.
        sandbox: String,
    },
}

impl Question {
    /// The read of the API that answers it; `None` for a file.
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
                ("/v1/kv/*", path.as_str())
            }
            Self::Keys { prefix, scope } => {
                scope.add_to(&mut add);
                query.push(("recurse", String::new()));
                ("/v1/kv/*", prefix.as_str())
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
            Self::File { .. } => return None,
        };
        Some(watch::Question { route, name, query })
    }

    /// Whether the agent can hold the request until the answer changes. Others are asked again after a while.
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

/// As the template asks: `service(web@dc2)`.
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
            Self::File { path, .. } => write!(f, "file({path})"),
        }
    }
}

/// As in a template: `?ns=a&peer=b@dc2`; nothing when nothing was given.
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
