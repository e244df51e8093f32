//! The interfaces between the agent's components, with authorization and metrics.
//!
//! The HTTP API, DNS, Raft and the local state depend on this crate instead of on each other. The crate
//! `corediscover-agent` builds those components and connects them through a [`handle::AgentHandle`].
//!
//! | module | contents |
//! |---|---|
//! | [`handle`] | the traits that connect the components |
//! | `cluster` | the part of the handle that ACLs use: the replicated log, and the replica with its change notifications |
//! | [`acl`] | all authorization: resolves a secret to a `Caller`, which checks permissions and filters the catalog; the agent's own tokens |
//! | [`federation`] | the interface to other datacenters, and its messages |
//! | `metrics`, [`telemetry`] | counters and timers; gauges, and the formats in which metrics are reported |
//! | [`protection`] | the agent's report on its listeners and certificates, for `doctor` |
//! | [`large_message`] | the encoders and decoders that are compiled only once |
//! | [`codec`], [`connection_limits`], [`join_address`] | the encoding, limits and addresses that several listeners share |
//!
//! # Flows
//!
//! - **A request with a token:** `Acl::caller` resolves the token from the catalog on a server, or from a cached
//!   server response on a client. `Caller::read` gives the handler only the requested rows that the token may read.
//!   The token remembers a hash of them, so hidden changes raise no index and wake no blocking query
//!   (`acl/readable.rs`). DNS uses few tokens, and keeps a filtered view of the whole catalog for each. Only the
//!   changed rows are applied to that view.
//! - **The cluster's ACL policy** (`acl/cluster_policy.rs`): each agent's settings → gossip tag `acl_policy` → the
//!   leader's `Enforcement::agreed` → table `AclEnforcement` → every replica → `acl-policy.json`. A stricter policy
//!   applies immediately. A weaker policy, or the first one, applies only after a read barrier.
//! - **The security mode** takes the same path, through the tag `secure` and the table `AclSecurity`. Only an
//!   operator lowers it. The agent itself resolves root's token, and adds the discovery rules to requests without a
//!   token (`acl/security.rs`).
//! - **A request during an audit:** `Acl::audited` gives the caller an `Auditor` with its permissions in mode `on`.
//!   `Caller::check` records each check that only those permissions fail.
//! - **Machine tokens:** `acl/machine_tokens.rs` generates secrets → `machine-tokens.json` → one
//!   `AclMachineCommand::Enroll` creates the tokens and any missing roles → `tokens/NAME`. The leader deletes the
//!   tokens of removed machines.
//!
//! # Adding a metric
//!
//! Add a line to `metrics/counted.rs`, and record each event in exactly one place. For a gauge, add a line to
//! `metrics/computed.rs`, and compute its value in `telemetry/gauges.rs`. `make regenerate` updates the manual.

pub mod acl;
mod cluster;
pub mod codec;
pub mod connection_limits;
pub mod federation;
pub mod handle;
pub mod join_address;
pub mod large_message;
mod metrics;
pub mod protection;
pub mod telemetry;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
