//! Builds HTTP responses: body, content type and Consul's headers.

use bytes::Bytes;
use corediscover_agent_core::federation::messages::ApiReply;
use corediscover_agent_core::handle::{Freshness, ReadMode};
use corediscover_catalog::encoding::go;
use http_body_util::{Either, Full};
use hyper::header::{
    AGE, ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue,
    LOCATION, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use serde::Serialize;

use super::cache_control::Source;
use super::error::HttpError;
use super::log_stream::Lines;

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
const DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
const COMPLETE: HeaderName = HeaderName::from_static("x-corediscover-results-complete");
const FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");
const REASON: HeaderName = HeaderName::from_static("x-consul-reason");
const CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");
const CACHE: HeaderName = HeaderName::from_static("x-cache");

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const GZIP: HeaderValue = HeaderValue::from_static("application/x-gzip");
const RAW: HeaderValue = HeaderValue::from_static("text/plain");
const ALLOW_ALL: HeaderValue = HeaderValue::from_static("allow");
const ACCEPT_ENCODING: HeaderValue = HeaderValue::from_static("Accept-Encoding");

/// Largest indented response in bytes. A larger one is sent without indentation.
const INDENTED_BYTES_MAX: usize = 64 << 20;

/// Initial capacity of the header map. Reads have seven or eight headers, and a default map would grow at the
/// seventh.
const FIELDS_USUAL: usize = 12;

/// The header values of a read that supports blocking queries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadMeta {
    pub(crate) index: u64,
    pub(crate) freshness: Freshness,
    /// Sent for the catalog, health and prepared queries, but not for KV entries, sessions and coordinates.
    pub(crate) consistency: Option<ReadMode>,
}

/// The web UI's Content Security Policy: it may load its own files and call this agent, but not parse strings
/// as HTML or run them.
const PAGE_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Json,
    Text,
    Word,
    Raw,
    Archive,
    /// A file of the web UI, with its content type.
    Page(&'static str),
    Empty,
}

/// Sets `X-Consul-Default-ACL-Policy` to `deny` if the response has that header.
pub(crate) fn deny_by_default(headers: &mut HeaderMap) {
    if let Some(policy) = headers.get_mut(DEFAULT_POLICY) {
        *policy = HeaderValue::from_static("deny");
    }
}

/// A complete or a streaming body.
pub(crate) type Body = Either<Full<Bytes>, Lines>;

/// A handler's response.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    status: StatusCode,
    kind: Kind,
    body: Bytes,
    /// A log stream that is sent instead of `body`.
    lines: Option<Lines>,
    meta: Option<ReadMeta>,
    hides_index: bool,
    is_of_no_route: bool,
    source: Option<Source>,
    is_filtered: bool,
    extra: Option<(HeaderName, HeaderValue)>,
    /// The headers from another datacenter.
    relayed: Vec<(HeaderName, HeaderValue)>,
}

impl ApiResponse {
    fn new(status: StatusCode, kind: Kind, body: Bytes) -> Self {
        Self {
            status,
            kind,
            body,
            lines: None,
            meta: None,
            hides_index: false,
            is_of_no_route: false,
            source: None,
            is_filtered: false,
            extra: None,
            relayed: Vec::new(),
        }
    }

    /// Another datacenter's response. Only known headers and content types pass, so that it cannot serve a page here.
    pub(crate) fn relayed(reply: ApiReply) -> Self {
        let header = |name: &HeaderName| {
            let (_, value) = reply.headers.iter().find(|(known, _)| known == name.as_str())?;
            HeaderValue::from_bytes(value.as_bytes()).ok()
        };
        let kind = match header(&CONTENT_TYPE) {
            None if reply.body.is_empty() => Kind::Empty,
            Some(value) if value == JSON => Kind::Json,
            Some(value) if value == TEXT => Kind::Text,
            Some(value) if value == GZIP => Kind::Archive,
            _ => Kind::Raw,
        };
        let names = [INDEX, KNOWN_LEADER, LAST_CONTACT, CONSISTENCY, BACKEND, FILTERED, REASON, CACHE, AGE];
        let relayed = names.into_iter().filter_map(|name| header(&name).map(|value| (name, value))).collect();
        let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY);
        Self { relayed, ..Self::new(status, kind, reply.body) }
    }

    /// Converts to the form that is sent to another datacenter.
    pub(crate) fn into_reply(self) -> ApiReply {
        let (status, body) = (self.status.as_u16(), self.body.clone());
        let response = self.into_response();
        let headers = response
            .headers()
            .iter()
            .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())));
        ApiReply { status, headers: headers.collect(), body, acl_index: 0 }
    }

    /// 200 with JSON.
    pub(crate) fn json(body: impl Into<Bytes>) -> Self {
        Self::new(StatusCode::OK, Kind::Json, body.into())
    }

    /// 200 with a value serialized as Go would. New endpoints should use this.
    pub(crate) fn value(value: &(impl Serialize + ?Sized)) -> Result<Self, HttpError> {
        go::compact(value).map(Self::json).map_err(|error| HttpError::Internal(error.to_string()))
    }

    /// 200 with `true` or `false`.
    pub(crate) fn boolean(value: bool) -> Self {
        Self::json(Bytes::from_static(if value { b"true" } else { b"false" }))
    }

    /// 200 without a body, which is Consul's response to `PUT /v1/agent/…`.
    pub(crate) fn empty() -> Self {
        Self::empty_with(StatusCode::OK)
    }

    /// A status without a body.
    pub(crate) fn empty_with(status: StatusCode) -> Self {
        Self::new(status, Kind::Empty, Bytes::new())
    }

    /// A plain-text response, as used for all errors.
    pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self::new(status, Kind::Text, text.into())
    }

    /// A service's health as a single word, for `?format=text`.
    pub(crate) fn word(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self::new(status, Kind::Word, text.into())
    }

    /// 200 with a raw KV value, and headers that keep browsers from rendering it as a page.
    pub(crate) fn raw(body: Bytes) -> Self {
        Self::new(StatusCode::OK, Kind::Raw, body)
    }

    /// 200 with a snapshot.
    pub(crate) fn archive(body: impl Into<Bytes>) -> Self {
        Self::new(StatusCode::OK, Kind::Archive, body.into())
    }

    /// 200 with a stream of log lines.
    pub(crate) fn lines(lines: Lines) -> Self {
        Self { lines: Some(lines), ..Self::new(StatusCode::OK, Kind::Text, Bytes::new()) }
    }

    /// 200 with a file of the web UI.
    pub(crate) fn page(content_type: &'static str, bytes: &'static [u8]) -> Self {
        Self::new(StatusCode::OK, Kind::Page(content_type), Bytes::from_static(bytes))
    }

    /// 405 with an `Allow` header.
    pub(crate) fn method_not_allowed(method: &str, allow: &str) -> Self {
        Self::text(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed")).allow(allow)
    }

    /// A 301 redirect to `location`.
    pub(crate) fn moved_to(location: &str) -> Self {
        let mut response = Self::empty_with(StatusCode::MOVED_PERMANENTLY);
        response.extra = HeaderValue::from_bytes(location.as_bytes()).ok().map(|value| (LOCATION, value));
        response
    }

    pub(crate) fn allow(mut self, methods: &str) -> Self {
        self.extra = HeaderValue::from_bytes(methods.as_bytes()).ok().map(|value| (ALLOW, value));
        self
    }

    pub(crate) fn reason(mut self, reason: &str) -> Self {
        self.extra = HeaderValue::from_bytes(reason.as_bytes()).ok().map(|value| (REASON, value));
        self
    }

    pub(crate) fn content_hash(mut self, hash: &str) -> Self {
        self.extra = HeaderValue::from_bytes(hash.as_bytes()).ok().map(|value| (CONTENT_HASH, value));
        self
    }

    /// Sets only the index header, without the other query metadata.
    pub(crate) fn index(mut self, index: u64) -> Self {
        self.extra = Some((INDEX, HeaderValue::from(index)));
        self
    }

    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    pub(crate) fn meta(mut self, meta: ReadMeta) -> Self {
        self.meta = Some(meta);
        self
    }

    /// Raises the index of a read to `lowest`.
    pub(crate) fn index_at_least(mut self, lowest: u64) -> Self {
        if let Some(meta) = &mut self.meta {
            meta.index = meta.index.max(lowest);
        }
        self
    }

    /// Omits the index, because this response does not support blocking queries.
    pub(crate) fn without_index(mut self) -> Self {
        self.hides_index = true;
        self
    }

    /// Omits `X-Consul-Default-ACL-Policy`, for a path that matches no route.
    pub(crate) fn of_no_route(mut self) -> Self {
        self.is_of_no_route = true;
        self
    }

    /// Sets the source of a `?cached` response.
    pub(crate) fn source(mut self, source: Option<Source>) -> Self {
        self.source = source;
        self
    }

    /// States that the caller's permissions cannot hide any of the results.
    pub(crate) fn complete(mut self) -> Self {
        self.extra = Some((COMPLETE, HeaderValue::from_static("true")));
        self
    }

    /// Sets whether ACLs filtered the results.
    pub(crate) fn filtered(mut self, is_filtered: bool) -> Self {
        self.is_filtered = is_filtered;
        self
    }

    /// Whether the body is JSON, so that `?pretty` applies.
    pub(crate) fn is_json(&self) -> bool {
        self.kind == Kind::Json
    }

    /// The length of the body in bytes.
    pub(crate) fn body_bytes(&self) -> usize {
        self.body.len()
    }

    /// Indents the JSON and appends a newline. Consul also appends the newline only when it indents.
    pub(crate) fn indent(&mut self) {
        let Some(mut body) = go::indent_within(&self.body, INDENTED_BYTES_MAX) else { return };
        body.push(b'\n');
        self.body = body.into();
    }

    /// Converts to a hyper response with all headers.
    pub(crate) fn into_response(self) -> Response<Body> {
        let mut response = Response::new(match self.lines {
            Some(lines) => Either::Right(lines),
            None => Either::Left(Full::new(self.body)),
        });
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        *headers = HeaderMap::with_capacity(FIELDS_USUAL);
        headers.insert(VARY, ACCEPT_ENCODING);
        if !self.is_of_no_route {
            headers.insert(DEFAULT_POLICY, ALLOW_ALL);
        }
        match self.kind {
            Kind::Json => {
                headers.insert(CONTENT_TYPE, JSON);
            }
            Kind::Text => {
                headers.insert(CONTENT_TYPE, TEXT);
            }
            Kind::Word => {
                headers.insert(CONTENT_TYPE, RAW);
            }
            Kind::Raw => {
                headers.insert(CONTENT_TYPE, RAW);
                headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
                headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            }
            Kind::Archive => {
                headers.insert(CONTENT_TYPE, GZIP);
            }
            Kind::Page(content_type) => {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
                headers.insert(CONTENT_SECURITY_POLICY, PAGE_POLICY);
                headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
                headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
                // Makes browsers load the new page immediately after an agent upgrade.
                headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
            }
            Kind::Empty => {}
        }
        if let Some(meta) = self.meta {
            // A client that receives index 0 would poll without blocking, so report at least 1, as Consul does.
            if !self.hides_index {
                headers.insert(INDEX, HeaderValue::from(meta.index.max(1)));
                headers.insert(BACKEND, HeaderValue::from_static("blocking-query"));
            }
            let known = if meta.freshness.known_leader { "true" } else { "false" };
            headers.insert(KNOWN_LEADER, HeaderValue::from_static(known));
            let contact = u64::try_from(meta.freshness.last_contact.as_millis()).unwrap_or(u64::MAX);
            headers.insert(LAST_CONTACT, HeaderValue::from(contact));
            if let Some(mode) = meta.consistency {
                headers.insert(CONSISTENCY, HeaderValue::from_static(mode.name()));
            }
        }
        match self.source {
            Some(Source::Copy(age)) => {
                headers.insert(CACHE, HeaderValue::from_static("HIT"));
                headers.insert(AGE, HeaderValue::from(age.as_secs()));
            }
            Some(Source::Fetched) => _ = headers.insert(CACHE, HeaderValue::from_static("MISS")),
            None => {}
        }
        if self.is_filtered {
            headers.insert(FILTERED, HeaderValue::from_static("true"));
        }
        headers.extend(self.relayed);
        if let Some((name, value)) = self.extra {
            headers.insert(name, value);
        }
        response
    }
}

/// The response for a path without a route.
pub(crate) fn not_found() -> ApiResponse {
    ApiResponse::text(StatusCode::NOT_FOUND, "Invalid URL path: not a recognized HTTP API endpoint\n")
}
