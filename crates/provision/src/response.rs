//! HTTP handler that serves user-data and the binary, with support for range and conditional requests.

use std::net::SocketAddr;

use bytes::Bytes;
use corediscover_base::architecture::Architecture;
use corediscover_host::hint;
use http_body_util::Full;
use hyper::header::{
    ACCEPT_RANGES, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap,
    HeaderName, HeaderValue, IF_NONE_MATCH, IF_RANGE, RANGE, RETRY_AFTER,
};
use hyper::{Method, Request, Response, StatusCode};

use super::{Program, Programs, Site, Snapshot};
use crate::model::served::{BINARY_PATH, DIGEST_SUFFIX, missing_binary};

const TEXT: &str = "text/plain; charset=utf-8";
/// Seconds after which a client should try again while the binary is being replaced.
const RETRY_SECONDS: &str = "5";

/// The content of a response.
struct Content {
    bytes: Bytes,
    /// The media type.
    kind: &'static str,
    /// An `ETag` that changes with the content.
    tag: Option<String>,
}

impl Content {
    fn text(text: impl Into<Bytes>, kind: &'static str) -> Self {
        Self { bytes: text.into(), kind, tag: None }
    }

    fn program(snapshot: Snapshot) -> Self {
        let tag = Some(format!("\"{}\"", snapshot.digest));
        Self { bytes: snapshot.content, kind: "application/octet-stream", tag }
    }
}

/// Handles a request that arrived on the local address `local`.
pub(super) fn respond<B>(
    site: &Site,
    programs: &Programs,
    local: SocketAddr,
    request: &Request<B>,
) -> Response<Full<Bytes>> {
    let is_head = request.method() == Method::HEAD;
    let response = if is_head || request.method() == Method::GET {
        match find(site, programs, local, request.uri().path()) {
            Ok(Ok(content)) => send(content, request.headers()),
            Ok(Err(reason)) => plain(StatusCode::NOT_FOUND, format!("{reason}\n")),
            Err(error) => {
                let text = hint::causes(&error);
                tracing::error!("cannot serve {}: {text}", request.uri().path());
                let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n"));
                set(&mut response, RETRY_AFTER, RETRY_SECONDS);
                response
            }
        }
    } else {
        let mut response =
            plain(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported\n".to_owned());
        set(&mut response, ALLOW, "GET, HEAD");
        response
    };
    if is_head { without_body(response) } else { response }
}

/// Finds the content for `path`. The inner error is permanent: the content cannot exist with these settings.
/// The outer error is temporary, and clients retry it.
fn find(
    site: &Site,
    programs: &Programs,
    local: SocketAddr,
    path: &str,
) -> anyhow::Result<Result<Content, String>> {
    if let Some(digest) = path.strip_prefix(BINARY_PATH).and_then(|rest| rest.strip_prefix('/')) {
        let reason =
            || "no binary with this sha512: only the current and previous binaries are served".to_owned();
        return Ok(programs.with_digest(digest)?.map(Content::program).ok_or_else(reason));
    }
    let stem = path.strip_suffix(DIGEST_SUFFIX).unwrap_or(path);
    if let Some(program) = program_at(programs, stem) {
        let now = match program {
            Ok(program) => program.look()?,
            Err(reason) => return Ok(Err(reason)),
        };
        if stem == path {
            return Ok(Ok(Content::program(now)));
        }
        let name = BINARY_PATH.trim_start_matches('/');
        return Ok(Ok(Content::text(format!("{}  {name}\n", now.digest), TEXT)));
    }
    let pages = site.pages(&site.base(local), programs)?;
    if path == "/" {
        return Ok(Ok(Content::text(pages.index, TEXT)));
    }
    let found = pages.documents.into_iter().find(|document| document.path == path);
    Ok(match found.map(|document| (document.text, document.content_type)) {
        Some((Ok(text), content_type)) => Ok(Content::text(text, content_type)),
        Some((Err(error), _)) => Err(format!("these settings cannot be written in this format: {error}")),
        None => Err("no such path; / lists all paths".to_owned()),
    })
}

/// Finds the binary for `/corediscover` or `/corediscover-ARCHITECTURE`. Returns `None` for other paths.
fn program_at<'a>(programs: &'a Programs, path: &str) -> Option<Result<&'a Program, String>> {
    if path == BINARY_PATH {
        return Some(Ok(programs.first()));
    }
    let name = path.strip_prefix(BINARY_PATH)?.strip_prefix('-')?;
    Some(match name.parse::<Architecture>() {
        Ok(architecture) => programs.of(architecture).ok_or_else(|| missing_binary(architecture)),
        Err(error) => Err(error.to_string()),
    })
}

fn send(content: Content, request_headers: &HeaderMap) -> Response<Full<Bytes>> {
    let Content { bytes, kind, tag } = content;
    let length = bytes.len();
    let value = |name: &HeaderName| request_headers.get(name).and_then(|value| value.to_str().ok());
    let known = value(&IF_NONE_MATCH).is_some_and(|list| {
        list.split(',')
            .map(str::trim)
            .any(|one| Some(one.trim_start_matches("W/")) == tag.as_deref() || one == "*")
    });
    let same = value(&IF_RANGE).is_none_or(|one| Some(one) == tag.as_deref());
    let range = tag.as_ref().filter(|_| same).and_then(|_| value(&RANGE)).map(|text| range(text, length));
    let mut response = match range {
        _ if tag.is_some() && known => {
            let mut response = Response::new(Full::default());
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            response
        }
        Some(Range::Part { start, end }) => {
            let mut response = Response::new(Full::new(bytes.slice(start..end)));
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            set(&mut response, CONTENT_RANGE, &format!("bytes {start}-{}/{length}", end - 1));
            response
        }
        Some(Range::Outside) => {
            let mut response = plain(
                StatusCode::RANGE_NOT_SATISFIABLE,
                "the range is beyond the end of the file\n".to_owned(),
            );
            set(&mut response, CONTENT_RANGE, &format!("bytes */{length}"));
            return response;
        }
        Some(Range::All) | None => Response::new(Full::new(bytes)),
    };
    set(&mut response, CONTENT_TYPE, kind);
    // Clients must revalidate, because the user-data changes whenever the binary does.
    set(&mut response, CACHE_CONTROL, "no-cache");
    if let Some(tag) = tag {
        set(&mut response, ETAG, &tag);
        set(&mut response, ACCEPT_RANGES, "bytes");
    }
    response
}

/// The requested part of the content.
#[derive(Debug, PartialEq, Eq)]
enum Range {
    /// The bytes from `start` up to but excluding `end`.
    Part { start: usize, end: usize },
    /// A range that lies outside the content.
    Outside,
    /// Multiple ranges or an unknown syntax. The whole content is sent, as HTTP allows.
    All,
}

fn range(text: &str, length: usize) -> Range {
    let Some((first, last)) = text.strip_prefix("bytes=").and_then(|text| text.trim().split_once('-')) else {
        return Range::All;
    };
    let number = |text: &str| {
        text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().unwrap_or(usize::MAX))
    };
    match (first, last) {
        ("", "") => Range::All,
        ("", count) => match number(count) {
            Some(0) => Range::Outside,
            Some(count) => Range::Part { start: length.saturating_sub(count), end: length },
            None => Range::All,
        },
        (first, "") => match number(first) {
            Some(start) if start < length => Range::Part { start, end: length },
            Some(_) => Range::Outside,
            None => Range::All,
        },
        (first, last) => match (number(first), number(last)) {
            (Some(start), Some(last)) if start <= last => {
                let end = last.saturating_add(1).min(length);
                if start < length { Range::Part { start, end } } else { Range::Outside }
            }
            _ => Range::All,
        },
    }
}

/// Fuzz target: parses arbitrary input as a `Range` header and checks that the result is within the content.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_range(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    for length in [1, 10, usize::MAX] {
        if let Range::Part { start, end } = range(text, length) {
            assert!(start < end && end <= length, "{start} to {end} of {length}");
        }
    }
}

fn plain(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    set(&mut response, CONTENT_TYPE, TEXT);
    response
}

/// Strips the body for a HEAD request but keeps `Content-Length`.
fn without_body(mut response: Response<Full<Bytes>>) -> Response<Full<Bytes>> {
    use hyper::body::Body as _;
    // A 304 gets no `Content-Length`: the header would have to give the file's length, not the empty body's.
    if response.status() != StatusCode::NOT_MODIFIED
        && let Some(length) = response.body().size_hint().exact()
    {
        set(&mut response, CONTENT_LENGTH, &length.to_string());
    }
    *response.body_mut() = Full::default();
    response
}

fn set(response: &mut Response<Full<Bytes>>, name: HeaderName, value: &str) {
    // All our header values are plain ASCII.
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        response.headers_mut().insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use http_body_util::BodyExt as _;
    use hyper::header::RETRY_AFTER;
    use hyper::{Request, StatusCode};

    use super::{Programs, Range, Site, range, respond};
    use crate::model::draft::Draft;

    #[tokio::test]
    async fn permanent_failures_get_404_and_temporary_ones_503() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"program").unwrap();
        let listen = "10.0.0.1:8080".parse().unwrap();
        // Fleet needs etcd, and only one format supports fleet.
        let peers = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|peer| peer.parse().unwrap());
        let draft = Draft { join: peers.to_vec(), fleet: Some(true), ..Draft::default() };
        let program = Programs::open(file.path().to_owned()).unwrap();
        let site = Site { url: None, draft, explained: false };
        for (path, status, part) in [
            ("/cloud-config", StatusCode::NOT_FOUND, "cannot be written in this format: fleet needs etcd"),
            ("/no/such", StatusCode::NOT_FOUND, "no such path"),
            ("/ignition", StatusCode::OK, "ignition"),
        ] {
            let request = Request::get(path).body(()).unwrap();
            let response = respond(&site, &program, listen, &request);
            assert_eq!(response.status(), status, "{path}");
            assert!(response.headers().get(RETRY_AFTER).is_none(), "{path}");
            let text = response.into_body().collect().await.unwrap().to_bytes();
            assert!(String::from_utf8_lossy(&text).contains(part), "{path}: {text:?}");
        }
        // The binary is being replaced and will exist again soon.
        drop(file);
        let response = respond(&site, &program, listen, &Request::get("/ignition").body(()).unwrap());
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(response.headers().get(RETRY_AFTER).is_some());
    }

    #[test]
    fn ranges_are_parsed_as_in_http() {
        for (text, expected) in [
            ("bytes=0-4", Range::Part { start: 0, end: 5 }),
            ("bytes=3-", Range::Part { start: 3, end: 10 }),
            ("bytes=-3", Range::Part { start: 7, end: 10 }),
            ("bytes=-30", Range::Part { start: 0, end: 10 }),
            ("bytes=5-100", Range::Part { start: 5, end: 10 }),
            ("bytes=0-99999999999999999999999", Range::Part { start: 0, end: 10 }),
            ("bytes=10-", Range::Outside),
            ("bytes=10-12", Range::Outside),
            ("bytes=-0", Range::Outside),
            ("bytes=5-3", Range::All),
            ("bytes=0-1,3-4", Range::All),
            ("bytes=-", Range::All),
            ("bytes=a-b", Range::All),
            ("lines=1-2", Range::All),
        ] {
            assert_eq!(range(text, 10), expected, "{text}");
        }
    }
}
