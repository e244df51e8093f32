//! The cluster's certificate authority, its certificates, and the requests to sign one.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::secret::Secret;
use crate::url::escape;

/// The start of the path in an agent's SPIFFE id.
const AGENT_PATH: &str = "agent/client/";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterCa {
    /// `None` until a leader creates the CA.
    pub root: Option<Arc<CaRoot>>,
    /// The root's private key in PEM format.
    pub key: Secret,
}

/// The public part of the CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRoot {
    /// The SHA-1 fingerprint of the certificate, as in Consul.
    pub id: String,
    /// The host in the SPIFFE ids. The ids of services have the one of [`CaRoot::active`].
    pub trust_domain: String,
    pub certificate: SignedCertificate,
    /// The lifetime of the certificates that the CA signs.
    pub leaf_ttl: Duration,
    /// Set in a secondary datacenter, once the primary has signed this CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intermediate: Option<Box<Intermediate>>,
}

impl CaRoot {
    /// The root whose trust domain the certificates of services have.
    pub fn active(&self) -> &Self {
        self.intermediate.as_ref().map_or(self, |intermediate| &intermediate.root)
    }
}

/// The primary datacenter's certificate for the CA of a secondary. It has the name and the key of the secondary's own
/// root, so the certificates of that CA verify with either root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intermediate {
    /// The primary's root.
    pub root: CaRoot,
    pub certificate: SignedCertificate,
}

impl Intermediate {
    /// The first protocol version that stores it.
    pub const PROTOCOL: u32 = 10;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedCertificate {
    pub pem: String,
    pub serial: u64,
    /// The SPIFFE id.
    pub uri: String,
    /// The validity period, in seconds since 1970.
    pub not_before: i64,
    pub not_after: i64,
    /// The validity that remained at signing. Holders schedule the renewal with it, because their clocks may differ.
    pub lifetime: Duration,
}

impl SignedCertificate {
    /// Whether half of the validity period has passed. `now` is in seconds since 1970.
    pub fn is_half_expired(&self, now: i64) -> bool {
        now >= self.not_before.midpoint(self.not_after)
    }
}

/// The holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// A client agent with `auto_encrypt`, by node name.
    Agent(String),
    Service(String),
}

/// A request for a certificate. The private key stays with the requester.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningRequest {
    pub subject: Subject,
    pub datacenter: String,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// A DER-encoded `SubjectPublicKeyInfo`.
    pub public_key: bytes::Bytes,
}

impl SigningRequest {
    /// The SPIFFE id in Consul's format.
    pub fn uri(&self, trust_domain: &str) -> String {
        let datacenter = escape(&self.datacenter);
        match &self.subject {
            Subject::Agent(node) => {
                format!("spiffe://{trust_domain}/{AGENT_PATH}dc/{datacenter}/id/{}", escape(node))
            }
            Subject::Service(name) => {
                format!("spiffe://{trust_domain}/ns/default/dc/{datacenter}/svc/{}", escape(name))
            }
        }
    }
}

/// Whether a SPIFFE id identifies an agent.
pub fn is_agent_uri(uri: &str) -> bool {
    let path = uri.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
    path.is_some_and(|(_, path)| path.starts_with(AGENT_PATH))
}
