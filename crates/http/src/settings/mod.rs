//! The HTTP API's configuration.

pub(crate) mod access;
pub(crate) mod headers;
pub(crate) mod limits;

use std::path::PathBuf;

use corediscover_agent_core::handle::ReloadRequest;
use corediscover_agent_core::telemetry;
use corediscover_base::dns::Name;
use corediscover_catalog::acl::DefaultPolicy;
use corediscover_dns::model::Policy;
use tokio::sync::mpsc;

use self::access::Access;
use self::headers::ResponseHeaders;
use self::limits::Limits;
use crate::ui::UiAccess;

/// The HTTP API's configuration.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// Limits on connections, bodies and time.
    pub limits: Limits,
    /// Restrictions on paths and on the source of writes.
    pub access: Access,
    /// Host names, besides `localhost`, under which browsers may use a loopback listener (`http_config.allowed_hosts`).
    pub allowed_hosts: Vec<String>,
    /// Headers added to every response.
    pub headers: ResponseHeaders,
    /// Metric naming and export settings.
    pub telemetry: telemetry::Settings,
    /// Receives `PUT /v1/agent/reload` requests. If `None`, they are rejected.
    pub reload: Option<mpsc::Sender<ReloadRequest>>,
    /// Builds the report for `GET /v1/agent/self?protection`.
    pub inspector: corediscover_agent_core::protection::Inspector,
    /// The DNS server's policy, needed to explain its answers.
    pub dns_policy: Policy,
    /// The alternative DNS domain.
    pub alternative_zone: Option<Name>,
    /// Controls who may access the web UI.
    pub ui: UiAccess,
    /// The data directory, which holds the ACL bootstrap reset file.
    pub data_dir: Option<PathBuf>,
    /// Whether Connect-native services admit their clients. If `None`, the default ACL policy decides.
    pub intention_policy: Option<DefaultPolicy>,
}
