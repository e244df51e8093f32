//! Certificates from an ACME CA: the operator's settings, the table, and the views of it.
//!
//! The leader orders the certificates with the crate `corediscover-acme`, and proxies serve them. All times are in
//! seconds since 1970.

mod rows;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod views;

pub use self::rows::{Account, Certificate, Host, OrderKind, Progress, ProxyFlags, ProxyRegistration};
pub use self::settings::{Directory, Email, HostName, LETS_ENCRYPT, Settings, SettingsChange};
pub use self::table::{Acme, AcmeCommand};
pub use self::views::{Bundle, CertificateView, Report, State};

/// The maximum number of host names with a certificate or an order. Every proxy receives all certificates.
pub const HOSTS_MAX: usize = 500;
/// The period in which the table counts orders. Let's Encrypt limits the orders of an account in such a period.
pub const ORDER_PERIOD: i64 = 3 * 3600;

/// The protocol version from which proxies know the tokens of the cluster's challenges.
pub const TOKENS_PROTOCOL: u32 = 14;
/// The token with which the leader tests whether a name leads to a proxy.
pub const PROBE_TOKEN: &str = "corediscover-probe";

/// Whether a string has only the characters of a token (RFC 8555, section 8.3), and a plausible length.
pub fn is_token(text: &str) -> bool {
    (1..=256).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

pub const PATH: &str = "/v1/operator/acme";
pub const RENEW_PATH: &str = "/v1/operator/acme/renew";
/// The route for the proxy on the agent's own machine.
pub const PROXY_PATH: &str = "/v1/agent/acme";
/// The start of the path that a CA requests for an HTTP-01 challenge (RFC 8555, section 8.3).
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
