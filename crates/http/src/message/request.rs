//! The parsed request: path parameter, query options and body. Invalid options are rejected with Consul's
//! error messages.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::acl::{Caller, Peer};
use corediscover_agent_core::handle::{Identity, ReadMode};
use corediscover_base::duration;
use corediscover_base::url::{escape_query, unescape};
use corediscover_catalog::api::filter::Work;
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::state::{Instance, Node};
use parking_lot::Mutex;
use serde_json::Value;

use super::error::HttpError;

/// The wait is extended by a random jitter of up to `wait / WAIT_JITTER_PART`, so that clients do not all
/// return at once.
const WAIT_JITTER_PART: u32 = 16;
/// Maximum number of query parameters. Go clients send fewer than ten.
const PARAMETERS_MAX: usize = 256;

/// How long blocking queries wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockingLimits {
    /// The wait if the client specifies none (`default_query_time`).
    pub usual: Duration,
    /// The upper limit on the requested wait (`max_query_time`).
    pub longest: Duration,
}

impl Default for BlockingLimits {
    /// Consul's defaults.
    fn default() -> Self {
        Self { usual: Duration::from_mins(5), longest: Duration::from_mins(10) }
    }
}

/// The query parameters of a URL, in order.
#[derive(Debug, Default)]
pub(crate) struct Query {
    pairs: Vec<(String, String)>,
}

impl FromIterator<(String, String)> for Query {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(pairs: T) -> Self {
        Self { pairs: pairs.into_iter().collect() }
    }
}

impl Query {
    /// Parses `a=1&b`; `None` for an invalid escape or too many parameters.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut pairs = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            if pairs.len() == PARAMETERS_MAX {
                return None;
            }
            pairs.push((decode(name, true)?.into_owned(), decode(value, true)?.into_owned()));
        }
        Some(Self { pairs })
    }

    /// Whether the parameter is present, with any value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.pairs.iter().any(|(known, _)| known == name)
    }

    /// The parameter's first value; `None` if absent.
    pub(crate) fn first(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The parameter's first value; empty if absent.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.first(name).unwrap_or("")
    }

    /// All values of the parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.pairs.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The requested datacenter; empty for the local one.
    pub(crate) fn datacenter(&self) -> &str {
        self.first("datacenter").filter(|name| !name.is_empty()).unwrap_or_else(|| self.text("dc"))
    }

    /// A copy without these parameters.
    pub(crate) fn without(&self, names: &[&str]) -> Self {
        self.pairs.iter().filter(|(name, _)| !names.contains(&name.as_str())).cloned().collect()
    }

    /// All parameters sorted by name, as Go encodes them.
    pub(crate) fn encoded(&self) -> String {
        let mut pairs: Vec<_> = self.pairs.iter().collect();
        pairs.sort_by(|a, b| a.0.cmp(&b.0));
        let encode = |text: &str| escape_query(text.as_bytes());
        let parts: Vec<String> =
            pairs.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
        parts.join("&")
    }
}

/// Decodes percent encoding. With `plus`, `+` is a space, as in query strings. Returns `None` for invalid
/// escapes and invalid UTF-8.
pub(crate) fn decode(text: &str, plus: bool) -> Option<Cow<'_, str>> {
    if plus && text.contains('+') {
        let spaced = text.replace('+', " ");
        return Some(Cow::Owned(unescape(&spaced)?.into_owned()));
    }
    unescape(text)
}

/// One request, with its body read.
#[derive(Debug, Default)]
pub(crate) struct Request {
    /// The parameter in the path, decoded.
    pub(crate) rest: String,
    pub(crate) query: Query,
    pub(crate) body: Bytes,
    /// The client's address; `None` through a Unix socket.
    pub(crate) client: Option<IpAddr>,
    /// The connection, if the route needs it. Ordinary reads omit it, to keep blocking queries small.
    pub(crate) peer: Option<Box<Peer>>,
    /// The original client according to `X-Forwarded-For`. It can be forged, so it grants no permissions.
    pub(crate) forwarded_for: Option<IpAddr>,
    /// Whether the request has the `fleet-lock-protocol: true` header.
    pub(crate) is_fleet_lock: bool,
    /// The `Cache-Control` header; empty if absent.
    pub(crate) cache_control: String,
    /// The authenticated caller. The default has no permissions.
    pub(crate) caller: Caller,
    /// Whether ACLs filtered anything out of the response.
    pub(crate) hides: AtomicBool,
    /// The work spent on evaluating `?filter=`, which is limited per request.
    pub(crate) filter_work: Mutex<Work>,
    pub(crate) waits: BlockingLimits,
    /// Set if the request comes from another datacenter.
    pub(crate) origin: Option<Origin>,
}

/// The source of a forwarded request.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    /// The node whose agent received the request.
    pub(crate) node: String,
    pub(crate) hops: u8,
}

/// Options of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadOptions {
    pub(crate) mode: ReadMode,
    /// For stale reads: the leader is queried if the local data is older than this.
    pub(crate) max_stale: Option<Duration>,
    /// Blocks until the resource has a higher index. 0 returns immediately.
    pub(crate) index: u64,
    /// The maximum wait, including jitter.
    pub(crate) wait: Duration,
}

impl Request {
    /// Records whether ACLs filtered the response. As in Consul, this is reported only to callers with a token.
    pub(crate) fn hide(&self, hides: impl FnOnce() -> bool) {
        if !["", corediscover_base::secret::Secret::ANONYMOUS].contains(&self.caller.secret().expose())
            && hides()
        {
            self.hides.store(true, Ordering::Relaxed);
        }
    }

    /// Whether this request has no token, and may read all members, nodes and services. Its
    /// response never has the header that reports filtering, so commands would otherwise assume that rows are hidden.
    pub(crate) fn is_complete_without_token(&self) -> bool {
        self.caller.secret().is_empty()
            && self
                .caller
                .permissions()
                .is_some_and(corediscover_catalog::acl::Permissions::discovers_everything)
    }

    /// Whether ACLs filtered anything out of the response.
    pub(crate) fn has_hidden(&self) -> bool {
        self.hides.load(Ordering::Relaxed)
    }

    /// The path parameter. If it is empty, fails with the message `missing`.
    pub(crate) fn name(&self, missing: &str) -> Result<&str, HttpError> {
        if self.rest.is_empty() { Err(HttpError::invalid(missing)) } else { Ok(&self.rest) }
    }

    /// Splits the path parameter into the kind and the name of a configuration entry.
    pub(crate) fn kind_and_name(&self) -> (&str, Option<&str>) {
        match self.rest.split_once('/') {
            Some((kind, name)) if !name.is_empty() => (kind, Some(name)),
            Some((kind, _)) => (kind, None),
            None => (&self.rest, None),
        }
    }

    /// Whether a KV read is for all entries under a prefix.
    pub(crate) fn lists_keys(&self) -> bool {
        self.query.has("recurse") || self.query.has("keys")
    }

    /// Whether `?force` is set.
    pub(crate) fn is_forced(&self) -> bool {
        matches!(self.query.first("force"), Some("" | "1" | "true"))
    }

    /// Whether it is a blocking query.
    pub(crate) fn may_wait(&self) -> bool {
        self.query.has("index") || self.query.has("hash")
    }

    /// Copies the request without its blocking parameters, for a caller whose permissions have changed.
    pub(crate) fn at_once(&self, caller: Caller) -> Self {
        Self {
            rest: self.rest.clone(),
            query: self.query.without(&["index", "hash"]),
            body: self.body.clone(),
            client: self.client,
            peer: self.peer.clone(),
            forwarded_for: self.forwarded_for,
            is_fleet_lock: self.is_fleet_lock,
            cache_control: self.cache_control.clone(),
            caller,
            hides: AtomicBool::new(false),
            filter_work: Mutex::default(),
            waits: self.waits,
            origin: self.origin.clone(),
        }
    }

    /// Parses the first JSON value in the body.
    pub(crate) fn json(&self) -> Result<Value, HttpError> {
        Ok(syntax::parse_first(&self.body)?)
    }

    /// The node whose agent received the request, which may be in another datacenter.
    pub(crate) fn node<'a>(&'a self, identity: &'a Identity) -> &'a str {
        self.origin.as_ref().map_or(&identity.node_name, |origin| &origin.node)
    }

    /// How long a blocking query may wait, without jitter.
    pub(crate) fn wait(&self) -> Result<Duration, HttpError> {
        let BlockingLimits { usual, longest } = self.waits;
        Ok(match self.query.first("wait").filter(|text| !text.is_empty()) {
            None => usual,
            Some(text) => {
                let nanoseconds =
                    duration::parse(text).map_err(|_| HttpError::invalid("Invalid wait time"))?;
                match u64::try_from(nanoseconds) {
                    Ok(nanoseconds) if nanoseconds > 0 => Duration::from_nanos(nanoseconds).min(longest),
                    _ => usual,
                }
            }
        })
    }

    /// Parses the options of a read that supports blocking queries.
    pub(crate) fn read_options(&self, identity: &Identity) -> Result<ReadOptions, HttpError> {
        self.refuse_enterprise()?;
        let wait = self.wait()?;
        let index = match self.query.first("index").filter(|text| !text.is_empty()) {
            None => 0,
            Some(text) => text.parse().map_err(|_| HttpError::invalid("Invalid index"))?,
        };
        let (stale, consistent) = (self.query.has("stale"), self.query.has("consistent"));
        if stale && consistent {
            let text = "Cannot specify ?stale with ?consistent, conflicting semantics.";
            return Err(HttpError::invalid(text));
        }
        let max_stale = match self.query.first("max_stale").filter(|text| !text.is_empty()) {
            None => None,
            Some(text) => {
                let nanoseconds = duration::parse(text)
                    .map_err(|_| HttpError::invalid(format!("Invalid max_stale value {text:?}")))?;
                Some(Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0)))
            }
        };
        let mode = match (stale || max_stale.is_some(), consistent) {
            (_, true) => ReadMode::Consistent,
            (true, false) => ReadMode::Stale,
            (false, false) => ReadMode::Default,
        };
        self.own_datacenter(identity)?;
        let jitter = if index == 0 {
            Duration::ZERO
        } else {
            (wait / WAIT_JITTER_PART).mul_f64(f64::from(rand::random::<u16>()) / f64::from(u16::MAX))
        };
        Ok(ReadOptions { mode, max_stale, index, wait: wait + jitter })
    }

    /// Checks the options of a write: the datacenter, and parameters of Consul Enterprise.
    pub(crate) fn write_options(&self, identity: &Identity) -> Result<(), HttpError> {
        self.refuse_enterprise()?;
        self.own_datacenter(identity)
    }

    /// Rejects Consul Enterprise parameters.
    pub(crate) fn refuse_enterprise(&self) -> Result<(), HttpError> {
        for (name, what) in [("ns", "Namespaces are"), ("partition", "Partitions are")] {
            if self.query.first(name).is_some_and(|value| !value.is_empty()) {
                let text = format!("Invalid query parameter: {name:?} - {what} a Consul Enterprise feature");
                return Err(HttpError::Invalid(text));
            }
        }
        Ok(())
    }

    fn own_datacenter(&self, identity: &Identity) -> Result<(), HttpError> {
        same_datacenter(self.query.datacenter(), identity)
    }

    /// Whether the request is for data from a cluster peer (`?peer=`). There are no peers, so nothing is found.
    pub(crate) fn is_for_peer(&self) -> bool {
        !self.query.text("peer").is_empty()
    }

    /// Whether a node has every pair of `?node-meta=key:value`.
    pub(crate) fn wants_node(&self, node: &Node) -> bool {
        self.query.all("node-meta").all(|pair| {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            node.meta.as_ref().and_then(|meta| meta.get(key)).is_some_and(|found| found == value)
        })
    }

    /// Whether an instance has every `?tag=`, ignoring case, and its node has every `?node-meta=` pair.
    pub(crate) fn wants_instance(&self, instance: &Instance<'_>) -> bool {
        self.query.all("tag").all(|tag| instance.has_tag(tag)) && self.wants_node(instance.node())
    }

    /// Parses a boolean parameter. A parameter without a value is true.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, HttpError> {
        match self.query.first(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(text) => {
                parse_bool(text).ok_or_else(|| HttpError::invalid(format!("Invalid value for ?{name}")))
            }
        }
    }
}

/// Parses a boolean as Go does.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Ends the handler if the request is for another datacenter. An empty name means the local datacenter.
pub(crate) fn same_datacenter(name: &str, identity: &Identity) -> Result<(), HttpError> {
    if name.is_empty() || name == identity.datacenter {
        Ok(())
    } else {
        Err(HttpError::OtherDatacenter(name.to_owned()))
    }
}

/// Parses an unsigned number as Go does, with Go's error message.
pub(crate) fn parse_number(text: &str) -> Result<u64, HttpError> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let reason = if is_number { "value out of range" } else { "invalid syntax" };
    let error = || HttpError::Internal(format!("strconv.ParseUint: parsing {text:?}: {reason}"));
    if is_number { text.parse().map_err(|_| error()) } else { Err(error()) }
}

#[cfg(test)]
mod tests {
    use super::{Query, decode, parse_number};

    #[test]
    fn parameters_are_decoded_and_may_have_no_value() {
        let query = Query::parse("recurse&a=1+2%2F&a=&&tag=x").unwrap();
        assert!(query.has("recurse") && !query.has("keys"));
        assert_eq!(query.all("a").collect::<Vec<_>>(), ["1 2/", ""]);
        assert_eq!(query.encoded(), "a=1+2%2F&a=&recurse=&tag=x");
        assert!(Query::parse("a=%zz").is_none());
        assert!(Query::parse(&"a&".repeat(10_000)).is_none());
    }

    #[test]
    fn paths_keep_their_plus_signs() {
        assert_eq!(decode("a%2Fb+c", false).unwrap(), "a/b+c");
        assert_eq!(decode("%ff", false), None);
        assert_eq!(decode("%2", false), None);
    }

    #[test]
    fn invalid_numbers_get_the_go_error_messages() {
        assert_eq!(parse_number("18446744073709551615").unwrap(), u64::MAX);
        for (text, want) in [
            ("abc", "strconv.ParseUint: parsing \"abc\": invalid syntax"),
            ("+1", "strconv.ParseUint: parsing \"+1\": invalid syntax"),
            ("", "strconv.ParseUint: parsing \"\": invalid syntax"),
            (
                "18446744073709551616",
                "strconv.ParseUint: parsing \"18446744073709551616\": value out of range",
            ),
        ] {
            assert_eq!(parse_number(text).unwrap_err().to_string(), want);
        }
    }
}
