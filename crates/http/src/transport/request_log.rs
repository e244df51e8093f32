//! Logs requests at level `debug`. Headers, query strings and bodies can contain secrets and are never logged.

use std::net::IpAddr;
use std::time::Instant;

use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tracing::level_filters::LevelFilter;

use crate::route::Log;
use crate::router::{Target, find};

/// Maximum number of bytes of a path that are logged.
const PATH_BYTES_MAX: usize = 512;

/// A request that is logged when its response is ready.
pub(super) struct LoggedRequest {
    method: Method,
    path: String,
    begin: Instant,
}

impl LoggedRequest {
    /// Returns `None`, at the cost of one atomic load, unless the log or a monitor is at level `debug`. The box
    /// keeps the future of each request small.
    pub(super) fn begin(head: &Parts) -> Option<Box<Self>> {
        (LevelFilter::current() >= LevelFilter::DEBUG).then(|| {
            let path = without_secrets(head.method.as_str(), head.uri.path());
            Box::new(Self { method: head.method.clone(), path, begin: Instant::now() })
        })
    }

    pub(super) fn finish(&self, status: StatusCode, client: Option<IpAddr>) {
        tracing::debug!(
            method = %self.method,
            path = self.path,
            status = status.as_u16(),
            from = client.map(tracing::field::display),
            latency = ?self.begin.elapsed(),
            "request finished"
        );
    }
}

/// Replaces the part of a path that may be a secret with `*`.
fn without_secrets(method: &str, path: &str) -> String {
    let shown = match find(method, path) {
        Target::Route(route, _) if route.log == Log::Pattern => {
            return route.path.to_owned();
        }
        Target::Route(..) => path.len(),
        // Paths without a route include the legacy ACL API, which has tokens in them.
        _ => path.match_indices('/').nth(2).map_or(path.len(), |(slash, _)| slash + 1),
    };
    let (shown, rest) = path.split_at(path.floor_char_boundary(shown.min(PATH_BYTES_MAX)));
    if rest.is_empty() { shown.to_owned() } else { format!("{shown}*") }
}
