//! Vault as a data source of templates: requests, and the renewal of the token, of leases and of certificates.

mod client;
mod lease;
mod pki;
mod watch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::secret::Secret;

pub(crate) use self::client::Vault;
pub(crate) use self::lease::renew_token;
pub(crate) use self::pki::Destinations;
pub(crate) use self::watch::SecretWatch;
use crate::retry::Retry;

/// consul-template's `vault` block. Empty strings and paths mean "not set".
#[derive(Debug, Clone)]
pub struct VaultSettings {
    pub address: String,
    pub namespace: String,
    pub token: Secret,
    /// A file that Vault Agent keeps up to date. It takes precedence over `token`.
    pub token_file: PathBuf,
    pub renew_token: bool,
    /// Whether the token is a response-wrapping token that contains the real one.
    pub unwrap_token: bool,
    pub unwrapped: UnwrappedToken,
    pub ca_cert: PathBuf,
    pub ca_path: PathBuf,
    /// CA certificates in PEM format.
    pub ca_cert_bytes: String,
    pub client_cert: PathBuf,
    pub client_key: PathBuf,
    pub server_name: String,
    pub verify: bool,
    pub retry: Retry,
    /// The lease that is assumed for a secret without one.
    pub default_lease: Duration,
    /// The part of a lease that cannot be renewed after which its secret is read again.
    pub renewal_threshold: f64,
}

/// The last wrapping token and its content. Unwrapping works only once, so a reloaded configuration must share this.
#[derive(Debug, Clone, Default)]
pub struct UnwrappedToken(Arc<tokio::sync::Mutex<Option<(Secret, Secret)>>>);

/// The defaults of consul-template.
impl Default for VaultSettings {
    fn default() -> Self {
        Self {
            address: String::new(),
            namespace: String::new(),
            token: Secret::default(),
            token_file: PathBuf::new(),
            renew_token: true,
            unwrap_token: false,
            unwrapped: UnwrappedToken::default(),
            ca_cert: PathBuf::new(),
            ca_path: PathBuf::new(),
            ca_cert_bytes: String::new(),
            client_cert: PathBuf::new(),
            client_key: PathBuf::new(),
            server_name: String::new(),
            verify: true,
            retry: Retry::default(),
            default_lease: Duration::from_mins(5),
            renewal_threshold: 0.9,
        }
    }
}
