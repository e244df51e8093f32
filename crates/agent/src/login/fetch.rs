//! Loads the keys of an auth method from its configuration, from a JWKS URL, or through OIDC discovery.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_catalog::acl::jwt::KeySource;
use corediscover_host::names;
use corediscover_host::runtime::spawn_blocking;
use corediscover_host::tls::{self, Authorities, Trust};
use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use serde::Deserialize;

use super::key_set::KeySet;

/// Timeout for loading the keys. A login may wait for two attempts within the 10 s that a request to the
/// leader may take.
const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 5;

#[derive(Deserialize)]
struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
}

pub(super) async fn load(source: &KeySource) -> anyhow::Result<Arc<KeySet>> {
    let keys = match source {
        KeySource::Static(pems) => {
            let pems = pems.clone();
            spawn_blocking(move || KeySet::from_pems(&pems)).await?
        }
        KeySource::Jwks { url, ca } => in_time(from_url(url, ca)).await.context("error checking JWKSURL"),
        KeySource::Discovery { issuer, ca } => {
            in_time(discover(issuer, ca)).await.context("error checking OIDCDiscoveryURL")
        }
    };
    keys.map(Arc::new)
}

async fn in_time(keys: impl Future<Output = anyhow::Result<KeySet>>) -> anyhow::Result<KeySet> {
    let keys = tokio::time::timeout(TIMEOUT, keys).await.ok();
    keys.with_context(|| format!("the issuer did not respond to the leader within {TIMEOUT:?}"))?
}

async fn from_url(url: &str, ca: &str) -> anyhow::Result<KeySet> {
    let url = parse_url(url)?;
    let client = client(&url, ca).await?;
    get_keys(&client, url).await
}

async fn discover(issuer: &str, ca: &str) -> anyhow::Result<KeySet> {
    let url = parse_url(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
    let client = client(&url, ca).await?;
    let metadata: ProviderMetadata = serde_json::from_slice(&get(&client, url).await?)
        .ok()
        .context("the response is not an OIDC discovery document with `issuer` and `jwks_uri`")?;
    ensure!(
        metadata.issuer == issuer,
        "the provider's issuer is {:?}; set OIDCDiscoveryURL to exactly that",
        metadata.issuer
    );
    let url = parse_url(&metadata.jwks_uri).context("the provider's jwks_uri is invalid")?;
    get_keys(&client, url).await
}

fn parse_url(text: &str) -> anyhow::Result<Url> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.context("expected an http:// or https:// URL")
}

/// If `url` uses HTTPS, neither a redirect nor a discovery document can lead the client to plain HTTP.
async fn client(url: &Url, ca: &str) -> anyhow::Result<Client> {
    let trust = if ca.is_empty() { Trust::Machine } else { Trust::Authorities(Authorities::from_pem(ca)?) };
    // The machine's CAs are read from the disk.
    let tls = spawn_blocking(move || tls::client(trust, None)).await??;
    names::http_client()
        .tls_backend_preconfigured(tls)
        .https_only(url.scheme() == "https")
        .redirect(Policy::limited(REDIRECTS_MAX))
        .referer(false)
        .user_agent("corediscover")
        .no_proxy()
        .build()
        .context("cannot build the HTTP client")
}

async fn get_keys(client: &Client, url: Url) -> anyhow::Result<KeySet> {
    let json = get(client, url).await?;
    spawn_blocking(move || KeySet::from_jwks(&json)).await?
}

async fn get(client: &Client, url: Url) -> anyhow::Result<Vec<u8>> {
    // The rest of the URL may contain credentials.
    let location = format!("{}{}", url.origin().ascii_serialization(), url.path());
    let failed = |error: reqwest::Error| {
        anyhow::Error::new(error.without_url()).context(format!("the leader cannot fetch {location}"))
    };
    let mut response = client.get(url).send().await.map_err(failed)?;
    ensure!(response.status().is_success(), "{location} responded with {}", response.status());
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        ensure!(
            body.len() + chunk.len() <= RESPONSE_BYTES_MAX,
            "the response of {location} is larger than {RESPONSE_BYTES_MAX} bytes"
        );
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
