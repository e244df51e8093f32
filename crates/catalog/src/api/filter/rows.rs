//! The filterable fields of each row type.

use super::{FieldShapes, Shape};

const ADDRESS: FieldShapes = &[("Address", Shape::Text), ("Port", Shape::Number)];
const WEIGHTS: FieldShapes = &[("Passing", Shape::Number), ("Warning", Shape::Number)];
const CONNECT: FieldShapes = &[("Native", Shape::Boolean)];
const PROXY: FieldShapes = &[
    ("DestinationServiceName", Shape::Text),
    ("DestinationServiceID", Shape::Text),
    ("LocalServiceAddress", Shape::Text),
    ("LocalServicePort", Shape::Number),
    ("Mode", Shape::Text),
];

/// Fields of a node.
pub const NODE: FieldShapes = &[
    ("ID", Shape::Text),
    ("Node", Shape::Text),
    ("Address", Shape::Text),
    ("Datacenter", Shape::Text),
    ("TaggedAddresses", Shape::TextMap),
    ("Meta", Shape::TextMap),
];

/// Fields of a service, as listed by its node or its agent.
pub const SERVICE: FieldShapes = &[
    ("Kind", Shape::Text),
    ("ID", Shape::Text),
    ("Service", Shape::Text),
    ("Tags", Shape::Texts),
    ("Address", Shape::Text),
    ("TaggedAddresses", Shape::FieldsMap(ADDRESS)),
    ("Meta", Shape::TextMap),
    ("Port", Shape::Number),
    ("SocketPath", Shape::Text),
    ("Weights", Shape::Fields(WEIGHTS)),
    ("EnableTagOverride", Shape::Boolean),
    ("Proxy", Shape::Fields(PROXY)),
    ("Connect", Shape::Fields(CONNECT)),
];

/// Fields of a row of `catalog/service`.
pub const SERVICE_NODE: FieldShapes = &[
    ("ID", Shape::Text),
    ("Node", Shape::Text),
    ("Address", Shape::Text),
    ("Datacenter", Shape::Text),
    ("TaggedAddresses", Shape::TextMap),
    ("NodeMeta", Shape::TextMap),
    ("ServiceKind", Shape::Text),
    ("ServiceID", Shape::Text),
    ("ServiceName", Shape::Text),
    ("ServiceTags", Shape::Texts),
    ("ServiceAddress", Shape::Text),
    ("ServiceTaggedAddresses", Shape::FieldsMap(ADDRESS)),
    ("ServiceWeights", Shape::Fields(WEIGHTS)),
    ("ServiceMeta", Shape::TextMap),
    ("ServicePort", Shape::Number),
    ("ServiceSocketPath", Shape::Text),
    ("ServiceEnableTagOverride", Shape::Boolean),
    ("ServiceProxy", Shape::Fields(PROXY)),
    ("ServiceConnect", Shape::Fields(CONNECT)),
];

/// Fields of a check.
pub const CHECK: FieldShapes = &[
    ("Node", Shape::Text),
    ("CheckID", Shape::Text),
    ("Name", Shape::Text),
    ("Status", Shape::Text),
    ("Notes", Shape::Text),
    ("Output", Shape::Text),
    ("ServiceID", Shape::Text),
    ("ServiceName", Shape::Text),
    ("ServiceTags", Shape::Texts),
    ("Type", Shape::Text),
    ("Interval", Shape::Text),
    ("Timeout", Shape::Text),
    ("ExposedPort", Shape::Number),
];

/// Fields of a row of `health/service`.
pub const HEALTH: FieldShapes = &[
    ("Node", Shape::Fields(NODE)),
    ("Service", Shape::Fields(SERVICE)),
    ("Checks", Shape::FieldsList(CHECK)),
];

/// Fields of a member.
pub const MEMBER: FieldShapes = &[
    ("Name", Shape::Text),
    ("Addr", Shape::Text),
    ("Port", Shape::Number),
    ("Tags", Shape::TextMap),
    ("Status", Shape::Number),
    ("ProtocolMin", Shape::Number),
    ("ProtocolMax", Shape::Number),
    ("ProtocolCur", Shape::Number),
    ("DelegateMin", Shape::Number),
    ("DelegateMax", Shape::Number),
    ("DelegateCur", Shape::Number),
];

/// Fields of a configuration entry. They are those of `service-defaults`, the only kind that Consul filters.
pub const CONFIG_ENTRY: FieldShapes = &[
    ("Kind", Shape::Text),
    ("Name", Shape::Text),
    ("Meta", Shape::TextMap),
    ("Protocol", Shape::Text),
    ("Mode", Shape::Text),
    ("MutualTLSMode", Shape::Text),
    ("ExternalSNI", Shape::Text),
    ("BalanceInboundConnections", Shape::Text),
    ("MaxInboundConnections", Shape::Number),
    ("MaxRequestHeadersKB", Shape::Number),
    ("LocalConnectTimeoutMs", Shape::Number),
    ("LocalRequestTimeoutMs", Shape::Number),
];
