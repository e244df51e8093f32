//! Decides whether a connection between agents is encrypted, and what the other agent has to prove.
//!
//! Connections are protected by the cluster key, by certificates of an authority, or by both. As long as neither is
//! required, agents without them, such as those of release 0.1, are served in plain text.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use corediscover_host::tls::{self, Trust};
use corediscover_model::key_ring::{KeyId, KeyRing};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;

use super::RpcError;
use crate::handle::{ClusterKeys, Keys};

/// The name in certificates that are made at the start. Nobody looks at it.
const MADE_NAME: &str = "corediscover";
/// Number of machines whose last logged failure is remembered, so that it is logged once.
const COMPLAINTS_MAX: usize = 256;

/// What an agent must prove before another one accepts its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needed {
    /// That it has the cluster's key.
    Key,
    /// A certificate of the cluster's authority.
    Certificate,
}

impl Needed {
    /// A refusal has this number in place of the protocol version, and this enum's text in place of the name, which
    /// release 0.1 shows to its operator.
    pub(super) fn version(self) -> u32 {
        match self {
            Self::Key => 0,
            Self::Certificate => u32::MAX,
        }
    }

    /// The reverse of it; `None` for a version.
    pub(super) fn of_version(version: u32) -> Option<Self> {
        [Self::Key, Self::Certificate].into_iter().find(|needed| needed.version() == version)
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Key => "`encrypt` in the configuration gives a machine the cluster's key",
            Self::Certificate => "`tls.internal_rpc` in the configuration names a machine's certificate",
        }
    }
}

impl fmt::Display for Needed {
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
    /// Who has connected.
    Client = 1,
    /// Who listens.
    Server = 2,
}

/// Why a connection was accepted. It is closed when that reason no longer holds, for example after its key was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ground {
    /// Plain text was allowed. The value is our side of the connection.
    Plain(Side),
    /// Certificates.
    Certificate,
    /// A key that both sides have.
    Key(KeyId),
}

/// Certificates for connections between agents, and the rules for them (Consul's `tls.internal_rpc`).
#[derive(Debug)]
pub struct Certificates {
    /// For connections to servers.
    pub connecting: Arc<ClientConfig>,
    /// For those who connect here; `None` if this agent has no certificate.
    pub listening: Option<Arc<ServerConfig>>,
    /// The name that the certificates of servers must have (`verify_server_hostname`).
    pub server_name: Option<ServerName<'static>>,
    /// Whoever connects needs a certificate.
    pub verify_incoming: bool,
    /// Every server needs a certificate.
    pub verify_outgoing: bool,
}

/// How the connections of this agent are encrypted. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Encryption(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    keys: ClusterKeys,
    /// See [`Encryption::new`].
    never_plain: bool,
    certificates: watch::Sender<Option<Arc<Certificates>>>,
    made: OnceLock<Made>,
    /// The last complaint about each machine.
    complaints: Mutex<BTreeMap<IpAddr, String>>,
}

/// TLS with a self-made certificate. It only encrypts; the cluster key proves who the other side is.
#[derive(Debug, Clone)]
struct Made {
    connecting: Arc<ClientConfig>,
    listening: Arc<ServerConfig>,
}

impl Encryption {
    /// Encrypts with `keys`, and follows their changes. With `never_plain` this agent sends no request to agents
    /// without a key, even while the cluster moves to one.
    pub fn new(keys: ClusterKeys, never_plain: bool) -> Self {
        Self(Arc::new(Shared { keys, never_plain, ..Shared::default() }))
    }

    /// Uses these certificates for all connections from now on.
    pub fn set_certificates(&self, certificates: Option<Certificates>) {
        self.0.certificates.send_replace(certificates.map(Arc::new));
    }

    /// What holds for a connection that begins now.
    pub(super) fn terms(&self) -> Terms<'_> {
        let (keys, certificates) = (self.0.keys.current(), self.0.certificates.borrow().clone());
        Terms { encryption: self, keys, certificates }
    }

    /// Waits until a connection that was accepted for this reason must close, because a new one would be refused.
    pub(super) async fn until_void(&self, ground: Ground) {
        let (mut keys, mut certificates) = (self.0.keys.changes(), self.0.certificates.subscribe());
        while self.terms().allow(ground) {
            tokio::select! {
                biased;
                _ = keys.changed() => {}
                _ = certificates.changed() => {}
            }
        }
    }

    /// Logs why there is no connection with a machine: once, until the reason changes or there is a connection.
    pub(super) fn note(&self, other: IpAddr, error: Option<&RpcError>) {
        let advice = match error {
            Some(RpcError::Unproven { needed, .. }) => needed.advice(),
            Some(RpcError::Untrusted(_)) => {
                "`corediscover tls cert create` makes certificates; `reload` reads new ones"
            }
            Some(_) => return,
            None => {
                self.0.complaints.lock().remove(&other);
                return;
            }
        };
        let text = error.map(ToString::to_string).unwrap_or_default();
        let mut complaints = self.0.complaints.lock();
        if complaints.get(&other) == Some(&text) {
            return;
        }
        if complaints.len() >= COMPLAINTS_MAX {
            complaints.clear();
        }
        complaints.insert(other, text.clone());
        drop(complaints);
        tracing::warn!(machine = %other, hint = advice, "no connection between agents: {text}");
    }

    fn made(&self) -> Result<&Made, RpcError> {
        if let Some(made) = self.0.made.get() {
            return Ok(made);
        }
        let make = || -> anyhow::Result<Made> {
            let identity = tls::Identity::throw_away(vec![MADE_NAME.to_owned()])?;
            let connecting = tls::connecting(Trust::Anybody, None)?;
            Ok(Made { connecting, listening: tls::listening(identity, None)? })
        };
        let made = make().map_err(|error| RpcError::Unreachable(format!("no TLS: {error:#}")))?;
        Ok(self.0.made.get_or_init(|| made))
    }
}

/// What holds for one connection.
pub(super) struct Terms<'a> {
    encryption: &'a Encryption,
    keys: Keys,
    certificates: Option<Arc<Certificates>>,
}

impl Terms<'_> {
    fn allow(&self, ground: Ground) -> bool {
        match ground {
            Ground::Plain(Side::Client) => self.calls_plain(),
            Ground::Plain(Side::Server) => self.needed().is_none(),
            Ground::Certificate => !self.keys.demanded,
            Ground::Key(id) => self.ring().is_some_and(|ring| ring.get(id).is_some()),
        }
    }

    /// The keys that can be proved.
    pub(super) fn ring(&self) -> Option<&KeyRing> {
        self.keys.ring.as_deref()
    }

    fn verifies_servers(&self) -> bool {
        self.certificates.as_ref().is_some_and(|certificates| certificates.verify_outgoing)
    }

    /// Whether this agent asks servers for an encrypted connection.
    pub(super) fn calls_encrypted(&self) -> bool {
        self.keys.ring.is_some() || self.verifies_servers()
    }

    /// What it wants servers to show.
    pub(super) fn wanted(&self) -> Needed {
        if self.keys.ring.is_some() { Needed::Key } else { Needed::Certificate }
    }

    /// Whether this agent uses plain text with servers that cannot encrypt.
    pub(super) fn calls_plain(&self) -> bool {
        let never = self.encryption.0.never_plain && self.keys.ring.is_some();
        !self.keys.demanded && !never && !self.verifies_servers()
    }

    /// Whether a server needs no key because its certificate was verified.
    pub(super) fn trusts_server(&self) -> bool {
        !self.keys.demanded && self.verifies_servers()
    }

    /// Whether those who connect may ask for an encrypted connection.
    pub(super) fn answers_encrypted(&self) -> bool {
        self.keys.ring.is_some() || self.has_certificate()
    }

    fn has_certificate(&self) -> bool {
        self.certificates.as_ref().is_some_and(|certificates| certificates.listening.is_some())
    }

    /// What an agent that connects in plain text must have instead; `None` if plain text is accepted.
    pub(super) fn needed(&self) -> Option<Needed> {
        let verifies = self.certificates.as_ref().is_some_and(|certificates| certificates.verify_incoming);
        match (self.keys.demanded, verifies) {
            (true, _) => Some(Needed::Key),
            (false, true) => Some(Needed::Certificate),
            (false, false) => None,
        }
    }

    /// Whether a client needs no key: its certificate was verified, or no client needs anything.
    pub(super) fn trusts_client(&self) -> bool {
        !self.keys.demanded && self.has_certificate()
    }

    /// TLS for a connection to the server at this address, and the name in its certificate.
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

    /// TLS for those who connect here.
    pub(super) fn listening(&self) -> Result<Arc<ServerConfig>, RpcError> {
        let own = self.certificates.as_ref().and_then(|certificates| certificates.listening.clone());
        own.map_or_else(|| Ok(self.encryption.made()?.listening.clone()), Ok)
    }
}
