//! The choices in each column of the route table. No column has a default, so each route needs a decision.

/// Whether a route works while ACLs are disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acls {
    /// The route works with and without ACLs.
    Optional,
    /// The route fails while ACLs are disabled.
    Required,
    /// Like `Required`, but a request also writes the built-in policies and tokens if they are missing.
    /// A secured cluster refuses the request.
    Bootstrap,
}

/// How a request is protected against a change of its token's permissions; see `dispatch::recheck`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recheck {
    /// The token is checked again after the handler has run.
    Read,
    /// Like `Read`, but the permissions select the rows, so the index rises when the permissions change.
    FilteredRead,
    /// `FilteredRead` with `?keys` or `?recurse`, and otherwise `Read`.
    KvRead,
    /// The handler has no effect except through the Raft log, where the servers check the token. The handler
    /// may run more than once.
    InLog,
    /// The handler has effects that no server checks. The token is checked after a read barrier, and then the
    /// handler runs once. This is the safe choice for a write.
    BarrierFirst,
}

/// The rows that ACLs remove from a response without an error. An audit checks them in addition to the
/// route's permission and the handler's calls of `Caller::check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audit {
    /// There are no such rows, or the handler audits them itself.
    NoRows,
    /// Nodes, services or checks.
    Discovery(Discovery),
    /// The KV entry in the path, or all entries under that prefix.
    Keys,
    /// All locked KV entries.
    Locks,
    /// All sessions.
    Sessions,
    /// The sessions of the node in the path.
    NodeSessions,
    /// The session in the path.
    Session,
    /// All prepared queries.
    Queries,
    /// The prepared query in the path.
    Query,
    /// The instances that the prepared query in the path selects.
    QueryResults,
    /// The user events with the name in `?name=`, or all recent events.
    Events,
    /// The configuration entry in the path, or all entries of that kind.
    ConfigEntries,
}

/// The nodes, services and checks in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Discovery {
    /// The instances of the service in the path, and their nodes.
    Instances,
    /// All services.
    Services,
    /// All services of applications that have routes.
    Routes,
    /// All nodes.
    Nodes,
    /// The node in the path.
    Node,
    /// The node in the path, and its services.
    NodeServices,
    /// The node in the path, and its checks.
    NodeChecks,
    /// The nodes of the servers.
    Servers,
    /// All checks, and their nodes.
    Checks,
    /// All nodes and all services.
    Catalog,
    /// Like `Catalog`, but the response also depends on nodes that do not exist.
    Explanation,
    /// This agent's services.
    LocalServices,
    /// This agent's checks.
    LocalChecks,
    /// The gossip members.
    Members,
}

/// How an agent treats a request before it has learned the cluster's ACL policy from a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewMember {
    /// The agent's own configuration decides, so that an operator can examine the agent and make it join.
    /// This is wrong for a route that affects the cluster, unless a server checks the token afterwards.
    Serves,
    /// The request waits for the cluster's policy.
    Waits,
    /// Like `Waits`, but a stale read of the empty replica is served at once, without any permissions.
    EmptyIfStale,
    /// Like `Waits`, but a stale read of the empty replica fails at once.
    FailsIfStale,
}

/// Whether requests are sent to other datacenters, and accepted from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forward {
    /// Requests are neither sent nor accepted.
    Never,
    /// A request goes to the datacenter that it names.
    OnRequest,
    /// Like `OnRequest`, and `translate_wan_addrs` replaces the addresses in the response.
    Translated,
    /// Like `OnRequest`, and the DNS name in the path can also select the datacenter.
    ByDnsName,
    /// An ACL write. Like `OnRequest`, and a secondary datacenter sends it on if the primary owns the row.
    /// The reply to another datacenter has the ACL index of the write.
    ToOwner(Owner),
    /// Requests from other datacenters are accepted, but only the handler sends them.
    ByHandler,
}

/// The datacenter that owns the row of an ACL write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Always the datacenter that the request is for.
    Local,
    /// Always the primary.
    Primary,
    /// The primary, unless the body describes a local token.
    NewToken,
    /// The owner of the token in the path.
    Token,
    /// The owner of the policy in the path.
    Policy,
    /// The owner of the role in the path.
    Role,
    /// The owner of the request's token.
    OwnToken,
}

/// The content of a route's bodies, which selects the limit on a request. The body of a `GET` is never read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyKind {
    /// `Limits::body_bytes` applies.
    General,
    /// Twice `Limits::body_bytes` applies, so that a unit fits together with its attachments in Base64.
    Units,
    /// `Limits::value_bytes` applies. As in Consul, a denied read has no index headers.
    KvValue,
    /// The larger of `Limits::txn_bytes` and `Limits::value_bytes` applies.
    Transaction,
    /// `Limits::snapshot_bytes` and `Limits::snapshot_deadline` apply. An audit also lists refused requests.
    Snapshot,
    /// Like `Snapshot`, but with the much smaller limit of one request of `migrate`.
    Import,
    /// The payload of a user event, which must fit into a gossip message.
    Event,
}

/// The response headers that are added to the handler's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Headers {
    /// No headers are added.
    Plain,
    /// Server errors and denials have index headers too, as the Go client expects.
    Indexed,
    /// A caller without a token gets `X-Corediscover-Results-Complete` if it may read all nodes and services.
    Complete,
    /// Both `Indexed` and `Complete` apply.
    IndexedComplete,
}

/// How a request appears in the debug log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Log {
    /// The requested path is logged.
    Path,
    /// The route's pattern is logged, because the parameter may be a token, or an id that is sufficient to
    /// use a session or a prepared query.
    Pattern,
}
