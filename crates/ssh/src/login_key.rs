//! The key with which a connection has logged in, so that the caller can sign with the same key.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::model::certificate::Certificate;
use crate::model::known_hosts::kind_of;

/// The key that a machine has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginKey {
    pub source: KeySource,
    /// Whether the machine has accepted a certificate for the key. Such keys are often replaced every day.
    pub is_certified: bool,
}

/// The location of a private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    File(PathBuf),
    Agent {
        /// `None` for the agent that `SSH_AUTH_SOCK` names.
        socket: Option<PathBuf>,
        /// The public key in the format of a `.pub` file.
        public: String,
    },
}

impl LoginKey {
    /// Describes a key or certificate in an SSH agent.
    pub(super) fn in_agent(socket: Option<PathBuf>, identity: &ssh2::PublicKey) -> Self {
        let certified = Certificate::parse(identity.blob()).map(|certificate| certificate.key);
        let key = certified.as_deref().unwrap_or(identity.blob());
        let kind = kind_of(key).unwrap_or_default();
        let public = format!("{kind} {} {}", STANDARD.encode(key), identity.comment());
        Self { source: KeySource::Agent { socket, public }, is_certified: certified.is_some() }
    }
}
