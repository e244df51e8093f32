//! The validated configuration of an agent.

mod protection;
mod reloadable;
mod servers;
mod tls_files;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_agent_core::telemetry;
use corediscover_base::names::{DOMAIN_BYTES_MAX, Datacenter, hidden_from_dns};
use corediscover_catalog::state::Autopilot;
use corediscover_catalog::sync::servers::Mode;
use corediscover_host::hint::{WithHint as _, advise, fault};
use corediscover_host::log::Outputs;

pub use self::protection::{PROTECTION_FILE, remember_protection};
use self::servers::{bootstrap_settings, is_named, replace_after, replace_mode};
use crate::addresses::Addresses;
use crate::data_files::PEERS_FILE;
use crate::fragment::Fragment;
use crate::machine::{HttpAddress, ip};
use crate::node_name::default_name;
use crate::tls::{Tls, TlsContext};
use crate::wan::Wan;
use crate::{Acl, CheckPolicy, Connect, Definition, Encrypt, HttpRules, WatchDefinition};

/// Consul's default ports.
const PORT_DNS: u16 = 8600;
const PORT_HTTP: u16 = 8500;
const PORT_SERVER: u16 = 8300;
const PORT_SERF_LAN: u16 = 8301;
/// Consul's default for `http_max_conns_per_client`.
const HTTP_CONNECTIONS_PER_CLIENT: usize = 200;
/// Consul's default for `kv_max_value_size`.
const KV_VALUE_BYTES: usize = 512 * 1024;
/// Upper limit of `kv_max_value_size`: each value must fit in one Raft log entry and one RPC message.
const KV_VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Interval between join attempts. Consul's `retry_interval` is 30 s, which is too long to wait for a peer
/// that boots a second later.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Consul's default for `check_update_interval`: how long syncing may be deferred when only a check's output
/// has changed.
const CHECK_UPDATE_INTERVAL: Duration = Duration::from_mins(5);
/// Consul's default for `recursor_timeout`.
const RECURSOR_TIMEOUT: Duration = Duration::from_secs(2);
/// Consul's default for `udp_answer_limit`, the maximum number of answers in a UDP response without EDNS.
const UDP_ANSWER_LIMIT: u16 = 3;
/// Maximum number of node metadata pairs (Consul's limit).
const NODE_META_PAIRS_MAX: usize = 64;

/// Ports of the agent; `None` disables a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// DNS, over UDP and TCP.
    pub dns: Option<u16>,
    pub http: Option<u16>,
    /// HTTPS; off unless configured.
    pub https: Option<u16>,
    /// RPC between servers and agents.
    pub server: u16,
    /// Gossip, over UDP and TCP.
    pub serf_lan: u16,
}

impl Soa {
    fn of(fragment: &Fragment) -> anyhow::Result<Self> {
        Ok(Self {
            refresh: seconds("dns_config.soa.refresh", fragment.soa_refresh, 3600)?,
            retry: seconds("dns_config.soa.retry", fragment.soa_retry, 600)?,
            expire: seconds("dns_config.soa.expire", fragment.soa_expire, 86400)?,
            min_ttl: seconds("dns_config.soa.min_ttl", fragment.soa_min_ttl, 0)?,
        })
    }
}

impl Ports {
    fn of(fragment: &Fragment) -> anyhow::Result<Self> {
        Ok(Self {
            dns: port("dns", fragment.port_dns, PORT_DNS)?,
            http: port("http", fragment.port_http, PORT_HTTP)?,
            // As in Consul, 0 and negative numbers disable HTTPS.
            https: match fragment.port_https {
                Some(1..) => port("https", fragment.port_https, 0)?,
                _ => None,
            },
            server: port("server", fragment.port_server, PORT_SERVER)?
                .context("ports.server cannot be -1")?,
            serf_lan: port("serf_lan", fragment.port_serf_lan, PORT_SERF_LAN)?
                .context("ports.serf_lan cannot be -1")?,
        })
    }
}

/// TTLs of DNS answers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DnsTtl {
    /// TTL of node lookups.
    pub node: Duration,
    /// TTLs of service lookups, by service name. A trailing `*` matches any suffix.
    pub service: BTreeMap<String, Duration>,
}

/// The timer fields of the SOA record, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    pub refresh: u32,
    pub retry: u32,
    pub expire: u32,
    /// Negative TTL.
    pub min_ttl: u32,
}

/// The validated configuration of an agent.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// The node's name in the catalog.
    pub node_name: String,
    /// The configured node ID (a UUID). If `None`, the ID in the data directory is used.
    pub node_id: Option<String>,
    pub node_meta: BTreeMap<String, String>,
    /// Additional addresses of the node, by name.
    pub tagged_addresses: BTreeMap<String, String>,
    pub datacenter: Datacenter,
    /// DNS zone, without leading or trailing dots.
    pub domain: String,
    /// Second DNS zone.
    pub alt_domain: Option<String>,
    /// Directory for the agent's state; `None` keeps it in memory (`-dev`).
    pub data_dir: Option<PathBuf>,
    /// Development mode.
    pub dev: bool,
    /// Whether the agent is a server or a client.
    pub server: bool,
    /// Bootstrap a cluster immediately, with this agent as its only server.
    pub bootstrap: bool,
    /// Bootstrap a cluster once this many servers have discovered each other.
    pub expect: Option<usize>,
    /// Address that gossip and RPC listen on.
    pub bind: IpAddr,
    /// Address at which other machines reach this agent.
    pub advertise: IpAddr,
    /// Why the advertise address was chosen, if it was auto-detected.
    pub advertise_reason: Option<String>,
    /// Addresses on which the HTTP API listens.
    pub http: Vec<HttpAddress>,
    /// Addresses on which the HTTPS API listens, if it has a port.
    pub https: Vec<IpAddr>,
    /// TLS settings for the HTTPS API and for connections between agents.
    pub tls: Tls,
    /// The cluster key.
    pub encrypt: Encrypt,
    /// The cluster CA.
    pub connect: Connect,
    /// The connections to other datacenters.
    pub wan: Wan,
    pub acl: Acl,
    /// Addresses that DNS listens on.
    pub dns: Vec<IpAddr>,
    /// Whether DNS also listens on port 53 if that is free. This is the default in the container image.
    pub dns_on_port_53: bool,
    pub ports: Ports,
    /// Addresses of agents to join.
    pub retry_join: Vec<String>,
    /// Interval between join attempts.
    pub retry_interval: Duration,
    /// DNS servers for names outside the agent's zones.
    pub recursors: Vec<String>,
    /// Timeout of a query to a recursor.
    pub recursor_timeout: Duration,
    /// Query the recursors in random order.
    pub recursor_random: bool,
    /// DNS answers contain only instances whose checks pass.
    pub only_passing: bool,
    /// Set the TC bit in truncated answers.
    pub enable_truncate: bool,
    /// Do not compress the names in DNS answers.
    pub disable_compression: bool,
    /// Add node metadata to DNS answers, as additional TXT records.
    pub node_meta_txt: bool,
    pub dns_ttl: DnsTtl,
    /// Maximum number of answers in a UDP response without EDNS.
    pub udp_answer_limit: u16,
    /// Maximum number of address records in any response; 0 means no limit.
    pub a_record_limit: u16,
    /// Timer fields of the SOA record.
    pub soa: Soa,
    /// Maximum HTTP connections per client address (`limits.http_max_conns_per_client`); `None` means no limit.
    pub http_connections_per_client: Option<usize>,
    /// Maximum RPC connections per client address (`limits.rpc_max_conns_per_client`), if configured.
    pub rpc_connections_per_client: Option<usize>,
    /// Request restrictions and extra response headers of the HTTP API.
    pub http_rules: HttpRules,
    /// Metric names, filters and sinks.
    pub telemetry: telemetry::Settings,
    /// Log format and destinations.
    pub log: Outputs,
    /// Maximum size of a KV value (`limits.kv_max_value_size`).
    pub kv_value_bytes: usize,
    /// Whether the web UI is served to all HTTP clients or to none. `None` serves it to local clients only.
    pub ui: Option<bool>,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub log_level: String,
    /// File to write the process id to.
    pub pid_file: Option<PathBuf>,
    /// Leave the cluster on SIGTERM. `None` is Consul's default: clients leave, servers do not.
    pub leave_on_terminate: Option<bool>,
    /// Leave the cluster on SIGINT. `None` has the same meaning as for `leave_on_terminate`.
    pub leave_on_interrupt: Option<bool>,
    /// Initial autopilot settings, applied if this server becomes leader of a cluster that has none.
    pub autopilot: Autopilot,
    /// Whether dead servers are replaced.
    pub replace: Mode,
    /// How long a server must be dead before it is replaced.
    pub replace_after: Duration,
    /// How long syncing may be deferred when only a check's output has changed.
    pub check_update_interval: Duration,
    /// Agent-wide check settings.
    pub check_policy: CheckPolicy,
    /// Whether this agent runs commands sent by `corediscover exec`.
    pub remote_exec: bool,
    /// Services from the configuration.
    pub services: Vec<Definition>,
    /// Checks from the configuration.
    pub checks: Vec<Definition>,
    /// Watches from the configuration.
    pub watches: Vec<WatchDefinition>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Validates a merged configuration. `hostname` is the node's name, unless one is configured or saved.
    ///
    /// # Errors
    /// Fails if a setting is invalid. Errors use Consul's wording and add a hint.
    pub fn check(mut fragment: Fragment, hostname: &str) -> anyhow::Result<Self> {
        crate::secure::check(&fragment)?;
        let dev = fragment.dev.unwrap_or(false);
        let mut warnings = std::mem::take(&mut fragment.warnings);
        let data_dir = resolve_data_dir(fragment.data_dir.take(), dev)?;
        let Addresses { bind, advertise, advertise_reason, http, https, dns } =
            Addresses::of(&fragment, dev, &mut warnings)?;
        let (ports, soa, check_policy) =
            (Ports::of(&fragment)?, Soa::of(&fragment)?, CheckPolicy::of(&fragment)?);
        let is_new = data_dir.as_ref().is_none_or(|data_dir| !data_dir.join(PEERS_FILE).exists());
        let named = (!fragment.server_at.is_empty())
            .then(|| {
                is_named(&fragment.server_at, fragment.server, advertise, hostname, is_new, &mut warnings)
            })
            .transpose()?;
        let server = named.or(fragment.server).unwrap_or(dev);
        // With `-server-at` all machines have the same flags, so clients must ignore `-bootstrap-expect`.
        let expect = fragment.bootstrap_expect.filter(|_| named != Some(false));
        let (bootstrap, expect) = bootstrap_settings(fragment.bootstrap, expect, server, dev, &mut warnings)?;
        let connect = fragment.connect.check(dev, !server, &mut warnings);
        if fragment.node_meta.len() > NODE_META_PAIRS_MAX {
            bail!("node_meta cannot contain more than {NODE_META_PAIRS_MAX} key/value pairs");
        }
        let node_name = node_name(fragment.node_name, data_dir.as_deref(), hostname, &mut warnings)?;
        let domain = zone(fragment.domain.as_deref().unwrap_or("consul"))?;
        let alt_domain =
            fragment.alt_domain.as_deref().filter(|text| !text.is_empty()).map(zone).transpose()?;
        let datacenter = datacenter_of(fragment.datacenter)?;
        let context = TlsContext::of(ports.https.is_some(), server, &connect, &datacenter, &domain);
        let tls = fragment.tls.check(context, &mut warnings)?;
        Ok(Self {
            node_name,
            node_id: fragment.node_id,
            node_meta: fragment.node_meta,
            tagged_addresses: fragment.tagged_addresses,
            datacenter,
            domain,
            alt_domain,
            data_dir,
            dev,
            server,
            bootstrap,
            expect,
            bind,
            advertise,
            advertise_reason,
            http,
            https,
            tls,
            connect,
            wan: fragment.wan.check(bind, advertise, &mut warnings)?,
            encrypt: fragment.encrypt.check(dev, &mut warnings)?,
            acl: fragment.acl.check(&mut warnings),
            dns,
            dns_on_port_53: false,
            ports,
            retry_join: fragment.retry_join,
            retry_interval: fragment.retry_interval.unwrap_or(RETRY_INTERVAL),
            recursors: recursors(fragment.recursors)?,
            recursor_timeout: recursor_timeout(fragment.dns_recursor_timeout),
            recursor_random: recursor_random(fragment.dns_recursor_strategy.as_deref())?,
            only_passing: fragment.dns_only_passing.unwrap_or(false),
            enable_truncate: fragment.dns_enable_truncate.unwrap_or(false),
            disable_compression: fragment.dns_disable_compression.unwrap_or(false),
            node_meta_txt: fragment.dns_node_meta_txt.unwrap_or(true),
            dns_ttl: DnsTtl {
                node: fragment.dns_node_ttl.unwrap_or_default(),
                service: fragment.dns_service_ttl,
            },
            udp_answer_limit: small(
                "dns_config.udp_answer_limit",
                fragment.dns_udp_answer_limit,
                UDP_ANSWER_LIMIT,
            )?,
            a_record_limit: small("dns_config.a_record_limit", fragment.dns_a_record_limit, 0)?,
            soa,
            http_connections_per_client: connections_per_client(fragment.limits_http_max_conns_per_client),
            rpc_connections_per_client: fragment.limits_rpc_max_conns_per_client.map(positive_or_all),
            kv_value_bytes: kv_value_bytes(fragment.limits_kv_max_value_size)?,
            http_rules: fragment.http.check()?,
            telemetry: fragment.telemetry.check()?,
            log: fragment.log.check()?,
            ui: fragment.ui,
            log_level: log_level(fragment.log_level.as_deref(), dev)?,
            pid_file: fragment.pid_file,
            leave_on_terminate: fragment.leave_on_terminate.or(dev.then_some(true)),
            leave_on_interrupt: fragment.skip_leave_on_interrupt.map(|skip| !skip).or(dev.then_some(true)),
            autopilot: fragment.autopilot.check()?,
            replace: replace_mode(fragment.replace.as_deref())?,
            replace_after: replace_after(fragment.replace_after)?,
            check_update_interval: fragment.check_update_interval.unwrap_or(CHECK_UPDATE_INTERVAL),
            check_policy,
            remote_exec: fragment.disable_remote_exec == Some(false),
            services: fragment.services,
            checks: fragment.checks,
            watches: fragment.watches,
            warnings,
        })
    }
}

fn node_name(
    given: Option<String>,
    data_dir: Option<&std::path::Path>,
    hostname: &str,
    warnings: &mut Vec<String>,
) -> anyhow::Result<String> {
    let name = given.map_or_else(|| default_name(data_dir, hostname, warnings), Ok)?;
    check_node_name(&name, warnings).map(|()| name)
}

fn check_node_name(node_name: &str, warnings: &mut Vec<String>) -> anyhow::Result<()> {
    if node_name.trim().is_empty() {
        return Err(fault("node_name cannot be empty", "set a name with --node"));
    }
    if let Some(reason) = node_name.split('.').find_map(hidden_from_dns) {
        warnings.push(format!("Node name {node_name:?} will not be discoverable via DNS due to {reason}"));
    }
    Ok(())
}

/// The configuration has no data directory, and is not for development mode.
#[derive(Debug, thiserror::Error)]
#[error("data_dir cannot be empty")]
pub struct MissingDataDir;

/// Returns the data directory, or `None` in development mode.
fn resolve_data_dir(given: Option<PathBuf>, dev: bool) -> anyhow::Result<Option<PathBuf>> {
    if dev {
        return Ok(None);
    }
    match given.filter(|dir| !dir.as_os_str().is_empty()) {
        Some(dir) => Ok(Some(dir)),
        None => Err(advise(
            MissingDataDir.into(),
            "set `data_dir` in a configuration file; `agent` also accepts --data-dir, or --dev for testing",
        )),
    }
}

fn datacenter_of(text: Option<String>) -> anyhow::Result<Datacenter> {
    Ok(text.map(|text| text.parse()).transpose()?.unwrap_or_default())
}

fn port(name: &str, number: Option<i64>, default: u16) -> anyhow::Result<Option<u16>> {
    match number {
        None => Ok(Some(default)),
        Some(-1) => Ok(None),
        Some(number) => u16::try_from(number)
            .map(Some)
            .with_context(|| format!("ports.{name}: {number} is not a port"))
            .hint("ports are 1 to 65535; -1 disables a listener"),
    }
}

fn small(key: &str, number: Option<i64>, default: u16) -> anyhow::Result<u16> {
    number.map_or(Ok(default), |number| {
        u16::try_from(number).with_context(|| format!("{key} cannot be {number}"))
    })
}

fn connections_per_client(number: Option<i64>) -> Option<usize> {
    // As in Consul, zero and negative numbers mean no limit.
    number.map_or(Some(HTTP_CONNECTIONS_PER_CLIENT), |number| {
        usize::try_from(number).ok().filter(|max| *max > 0)
    })
}

/// Converts a limit for which zero and negative numbers mean unlimited.
fn positive_or_all(number: i64) -> usize {
    usize::try_from(number).ok().filter(|max| *max > 0).unwrap_or(usize::MAX)
}

fn kv_value_bytes(number: Option<i64>) -> anyhow::Result<usize> {
    let Some(number) = number else { return Ok(KV_VALUE_BYTES) };
    let bytes = usize::try_from(number).ok().filter(|bytes| (1..=KV_VALUE_BYTES_MAX).contains(bytes));
    bytes
        .with_context(|| format!("limits.kv_max_value_size cannot be {number}"))
        .hint(format!("use a size of 1 to {KV_VALUE_BYTES_MAX} bytes; the default is {KV_VALUE_BYTES}"))
}

fn seconds(key: &str, number: Option<i64>, default: u32) -> anyhow::Result<u32> {
    number.map_or(Ok(default), |number| {
        u32::try_from(number).with_context(|| format!("{key} cannot be {number}"))
    })
}

fn zone(text: &str) -> anyhow::Result<String> {
    let zone = text.trim_matches('.').to_ascii_lowercase();
    let fits = !zone.is_empty()
        && zone.len() <= DOMAIN_BYTES_MAX
        && zone.split('.').all(|label| corediscover_base::names::is_dns_label(&label.replace('_', "-")));
    if fits {
        Ok(zone)
    } else {
        Err(fault(format!("`{text}` is not a DNS domain"), "use a name such as `consul.`"))
    }
}

fn recursors(list: Vec<String>) -> anyhow::Result<Vec<String>> {
    for text in &list {
        let host = text
            .parse::<std::net::SocketAddr>()
            .map(|address| address.ip())
            .or_else(|_| ip("recursors", text))?;
        if host.is_unspecified() {
            bail!("DNS recursor address cannot be 0.0.0.0, :: or [::]");
        }
    }
    Ok(list)
}

/// As in Consul, 0 means the default.
fn recursor_timeout(given: Option<Duration>) -> Duration {
    given.filter(|time| !time.is_zero()).unwrap_or(RECURSOR_TIMEOUT)
}

fn recursor_random(text: Option<&str>) -> anyhow::Result<bool> {
    match text {
        None | Some("" | "sequential") => Ok(false),
        Some("random") => Ok(true),
        Some(other) => {
            bail!("dns_config.recursor_strategy must be one of [\"sequential\", \"random\"], not {other:?}")
        }
    }
}

fn log_level(text: Option<&str>, dev: bool) -> anyhow::Result<String> {
    let level = text.map_or_else(|| if dev { "debug" } else { "info" }.to_owned(), str::to_ascii_lowercase);
    match level.as_str() {
        "trace" | "debug" | "info" | "warn" | "error" => Ok(level),
        "err" => Ok("error".to_owned()),
        _ => Err(fault(
            format!("Invalid log level: {level}. Valid log levels are: [TRACE DEBUG INFO WARN ERROR]"),
            "for example `--log-level debug`",
        )),
    }
}
