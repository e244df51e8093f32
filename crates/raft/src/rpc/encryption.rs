//! Decides whether a connection between agents is encrypted, and how the peer must authenticate.
//!
//! Connections are protected by the cluster key, by CA-signed certificates, or by both. As long as neither is
//! required, agents without them are served in plaintext.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};

use corediscover_agent_core::handle::{ClusterKeys, Keys};
use corediscover_agent_core::protection::Rejections;
use corediscover_base::cluster_key::KeyId;
use corediscover_base::key_ring::KeyRing;
use corediscover_host::tls::{self, AutoTls, Trust};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;

use super::RpcError;
use super::enrollment::Issuer;

/// The name in self-signed certificates. It is never verified.
const MADE_NAME: &str = "corediscover";
/// Maximum number of machines whose last failure is remembered, so that each failure is logged only once.
const COMPLAINTS_MAX: usize = 256;

/// The credential that an agent must present before another one accepts its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredCredential {
    /// The cluster's encryption key.
    Key,
    /// A certificate signed by the cluster's CA.
    Certificate,
}

impl RequiredCredential {
    /// The value that a rejection handshake carries in its version field. Its name field carries this enum's
    /// `Display` string.
    pub(super) fn version(self) -> u32 {
        match self {
            Self::Key => 0,
            Self::Certificate => u32::MAX,
        }
    }

    /// The inverse of [`RequiredCredential::version`]. Returns `None` for a real version.
    pub(super) fn of_version(version: u32) -> Option<Self> {
        [Self::Key, Self::Certificate].into_iter().find(|needed| needed.version() == version)
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Key => "set the cluster's key with `encrypt` in the configuration",
            Self::Certificate => "set the machine's certificate with `tls.internal_rpc` in the configuration",
        }
    }
}

impl fmt::Display for RequiredCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key => "key needed",
            Self::Certificate => "certificate needed",
        })
    }
}

/// A side of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// The side that connects.
    Client = 1,
    /// The side that listens.
    Server = 2,
}

/// The basis on which a connection was accepted. The connection is closed when that no longer holds, for
/// example after its key was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrustBasis {
    /// Plaintext was allowed. The value is our side of the connection.
    Plain(Side),
    /// A verified certificate.
    Certificate,
    /// Certificates that both datacenters have verified, while neither has a key.
    WanCertificate,
    /// A key that both sides have.
    Key(KeyId),
}

/// Certificates for connections between agents, and the rules for them (Consul's `tls.internal_rpc`).
#[derive(Debug)]
pub struct Certificates {
    /// For connections to servers.
    pub connecting: Arc<ClientConfig>,
    /// For incoming connections; `None` if this agent has no certificate.
    pub listening: Option<Arc<ServerConfig>>,
    /// The name that the certificates of servers must have (`verify_server_hostname`).
    pub server_name: Option<ServerName<'static>>,
    /// Whether clients must present a certificate.
    pub verify_incoming: bool,
    /// Whether servers must present a certificate.
    pub verify_outgoing: bool,
    /// Like `listening`, for clients that request their certificate and so cannot present one.
    pub enrolling: Option<Arc<ServerConfig>>,
    /// Whether `connecting` presents a certificate from `auto_encrypt`.
    pub is_automatic: bool,
}

/// The properties of an agent's TLS configuration that decide whether it can be promoted to a server.
#[derive(Debug, Clone, Copy, Default)]
pub struct ServerTls {
    /// Whether other agents would reject its certificate if it were a server.
    pub lacks_certificate: bool,
    pub verifies_incoming: bool,
}

/// The encryption settings of this agent's connections. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Encryption(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    keys: ClusterKeys,
    /// See [`Encryption::new`].
    never_plain: bool,
    certificates: watch::Sender<Option<Arc<Certificates>>>,
    server_tls: watch::Sender<ServerTls>,
    made: OnceLock<SelfSigned>,
    /// The last logged failure for each machine.
    complaints: Mutex<BTreeMap<IpAddr, String>>,
    rejections: Arc<Rejections>,
    automatic: Arc<AutoTls>,
    /// The reference is weak, because the issuer uses connections itself.
    issuer: Mutex<Option<Weak<dyn Issuer>>>,
}

/// TLS with a self-signed certificate. It only encrypts; the cluster key authenticates the peer.
#[derive(Debug, Clone)]
struct SelfSigned {
    connecting: Arc<ClientConfig>,
    listening: Arc<ServerConfig>,
}

impl Encryption {
    /// Encrypts with `keys`, and follows their changes. With `never_plain` this agent sends no request to
    /// agents without a key, even while the cluster migrates to encryption.
    pub fn new(keys: ClusterKeys, never_plain: bool) -> Self {
        Self(Arc::new(Shared { keys, never_plain, ..Shared::default() }))
    }

    /// Uses these certificates for all connections from now on.
    pub fn set_certificates(&self, certificates: Option<Certificates>) {
        self.0.certificates.send_replace(certificates.map(Arc::new));
        self.0.rejections.clear();
    }

    pub fn set_server_tls(&self, server_tls: ServerTls) {
        self.0.server_tls.send_replace(server_tls);
    }

    /// Receives a new value after each reload.
    pub fn server_tls(&self) -> watch::Receiver<ServerTls> {
        self.0.server_tls.subscribe()
    }

    /// The certificates of `auto_encrypt`, which outlast a reload.
    pub fn automatic(&self) -> &Arc<AutoTls> {
        &self.0.automatic
    }

    /// Lets clients request certificates for as long as `issuer` exists.
    pub fn set_issuer(&self, issuer: Weak<dyn Issuer>) {
        *self.0.issuer.lock() = Some(issuer);
    }

    pub(super) fn issuer(&self) -> Option<Arc<dyn Issuer>> {
        self.0.issuer.lock().as_ref()?.upgrade()
    }

    pub fn rejections(&self) -> &Arc<Rejections> {
        &self.0.rejections
    }

    /// Whether this agent has a key or verifies certificates.
    pub fn is_configured(&self) -> bool {
        self.terms().calls_encrypted()
    }

    /// Whether this agent can authenticate the servers of other datacenters.
    pub fn can_federate(&self) -> bool {
        let terms = self.terms();
        terms.ring().is_some() || terms.federates_without_key()
    }

    /// The security policy for a connection that starts now.
    pub(super) fn terms(&self) -> SecurityPolicy<'_> {
        let (keys, certificates) = (self.0.keys.current(), self.0.certificates.borrow().clone());
        SecurityPolicy { encryption: self, keys, certificates }
    }

    /// Waits until a connection that was accepted for this reason must close, because a new one would be
    /// rejected.
    pub(super) async fn until_void(&self, ground: TrustBasis) {
        let (mut keys, mut certificates) = (self.0.keys.changes(), self.0.certificates.subscribe());
        while self.terms().allow(ground) {
            tokio::select! {
                biased;
                _ = keys.changed() => {}
                _ = certificates.changed() => {}
            }
        }
    }

    /// Logs an authentication failure with a machine once, until the reason changes or a connection succeeds.
    pub(super) fn note(&self, other: IpAddr, error: Option<&RpcError>) {
        let advice = match error {
            Some(RpcError::Unproven { needed, .. }) => needed.advice(),
            Some(RpcError::Untrusted(_)) => {
                "`corediscover tls cert create` creates certificates, and `reload` loads them"
            }
            Some(RpcError::Outdated { .. }) => "the manual's page on upgrading describes the steps",
            Some(_) => return,
            None => {
                self.0.complaints.lock().remove(&other);
                return;
            }
        };
        let text = error.map_or_default(ToString::to_string);
        let mut complaints = self.0.complaints.lock();
        if complaints.get(&other) == Some(&text) {
            return;
        }
        if complaints.len() >= COMPLAINTS_MAX {
            complaints.clear();
        }
        complaints.insert(other, text.clone());
        drop(complaints);
        tracing::warn!(machine = %other, hint = advice, "an RPC connection with another agent failed: {text}");
    }

    fn made(&self) -> Result<&SelfSigned, RpcError> {
        if let Some(made) = self.0.made.get() {
            return Ok(made);
        }
        let make = || -> anyhow::Result<SelfSigned> {
            let identity = tls::Identity::throw_away(vec![MADE_NAME.to_owned()])?;
            let connecting = tls::connecting(Trust::Anybody, None)?;
            Ok(SelfSigned { connecting, listening: tls::listening(identity, None)? })
        };
        let made = make().map_err(|error| RpcError::Unreachable(format!("cannot set up TLS: {error:#}")))?;
        Ok(self.0.made.get_or_init(|| made))
    }
}

/// A snapshot of the security policy, for one connection.
pub(super) struct SecurityPolicy<'a> {
    encryption: &'a Encryption,
    keys: Keys,
    certificates: Option<Arc<Certificates>>,
}

impl SecurityPolicy<'_> {
    fn allow(&self, ground: TrustBasis) -> bool {
        match ground {
            TrustBasis::Plain(Side::Client) => self.calls_plain(),
            TrustBasis::Plain(Side::Server) => self.needed().is_none(),
            TrustBasis::Certificate => !self.keys.demanded,
            TrustBasis::WanCertificate => self.federates_without_key(),
            TrustBasis::Key(id) => self.ring().is_some_and(|ring| ring.get(id).is_some()),
        }
    }

    /// The keys that this agent can authenticate with.
    pub(super) fn ring(&self) -> Option<&KeyRing> {
        self.keys.ring.as_deref()
    }

    /// Whether certificates alone authenticate other datacenters. A cluster that has a key always requires it,
    /// because keyring operations travel over these connections.
    pub(super) fn federates_without_key(&self) -> bool {
        self.ring().is_none()
            && self.has_certificate()
            && self.certificates.as_ref().is_some_and(|own| own.verify_incoming && own.verify_outgoing)
    }

    fn verifies_servers(&self) -> bool {
        self.certificates.as_ref().is_some_and(|certificates| certificates.verify_outgoing)
    }

    /// Whether this agent tries TLS when it connects to a server.
    pub(super) fn calls_encrypted(&self) -> bool {
        self.keys.ring.is_some() || self.verifies_servers()
    }

    /// The credential that this agent requires of servers.
    pub(super) fn wanted(&self) -> RequiredCredential {
        if self.keys.ring.is_some() { RequiredCredential::Key } else { RequiredCredential::Certificate }
    }

    /// Whether this agent falls back to plaintext with servers that cannot encrypt.
    pub(super) fn calls_plain(&self) -> bool {
        let never = self.encryption.0.never_plain && self.keys.ring.is_some();
        !self.keys.demanded && !never && !self.verifies_servers() && self.automatic().is_none()
    }

    /// Whether a server needs no key because its certificate was verified.
    pub(super) fn trusts_server(&self) -> bool {
        !self.keys.demanded && self.verifies_servers()
    }

    /// Whether this agent accepts encrypted connections.
    pub(super) fn accepts_encrypted(&self) -> bool {
        self.keys.ring.is_some() || self.has_certificate()
    }

    fn has_certificate(&self) -> bool {
        self.certificates.as_ref().is_some_and(|certificates| certificates.listening.is_some())
    }

    /// The credential that a plaintext client lacks, or `None` if plaintext is accepted.
    pub(super) fn needed(&self) -> Option<RequiredCredential> {
        let verifies = self.certificates.as_ref().is_some_and(|certificates| certificates.verify_incoming);
        match (self.keys.demanded, verifies) {
            (true, _) => Some(RequiredCredential::Key),
            (false, true) => Some(RequiredCredential::Certificate),
            (false, false) => None,
        }
    }

    /// Whether a client needs no key, because its certificate was verified or clients need no credentials.
    pub(super) fn trusts_client(&self) -> bool {
        !self.keys.demanded && self.has_certificate()
    }

    /// The TLS configuration for a connection to the server at `to`, and the name expected in its certificate.
    pub(super) fn connecting(
        &self,
        to: IpAddr,
    ) -> Result<(Arc<ClientConfig>, ServerName<'static>), RpcError> {
        match &self.certificates {
            Some(certificates) => {
                let name = certificates.server_name.clone().unwrap_or_else(|| to.into());
                Ok((certificates.connecting.clone(), name))
            }
            None => Ok((self.encryption.made()?.connecting.clone(), to.into())),
        }
    }

    fn automatic(&self) -> Option<&Certificates> {
        self.certificates.as_deref().filter(|certificates| certificates.is_automatic)
    }

    /// Whether this agent must obtain its certificate before it connects.
    pub(super) fn awaits_certificate(&self) -> bool {
        self.automatic().is_some_and(|own| !own.connecting.client_auth_cert_resolver.has_certs())
    }

    /// The TLS configuration for clients that request a certificate.
    pub(super) fn enrolling(&self) -> Result<Arc<ServerConfig>, RpcError> {
        let own = self.certificates.as_ref().and_then(|certificates| certificates.enrolling.clone());
        own.map_or_else(|| self.listening(), Ok)
    }

    /// The TLS configuration for incoming connections.
    pub(super) fn listening(&self) -> Result<Arc<ServerConfig>, RpcError> {
        let own = self.certificates.as_ref().and_then(|certificates| certificates.listening.clone());
        own.map_or_else(|| Ok(self.encryption.made()?.listening.clone()), Ok)
    }
}
