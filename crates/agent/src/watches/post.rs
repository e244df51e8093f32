//! The HTTP handler for watches, which sends each change to a URL.

use anyhow::{Context as _, bail};
use corediscover_agent_config::PostSettings;
use corediscover_catalog::watch::Change;
use corediscover_host::tls::Trust;
use corediscover_host::{names, tls};
use reqwest::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Method, Response, Url};

use super::input;

/// The header with the index of a change.
const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
/// Maximum number of characters of a response body to include in an error.
const SHOWN_MAX: usize = 200;

/// Sends changes to a URL.
#[derive(Debug)]
pub struct Post {
    client: Client,
    method: Method,
    url: Url,
}

impl Post {
    /// Creates a handler for this URL with default settings.
    ///
    /// # Errors
    /// If the URL is invalid.
    pub fn to(url: String) -> anyhow::Result<Self> {
        Self::new(&PostSettings::to(url))
    }

    /// Creates a handler from its settings.
    ///
    /// # Errors
    /// If the URL, the method or a header is invalid.
    pub fn new(settings: &PostSettings) -> anyhow::Result<Self> {
        let of = || format!("the watch handler {}", settings.url);
        let url = Url::parse(&settings.url).with_context(of)?;
        if !matches!(url.scheme(), "http" | "https") {
            bail!("{}: expected an http:// or https:// URL", of());
        }
        let method = Method::from_bytes(settings.method.as_bytes()).with_context(of)?;
        let mut headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        for (name, values) in &settings.header {
            let name = HeaderName::from_bytes(name.as_bytes()).with_context(of)?;
            // These headers must appear only once.
            if name == CONTENT_TYPE || name == HOST {
                headers.remove(&name);
            }
            for value in values {
                let mut value = HeaderValue::from_bytes(value.as_bytes()).with_context(of)?;
                value.set_sensitive(true);
                headers.append(name.clone(), value);
            }
        }
        let trust = match url.scheme() {
            "https" if settings.skip_verify => Trust::Anybody,
            "https" => Trust::Machine,
            _ => Trust::Nobody,
        };
        let client = names::http_client()
            .tls_backend_preconfigured(tls::client(trust, None)?)
            .default_headers(headers)
            .no_proxy()
            .timeout(settings.timeout)
            .build()
            .context("cannot build the HTTP client for watches")?;
        Ok(Self { client, method, url })
    }

    /// Sends a change.
    ///
    /// # Errors
    /// If the request fails or the status is not 2xx.
    pub async fn send(&self, change: &Change) -> anyhow::Result<()> {
        // Errors show only the origin, because the rest of a webhook URL is often a secret.
        let server = self.url.origin().ascii_serialization();
        let request = self.client.request(self.method.clone(), self.url.clone());
        let sent = request.header(INDEX, change.index).body(input(change)).send().await;
        let response = sent
            .map_err(reqwest::Error::without_url)
            .with_context(|| format!("cannot send the change to {server}"))?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let excerpt = beginning(response).await;
        let excerpt: String = String::from_utf8_lossy(&excerpt).chars().take(SHOWN_MAX).collect();
        bail!("{server} responded with {status}: {}", excerpt.trim())
    }
}

/// Reads enough of a possibly long response body for an error message.
async fn beginning(mut response: Response) -> Vec<u8> {
    let mut found = Vec::new();
    while found.len() < SHOWN_MAX * 4
        && let Ok(Some(part)) = response.chunk().await
    {
        found.extend_from_slice(&part);
    }
    found
}
