//! The settings from one source: the flags or a file. Settings that the source does not mention are absent.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};

use crate::wan::WanFragment;
use crate::{
    AclFragment, AutopilotFragment, ConnectFragment, Definition, EncryptFragment, HttpFragment, LogFragment,
    TelemetryFragment, TlsFragment, WatchDefinition,
};

/// The settings from one source. Field names are Consul's configuration keys.
#[derive(Debug, Clone, Default, PartialEq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys")]
pub struct Fragment {
    pub node_name: Option<String>,
    pub node_id: Option<String>,
    pub node_meta: BTreeMap<String, String>,
    pub tagged_addresses: BTreeMap<String, String>,
    pub datacenter: Option<String>,
    pub domain: Option<String>,
    pub alt_domain: Option<String>,
    pub data_dir: Option<PathBuf>,
    pub server: Option<bool>,
    /// Addresses of the servers (`-server-at`). If the list is not empty, this machine is a server exactly if
    /// it is listed.
    pub server_at: Vec<String>,
    pub dev: Option<bool>,
    pub bootstrap: Option<bool>,
    pub bootstrap_expect: Option<i64>,
    pub bind_addr: Option<String>,
    pub advertise_addr: Option<String>,
    pub client_addr: Option<String>,
    pub addresses_http: Option<String>,
    pub addresses_dns: Option<String>,
    pub addresses_https: Option<String>,
    pub port_dns: Option<i64>,
    pub port_http: Option<i64>,
    pub port_https: Option<i64>,
    pub port_server: Option<i64>,
    pub port_serf_lan: Option<i64>,
    pub retry_join: Vec<String>,
    pub retry_interval: Option<Duration>,
    pub recursors: Vec<String>,
    pub log_level: Option<String>,
    pub pid_file: Option<PathBuf>,
    pub leave_on_terminate: Option<bool>,
    pub skip_leave_on_interrupt: Option<bool>,
    pub check_update_interval: Option<Duration>,
    pub check_output_max_size: Option<i64>,
    pub discard_check_output: Option<bool>,
    pub enable_script_checks: Option<bool>,
    pub enable_local_script_checks: Option<bool>,
    pub disable_remote_exec: Option<bool>,
    pub replace: Option<String>,
    pub replace_after: Option<Duration>,
    pub dns_only_passing: Option<bool>,
    pub dns_enable_truncate: Option<bool>,
    pub dns_disable_compression: Option<bool>,
    pub dns_node_meta_txt: Option<bool>,
    pub dns_node_ttl: Option<Duration>,
    pub dns_service_ttl: BTreeMap<String, Duration>,
    pub dns_udp_answer_limit: Option<i64>,
    pub dns_a_record_limit: Option<i64>,
    pub dns_recursor_timeout: Option<Duration>,
    pub dns_recursor_strategy: Option<String>,
    pub limits_http_max_conns_per_client: Option<i64>,
    pub limits_kv_max_value_size: Option<i64>,
    pub limits_rpc_max_conns_per_client: Option<i64>,
    pub ui: Option<bool>,
    pub soa_refresh: Option<i64>,
    pub soa_retry: Option<i64>,
    pub soa_expire: Option<i64>,
    pub soa_min_ttl: Option<i64>,
    pub encrypt: EncryptFragment,
    pub tls: TlsFragment,
    pub connect: ConnectFragment,
    pub wan: WanFragment,
    pub acl: AclFragment,
    pub autopilot: AutopilotFragment,
    pub http: HttpFragment,
    pub log: LogFragment,
    pub telemetry: TelemetryFragment,
    pub services: Vec<Definition>,
    pub checks: Vec<Definition>,
    pub watches: Vec<WatchDefinition>,
    /// Notes for the operator, such as accepted keys that have no effect.
    pub warnings: Vec<String>,
}

macro_rules! later_wins {
    ($into:ident, $from:ident, $($field:ident)+) => {
        $(if $from.$field.is_some() { $into.$field = $from.$field; })+
    };
}

impl Fragment {
    /// Reads a key of a group that has its own fragment type; returns `false` for any other key.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        // Configuration management tools write `""` for unset values, even for numbers.
        let is_blank = item.value.as_str().is_some_and(|text| text.trim().is_empty());
        let optional = |read: Converted<bool>| if is_blank { Ok(read.unwrap_or(true)) } else { read };
        Ok(self.tls.read(name, item)?
            || optional(self.encrypt.read(name, item))?
            || optional(self.connect.read(name, item))?
            || self.wan.read(name, item)?
            || optional(self.acl.read(name, item))?
            || optional(self.autopilot.read(name, item))?
            || optional(self.http.read(name, item))?
            || optional(self.log.read(name, item))?
            || optional(self.telemetry.read(name, item))?)
    }

    /// Merges `later` into `self` as Consul does: scalars are replaced, lists appended, maps merged.
    #[must_use]
    pub fn merge(mut self, later: Self) -> Self {
        later_wins!(self, later, node_name node_id datacenter domain alt_domain data_dir server dev bootstrap
            bootstrap_expect bind_addr advertise_addr client_addr addresses_http addresses_dns addresses_https port_dns port_http port_https
            port_server port_serf_lan retry_interval log_level pid_file leave_on_terminate
            skip_leave_on_interrupt check_update_interval check_output_max_size discard_check_output
            enable_script_checks enable_local_script_checks disable_remote_exec replace replace_after dns_only_passing dns_enable_truncate
            dns_disable_compression dns_node_meta_txt
            dns_node_ttl dns_udp_answer_limit dns_a_record_limit dns_recursor_timeout dns_recursor_strategy
            limits_http_max_conns_per_client limits_kv_max_value_size limits_rpc_max_conns_per_client ui soa_refresh soa_retry soa_expire soa_min_ttl);
        self.encrypt = self.encrypt.merge(later.encrypt);
        self.tls = self.tls.merge(later.tls);
        self.connect = self.connect.merge(later.connect);
        self.wan = self.wan.merge(later.wan);
        self.acl = self.acl.merge(later.acl);
        self.autopilot = self.autopilot.merge(later.autopilot);
        self.http = self.http.merge(later.http);
        self.log = self.log.merge(later.log);
        self.telemetry = self.telemetry.merge(later.telemetry);
        self.node_meta.extend(later.node_meta);
        self.tagged_addresses.extend(later.tagged_addresses);
        self.dns_service_ttl.extend(later.dns_service_ttl);
        self.server_at.extend(later.server_at);
        self.retry_join.extend(later.retry_join);
        self.recursors.extend(later.recursors);
        self.services.extend(later.services);
        self.checks.extend(later.checks);
        self.watches.extend(later.watches);
        self.warnings.extend(later.warnings);
        self
    }
}
