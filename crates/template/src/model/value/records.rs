//! Schemas of the structs that templates see, mirroring those of consul-template and Consul's Go client.

use super::types::{Field, Schema, TEXT_MAP, TEXTS, Type};

/// Lists of pointers to the structs below.
pub(crate) const INSTANCES: Type = Type::List(&Type::Pointer(&HEALTH_SERVICE));
pub(crate) const PAIRS: Type = Type::List(&Type::Pointer(&KEY_PAIR));
pub(crate) const NODES: Type = Type::List(&Type::Pointer(&NODE));
pub(crate) const SNIPPETS: Type = Type::List(&Type::Pointer(&CATALOG_SNIPPET));
pub(crate) const NODE_SERVICES: Type = Type::List(&Type::Pointer(&CATALOG_NODE_SERVICE));
pub(crate) const PARTITIONS: Type = Type::List(&Type::Pointer(&PARTITION));
pub(crate) const EXPORTED_SERVICES: Type = Type::List(&Type::Pointer(&EXPORTED_SERVICE));
pub(crate) const IMPORTED_SERVICES: Type = Type::List(&Type::Pointer(&IMPORTED_SERVICE));
pub(crate) const PEERINGS: Type = Type::List(&Type::Pointer(&PEERING));
pub(crate) const CA_ROOTS: Type = Type::List(&Type::Pointer(&CA_ROOT));

const ADDRESSES: Type = Type::Map(&Type::String, &Type::Struct(&SERVICE_ADDRESS));

/// An instance of a service, from `service` and `connect`.
pub(crate) static HEALTH_SERVICE: Schema = Schema {
    name: "dependency.HealthService",
    fields: &[
        Field::new("Node", Type::String),
        Field::new("NodeID", Type::String),
        Field::new("NodeAddress", Type::String),
        Field::new("NodeTaggedAddresses", TEXT_MAP),
        Field::new("NodeMeta", TEXT_MAP),
        Field::new("ServiceMeta", TEXT_MAP),
        Field::new("Address", Type::String),
        Field::new("ServiceTaggedAddresses", ADDRESSES),
        Field::new("ID", Type::String),
        Field::new("Name", Type::String),
        Field::new("Tags", Type::Tags),
        Field::new("Checks", Type::Checks),
        Field::new("Status", Type::String),
        Field::new("Port", Type::Int),
        Field::new("Weights", Type::Struct(&AGENT_WEIGHTS)),
    ],
};

pub(crate) static AGENT_WEIGHTS: Schema = Schema {
    name: "api.AgentWeights",
    fields: &[Field::new("Passing", Type::Int), Field::new("Warning", Type::Int)],
};

pub(crate) static SERVICE_ADDRESS: Schema = Schema {
    name: "api.ServiceAddress",
    fields: &[Field::new("Address", Type::String), Field::new("Port", Type::Int)],
};

pub(crate) static HEALTH_CHECK: Schema = Schema {
    name: "api.HealthCheck",
    fields: &[
        Field::new("Node", Type::String),
        Field::new("CheckID", Type::String),
        Field::new("Name", Type::String),
        Field::new("Status", Type::String),
        Field::new("Notes", Type::String),
        Field::new("Output", Type::String),
        Field::new("ServiceID", Type::String),
        Field::new("ServiceName", Type::String),
        Field::new("ServiceTags", TEXTS),
        Field::new("Type", Type::String),
        Field::optional("Namespace", Type::String),
        Field::optional("Partition", Type::String),
        Field::new("ExposedPort", Type::Int),
        Field::optional("PeerName", Type::String),
        Field::new("Definition", Type::Struct(&HEALTH_CHECK_DEFINITION)),
        Field::new("CreateIndex", Type::Uint64),
        Field::new("ModifyIndex", Type::Uint64),
    ],
};

pub(crate) static HEALTH_CHECK_DEFINITION: Schema = Schema {
    name: "api.HealthCheckDefinition",
    fields: &[
        Field::new("HTTP", Type::String),
        Field::new("Header", Type::Map(&Type::String, &TEXTS)),
        Field::new("Method", Type::String),
        Field::new("Body", Type::String),
        Field::new("TLSServerName", Type::String),
        Field::new("TLSSkipVerify", Type::Bool),
        Field::new("TCP", Type::String),
        Field::new("TCPUseTLS", Type::Bool),
        Field::new("UDP", Type::String),
        Field::new("GRPC", Type::String),
        Field::new("OSService", Type::String),
        Field::new("GRPCUseTLS", Type::Bool),
        Field::new("Interval", Type::String),
        Field::new("Timeout", Type::String),
        Field::new("DeregisterCriticalServiceAfter", Type::String),
    ],
};

/// A catalog node, from `nodes` and as part of the result of `node`.
pub(crate) static NODE: Schema = Schema {
    name: "dependency.Node",
    fields: &[
        Field::new("ID", Type::String),
        Field::new("Node", Type::String),
        Field::new("Address", Type::String),
        Field::new("Datacenter", Type::String),
        Field::new("TaggedAddresses", TEXT_MAP),
        Field::new("Meta", TEXT_MAP),
    ],
};

pub(crate) static CATALOG_NODE: Schema = Schema {
    name: "dependency.CatalogNode",
    fields: &[Field::new("Node", Type::Pointer(&NODE)), Field::new("Services", NODE_SERVICES)],
};

pub(crate) static CATALOG_NODE_SERVICE: Schema = Schema {
    name: "dependency.CatalogNodeService",
    fields: &[
        Field::new("ID", Type::String),
        Field::new("Service", Type::String),
        Field::new("Tags", Type::Tags),
        Field::new("Meta", TEXT_MAP),
        Field::new("Port", Type::Int),
        Field::new("Address", Type::String),
        Field::new("EnableTagOverride", Type::Bool),
    ],
};

/// A service's name and tags, from `services`.
pub(crate) static CATALOG_SNIPPET: Schema = Schema {
    name: "dependency.CatalogSnippet",
    fields: &[Field::new("Name", Type::String), Field::new("Tags", Type::Tags)],
};

/// A KV entry, from `ls` and `tree`.
pub(crate) static KEY_PAIR: Schema = Schema {
    name: "dependency.KeyPair",
    fields: &[
        Field::new("Path", Type::String),
        Field::new("Key", Type::String),
        Field::new("Value", Type::String),
        Field::new("CreateIndex", Type::Uint64),
        Field::new("ModifyIndex", Type::Uint64),
        Field::new("LockIndex", Type::Uint64),
        Field::new("Flags", Type::Uint64),
        Field::new("Session", Type::String),
    ],
};

pub(crate) static PARTITION: Schema = Schema {
    name: "dependency.Partition",
    fields: &[Field::new("Name", Type::String), Field::new("Description", Type::String)],
};

pub(crate) static EXPORTED_SERVICE: Schema = Schema {
    name: "dependency.ExportedService",
    fields: &[
        Field::new("Service", Type::String),
        Field::new("Partition", Type::String),
        Field::new("Namespace", Type::String),
        Field::new("Consumers", Type::Struct(&CONSUMERS)),
    ],
};

pub(crate) static CONSUMERS: Schema = Schema {
    name: "dependency.ResolvedConsumers",
    fields: &[
        Field::new("Peers", TEXTS),
        Field::new("Partitions", TEXTS),
        Field::new("SamenessGroups", TEXTS),
    ],
};

pub(crate) static IMPORTED_SERVICE: Schema = Schema {
    name: "dependency.ImportedService",
    fields: &[
        Field::new("Service", Type::String),
        Field::new("Namespace", Type::String),
        Field::new("SourcePartition", Type::String),
    ],
};

pub(crate) static PEERING: Schema = Schema {
    name: "dependency.Peering",
    fields: &[
        Field::new("ID", Type::String),
        Field::new("Name", Type::String),
        Field::new("Partition", Type::String),
        Field::new("Meta", TEXT_MAP),
        Field::new("PeeringState", Type::String),
        Field::new("PeerID", Type::String),
        Field::new("PeerServerName", Type::String),
        Field::new("PeerServerAddresses", TEXTS),
        Field::new("StreamStatus", Type::Struct(&PEERING_STREAM_STATUS)),
        Field::new("Remote", Type::Struct(&PEERING_REMOTE_INFO)),
    ],
};

pub(crate) static PEERING_STREAM_STATUS: Schema = Schema {
    name: "dependency.PeeringStreamStatus",
    fields: &[
        Field::new("ImportedServices", TEXTS),
        Field::new("ExportedServices", TEXTS),
        Field::new("LastHeartbeat", Type::Time),
        Field::new("LastReceive", Type::Time),
        Field::new("LastSend", Type::Time),
    ],
};

pub(crate) static PEERING_REMOTE_INFO: Schema = Schema {
    name: "dependency.PeeringRemoteInfo",
    fields: &[Field::new("Partition", Type::String), Field::new("Datacenter", Type::String)],
};

/// A root CA certificate, from `caRoots`.
pub(crate) static CA_ROOT: Schema = Schema {
    name: "api.CARoot",
    fields: &[
        Field::new("ID", Type::String),
        Field::new("Name", Type::String),
        Field::called("RootCertPEM", "RootCert", Type::String),
        Field::new("Active", Type::Bool),
        Field::new("CreateIndex", Type::Uint64),
        Field::new("ModifyIndex", Type::Uint64),
    ],
};

/// A service's leaf certificate, from `caLeaf`.
pub(crate) static LEAF_CERT: Schema = Schema {
    name: "api.LeafCert",
    fields: &[
        Field::new("SerialNumber", Type::String),
        Field::optional("CertPEM", Type::String),
        Field::optional("PrivateKeyPEM", Type::String),
        Field::new("Service", Type::String),
        Field::new("ServiceURI", Type::String),
        Field::new("ValidAfter", Type::Time),
        Field::new("ValidBefore", Type::Time),
        Field::new("CreateIndex", Type::Uint64),
        Field::new("ModifyIndex", Type::Uint64),
    ],
};
