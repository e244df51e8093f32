//! The reverse proxy: what the catalog says, as a configuration of HAProxy and as commands for one that runs.
//!
//! Services and their tags ask for URLs and ports ([`groups()`]). Those that reach the same instances share a [`Group`], and a
//! [`Site`] gives each group a backend with more places for servers than it needs. So instances come and go by [`Command`]s, and only
//! a new group needs a new configuration.

mod config;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod groups;
mod instance;
mod limits;
mod loops;
mod runtime;
mod site;
mod tags;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};

use corediscover_provision::model::spec::Domain;

pub use self::config::{Process, config, map};
pub use self::groups::{Group, Groups, InstanceId, Kind, Member, Services, Wanted, groups};
pub use self::instance::{Instance, instances};
pub use self::limits::{LIMIT_KEYS, Limits};
pub use self::loops::Listeners;
pub use self::runtime::{COMMANDS_MAX, Command, refusal, request};
pub use self::site::{Change, Site};
pub use self::tags::Wire;

/// What the user chose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The domains under which services are reached; empty for any.
    pub domains: Vec<Domain>,
    /// Only instances with this tag are served.
    pub only_tag: Option<String>,
    /// Addresses to listen on.
    pub bind: Vec<IpAddr>,
    /// Port for HTTP.
    pub http_port: u16,
    /// Port for HTTPS, if there is a certificate.
    pub https_port: u16,
    /// A PEM file with certificate and key, or a folder of such files.
    pub certificate: Option<String>,
    /// Whether HTTP only leads to HTTPS.
    pub only_https: bool,
    /// Whether a load balancer before the proxy tells the clients' addresses by the PROXY protocol.
    pub accept_proxy: bool,
    /// Whether a GET goes to another instance when the first one closes the connection without an answer. HAProxy copies each
    /// for that.
    pub resends: bool,
    /// Where the statistics page is.
    pub stats: SocketAddr,
}
