//! The rows of the ACME table.

use std::collections::BTreeSet;

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use super::settings::{Directory, Email, HostName, SettingsChange};

/// The cluster's account at a CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    pub directory: Directory,
    pub email: Option<Email>,
    pub url: String,
    /// The private key in PKCS #8, encoded in Base64.
    pub key: Secret,
    /// The thumbprint of the public key, which is all that a proxy needs to respond to a challenge.
    pub thumbprint: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificate {
    /// The certificate and its intermediates in PEM format.
    pub chain: String,
    /// The private key in PEM format.
    pub key: Secret,
    /// The CA that has issued it.
    pub directory: Directory,
    pub not_before: i64,
    pub not_after: i64,
    /// The time of receipt, on the leader's clock.
    pub received_at: i64,
}

impl Certificate {
    pub fn lifetime(&self) -> i64 {
        self.not_after - self.not_before
    }

    /// The time at which two thirds of the lifetime have passed.
    pub fn two_thirds(&self) -> i64 {
        self.not_after - self.lifetime() / 3
    }
}

/// The state of the work towards a name's next certificate. It is in the log, so that a new leader continues the backoff.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The time from which a new certificate is needed.
    pub renew_at: i64,
    /// The end of the backoff.
    pub retry_at: i64,
    /// The last time at which a successful probe ended the backoff.
    pub hastened_at: i64,
    /// The end of a rate limit. Not even an operator can order earlier.
    pub blocked_until: i64,
    /// The number of orders since the last certificate. An order counts from its start.
    pub failures: u32,
    /// The start times of the latest of those orders.
    pub attempts: Vec<i64>,
    pub error: Option<String>,
    /// The reason why the leader's own request for this name has not reached a proxy.
    pub unreachable: Option<String>,
}

/// A host name that has a certificate, or needs one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Host {
    /// Whether a proxy has a route for the name. Otherwise its certificate is kept until it expires, but not renewed.
    pub routed: bool,
    pub certificate: Option<Certificate>,
    pub progress: Progress,
    /// The token of the latest challenge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// Each kind of order has its own share of the CA's rate limit, so that failing names cannot delay the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OrderKind {
    /// An order for a name whose certificate is still valid, unless it has failed often.
    Renewal,
    /// The first attempt for a new name that is known to reach a proxy.
    New,
    /// The first attempt for any other new name.
    Unverified,
    Retry,
}

/// The flags that decide for which names a proxy needs certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProxyFlags {
    /// The values of `--domain`.
    pub domains: Vec<String>,
    pub only_tag: Option<String>,
    pub only_routes: bool,
    /// The names and wildcards in the operator's own certificates.
    pub own_names: BTreeSet<String>,
}

impl ProxyFlags {
    pub fn has_own_certificate(&self, name: &HostName) -> bool {
        let wildcard = name.as_str().split_once('.').map(|(_, parent)| format!("*.{parent}"));
        self.own_names.contains(name.as_str())
            || wildcard.is_some_and(|wildcard| self.own_names.contains(&wildcard))
    }
}

/// The request with which a proxy announces itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProxyRegistration {
    pub flags: ProxyFlags,
    /// The proxy's `--acme-*` flags.
    pub settings: SettingsChange,
}
