//! The `http_config` and `unix_sockets` blocks: request restrictions, extra response headers and socket
//! permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::address::networks::Network;
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_host::hint::WithHint as _;
use corediscover_host::unix_socket::Rights;

/// Upper limit of `txn_max_req_len`. A transaction is one Raft log entry, and this leaves room for the largest KV
/// value in base64.
const TXN_BYTES_MAX: usize = 6 << 20;

/// The HTTP keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys")]
pub struct HttpFragment {
    pub response_headers: BTreeMap<String, String>,
    pub block_endpoints: Vec<String>,
    pub allow_write_http_from: Vec<String>,
    pub allowed_hosts: Vec<String>,
    pub socket_mode: Option<String>,
    pub socket_user: Option<String>,
    pub socket_group: Option<String>,
    pub https_handshake_timeout: Option<Duration>,
    pub default_query_time: Option<Duration>,
    pub max_query_time: Option<Duration>,
    pub txn_max_req_len: Option<i64>,
}

/// Validated settings of the HTTP API.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpRules {
    /// Headers added to every response.
    pub response_headers: BTreeMap<String, String>,
    /// Path prefixes that are blocked.
    pub blocked: Vec<String>,
    /// Networks from which write requests are allowed; empty allows all.
    pub writers: Vec<Network>,
    /// Host names, besides `localhost`, that browsers may use to reach a loopback listener.
    pub allowed_hosts: Vec<String>,
    /// Owner and permissions of unix sockets.
    pub sockets: Rights,
    /// TLS handshake timeout; `None` uses the default.
    pub handshake: Option<Duration>,
    /// Wait time of a blocking query that does not specify one; `None` uses the default.
    pub wait: Option<Duration>,
    /// Maximum wait time of a blocking query; `None` uses the default.
    pub wait_max: Option<Duration>,
    /// Maximum size of a transaction's body in bytes; `None` uses the default.
    pub txn_bytes: Option<usize>,
}

impl HttpFragment {
    /// Reads a supported key; returns `false` if it is not an HTTP key.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let texts = || -> Converted<Vec<String>> {
            let texts = item.texts()?.into_iter().map(|text| text.trim().to_owned());
            Ok(texts.filter(|text| !text.is_empty()).collect())
        };
        match name {
            "http_config.response_headers" | "http_api_response_headers" => {
                if item.asks_for_something() {
                    self.response_headers.extend(item.text_map()?);
                }
            }
            "http_config.block_endpoints" => self.block_endpoints.extend(texts()?),
            "http_config.allow_write_http_from" => self.allow_write_http_from.extend(texts()?),
            "http_config.allowed_hosts" => self.allowed_hosts.extend(texts()?),
            "unix_sockets.mode" => self.socket_mode = item.given_text()?,
            "unix_sockets.user" => self.socket_user = item.given_text()?,
            "unix_sockets.group" => self.socket_group = item.given_text()?,
            "limits.https_handshake_timeout" => self.https_handshake_timeout = Some(item.duration()?),
            "limits.txn_max_req_len" => self.txn_max_req_len = Some(item.number()?),
            "default_query_time" => self.default_query_time = Some(item.duration()?),
            "max_query_time" => self.max_query_time = Some(item.duration()?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Merges `later` into `self` as Consul does: scalars are replaced, lists appended, maps merged.
    #[must_use]
    pub(super) fn merge(mut self, later: Self) -> Self {
        self.response_headers.extend(later.response_headers);
        self.block_endpoints.extend(later.block_endpoints);
        self.allow_write_http_from.extend(later.allow_write_http_from);
        self.allowed_hosts.extend(later.allowed_hosts);
        Self {
            socket_mode: later.socket_mode.or(self.socket_mode),
            socket_user: later.socket_user.or(self.socket_user),
            socket_group: later.socket_group.or(self.socket_group),
            https_handshake_timeout: later.https_handshake_timeout.or(self.https_handshake_timeout),
            default_query_time: later.default_query_time.or(self.default_query_time),
            max_query_time: later.max_query_time.or(self.max_query_time),
            txn_max_req_len: later.txn_max_req_len.or(self.txn_max_req_len),
            ..self
        }
    }

    pub(super) fn check(self) -> anyhow::Result<HttpRules> {
        let network = |text: &String| -> anyhow::Result<Network> {
            text.parse::<Network>()
                .hint("http_config.allow_write_http_from takes CIDR networks such as 10.0.0.0/8")
        };
        let mode = |text: &String| {
            u32::from_str_radix(text, 8).hint("unix_sockets.mode must be an octal mode such as \"0770\"")
        };
        let is_name =
            |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if let Some(wrong) = self.allowed_hosts.iter().find(|name| !is_name(name)) {
            anyhow::bail!(
                "http_config.allowed_hosts: `{wrong}` is not a host name; write it without scheme, port or wildcard, such as \
                 \"consul.example.com\""
            );
        }
        Ok(HttpRules {
            response_headers: self.response_headers,
            blocked: self.block_endpoints,
            writers: self.allow_write_http_from.iter().map(network).collect::<anyhow::Result<_>>()?,
            allowed_hosts: self.allowed_hosts,
            sockets: Rights {
                mode: self.socket_mode.as_ref().map(mode).transpose()?,
                user: self.socket_user,
                group: self.socket_group,
            },
            handshake: self.https_handshake_timeout.filter(|time| !time.is_zero()),
            wait: self.default_query_time.filter(|time| !time.is_zero()),
            wait_max: self.max_query_time.filter(|time| !time.is_zero()),
            // Consul accepts any size, so a larger one must not prevent the start.
            txn_bytes: self
                .txn_max_req_len
                .and_then(|bytes| usize::try_from(bytes).ok())
                .map(|bytes| bytes.min(TXN_BYTES_MAX)),
        })
    }
}
