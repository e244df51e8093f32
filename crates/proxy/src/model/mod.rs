//! Translates the catalog into an HAProxy configuration and into runtime commands for a running HAProxy.
//!
//! Services and their tags define routes: URLs and ports ([`groups()`]). Routes that reach the same instances
//! share a [`Group`], and a [`Site`] gives each group a backend with spare server slots. Instances can thus
//! be added and removed with [`Command`]s, and only a new group needs a new configuration.

mod access;
mod acme;
mod applications;
mod build;
mod client_address;
mod config;
mod forwarding;
mod frontend;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod grace;
mod groups;
mod hiding;
mod instance;
mod limits;
mod lookups;
mod loops;
mod preferences;
mod problem;
mod redirect;
mod report;
mod route;
mod rules;
mod runtime;
mod site;
mod table;
mod tags;
#[cfg(test)]
mod tests;
mod weights;

use std::net::{IpAddr, SocketAddr};

use corediscover_base::domain::Domain;

pub(crate) use self::acme::{AcmeRules, PENDING, SECURED};
pub use self::acme::{certificate_names, check_flags};
pub(crate) use self::applications::with_placeholders;
pub use self::build::Build;
pub(crate) use self::client_address::Sources;
pub(crate) use self::config::{Extras, config_with, listeners};
pub use self::config::{Process, config, config_for, map};
pub(crate) use self::grace::Grace;
pub use self::groups::{DesiredRouting, Group, Groups, InstanceId, Kind, Member, Services, groups};
pub use self::instance::{Instance, instances, services_of};
pub use self::limits::{LIMIT_KEYS, Limits};
pub use self::loops::Listeners;
pub(crate) use self::preferences::Preferences;
pub use self::report::{AssumedFlags, Report};
pub use self::rules::Rules;
pub use self::runtime::{COMMANDS_MAX, Command, refusal, request};
pub use self::site::{Change, Site};
pub use self::tags::Wire;

/// The user's settings for the proxy.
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
    /// A PEM file with certificate and key, or a directory of such files.
    pub certificate: Option<String>,
    /// Whether HTTP requests are redirected to HTTPS.
    pub only_https: bool,
    /// Whether a load balancer in front of the proxy sends client addresses with the PROXY protocol.
    pub accept_proxy: bool,
    /// Whether a GET is retried on another instance if the first closes the connection without a response.
    /// This makes HAProxy copy every GET request.
    pub resends: bool,
    /// Address of the statistics page.
    pub stats: SocketAddr,
}
