//! Sends the requests of `instant-acme`. Its own client would call `getaddrinfo`, and has no limits on time or size.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corediscover_base::version::VERSION;
use corediscover_host::{clock, web};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{RETRY_AFTER, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;

/// A CA may sign the certificate before it responds to the last request of an order.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The library panics if a delay overflows the clock.
const RETRY_AFTER_MAX: i64 = 30 * 86_400;

#[derive(Clone)]
pub(crate) struct Transport {
    client: reqwest::Client,
    /// The status and the `Retry-After` of the last response, which the library's errors lack.
    last: Arc<Mutex<(Option<StatusCode>, Option<i64>)>>,
}

impl Transport {
    pub(crate) async fn new(ca: Option<&str>) -> anyhow::Result<Self> {
        let client = web::client(ca).await?.https_only(true).timeout(REQUEST_TIMEOUT).build()?;
        Ok(Self { client, last: Arc::default() })
    }

    /// `None` if the last request got no response.
    pub(crate) fn status(&self) -> Option<StatusCode> {
        self.last.lock().0
    }

    /// The delay in seconds that the last response has requested.
    pub(crate) fn retry_after(&self) -> Option<i64> {
        self.last.lock().1
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> anyhow::Result<BytesResponse> {
        *self.last.lock() = (None, None);
        let (mut parts, body) = request.into_parts();
        // RFC 8555, section 6.1, asks for the names of both the software and its library.
        parts.headers.insert(USER_AGENT, format!("corediscover/{VERSION} instant-acme").try_into()?);
        let request = Request::from_parts(parts, body.collect().await?.to_bytes());
        let response = self.client.execute(request.try_into()?).await?;
        let (status, mut headers) = (response.status(), response.headers().clone());
        let delay = headers.remove(RETRY_AFTER).and_then(|value| parse_delay(value.to_str().ok()?));
        headers.extend(delay.map(|seconds| (RETRY_AFTER, seconds.into())));
        let body = web::body(response, RESPONSE_BYTES_MAX).await?;
        *self.last.lock() = (Some(status), delay);
        anyhow::ensure!(
            status.is_success() || body.trim_ascii_start().starts_with(b"{"),
            "the CA responded with status {status}"
        );
        let mut response = Response::new(Full::new(Bytes::from(body)));
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response.into())
    }
}

/// Parses a number of seconds, or a date.
fn parse_delay(text: &str) -> Option<i64> {
    let from_date = || Some(jiff::fmt::rfc2822::parse(text).ok()?.timestamp().as_second() - clock::now());
    text.trim().parse().ok().or_else(from_date).map(|seconds: i64| seconds.clamp(0, RETRY_AFTER_MAX))
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let sending = self.clone().send(request);
        Box::pin(async { sending.await.map_err(|error| Error::Other(web::message(&error).into())) })
    }
}

#[cfg(test)]
mod tests {
    use super::{RETRY_AFTER_MAX, parse_delay};

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        let values = ["120", "Sun, 06 Nov 1994 08:49:37 GMT", "Fri, 01 Jan 2100 00:00:00 GMT", "soon"];
        assert_eq!(values.map(parse_delay), [Some(120), Some(0), Some(RETRY_AFTER_MAX), None]);
    }
}
