//! Requests to Vault's HTTP API. Errors never contain a token, a parameter's value or a secret.
//!
//! In a KV store of version 2, `secret` inserts `data/` after the mount point unless `data/`, `metadata/`
//! or `subkeys/` follows, and `secrets` inserts `metadata/`. Only a read takes a query string and percent
//! escapes.
//!
//! Unlike in consul-template, `#` is literal in a read, a missing secret is an error even if Vault adds a
//! warning, and `server_name` also sets the `Host` header but does not apply after a redirect to another
//! server.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_base::secret::Secret;
use corediscover_host::files::read_text;
use corediscover_host::hint::WithHint as _;
use corediscover_host::names;
use corediscover_host::tls::{self, Authorities, Identity, Trust};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::HeaderValue;
use reqwest::redirect::Policy;
use reqwest::{Method, StatusCode, Url};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::VaultSettings;
use crate::vault_error::{NOT_VAULT, Refusal};

/// The timeout of Vault's own client.
const TIMEOUT: Duration = Duration::from_mins(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Vault's default limit on the size of a request.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// A successful response.
pub(super) struct Response {
    /// An object, or null for a response without content.
    pub(super) json: Value,
    /// The source of `json`, which still has the original digits of numbers.
    pub(super) body: Vec<u8>,
}

impl From<Value> for Response {
    fn from(json: Value) -> Self {
        Self { body: json.to_string().into_bytes(), json }
    }
}

pub(crate) struct Vault {
    pub(crate) settings: VaultSettings,
    /// Built on first use, so that leftover `VAULT_*` variables do not affect templates without secrets.
    connection: OnceCell<(reqwest::Client, Url)>,
}

impl Vault {
    pub(crate) fn new(settings: VaultSettings) -> Self {
        Self { settings, connection: OnceCell::new() }
    }

    /// Returns `None` if nothing exists at the path.
    pub(super) async fn read(&self, path: &str) -> anyhow::Result<Option<Value>> {
        match self.send(Method::GET, path, &Value::Null, &self.token().await?).await {
            Err(error) if Refusal::is_not_found(&error) => Ok(None),
            response => response.map(Some),
        }
    }

    pub(super) async fn write(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.send(Method::PUT, path, body, &self.token().await?).await
    }

    pub(super) async fn renew_token(&self, token: &Secret) -> anyhow::Result<Value> {
        self.send(Method::PUT, "auth/token/renew-self", &json!({}), token).await
    }

    /// The current token. Vault Agent replaces its file, so that is read for each request.
    pub(super) async fn token(&self) -> anyhow::Result<Secret> {
        let settings = &self.settings;
        let text = match given(&settings.token_file) {
            Some(path) => read_text(&path)?,
            None => settings.token.expose().to_owned(),
        };
        // Vault Agent writes a wrapped token as JSON.
        let wrapped: Value = serde_json::from_str(&text).unwrap_or_default();
        let token = Secret::from(wrapped["token"].as_str().unwrap_or(text.trim()));
        if !settings.unwrap_token {
            return Ok(token);
        }
        let mut last = settings.unwrapped.0.lock().await;
        if let Some((_, unwrapped)) = last.as_ref().filter(|(wrapping, _)| *wrapping == token) {
            return Ok(unwrapped.clone());
        }
        let response = self
            .send(Method::PUT, "sys/wrapping/unwrap", &json!({}), &token)
            .await
            .context("cannot unwrap the token")?;
        let unwrapped = response["auth"]["client_token"].as_str().or(response["data"]["token"].as_str());
        let unwrapped = unwrapped.context("the wrapped response contains no token")?;
        Ok(last.insert((token, unwrapped.into())).1.clone())
    }

    /// Reads a secret, or writes `body`. The response is wrapped in the cases in which Vault's own client requests that.
    pub(super) async fn secret(&self, path: &str, body: Option<&Value>) -> anyhow::Result<Response> {
        let configured = std::env::var("VAULT_WRAP_TTL").unwrap_or_default();
        let wrap_ttl =
            if configured.is_empty() && path == "sys/wrapping/wrap" { "5m" } else { configured.as_str() };
        let method = if body.is_some() { Method::PUT } else { Method::GET };
        self.exchange(method, path, body.unwrap_or(&Value::Null), &self.token().await?, wrap_ttl).await
    }

    async fn send(&self, method: Method, path: &str, body: &Value, token: &Secret) -> anyhow::Result<Value> {
        Ok(self.exchange(method, path, body, token, "").await?.json)
    }

    /// Sends a request. Unless `wrap_ttl` is empty, Vault responds with a wrapping token that has this lifetime.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        token: &Secret,
        wrap_ttl: &str,
    ) -> anyhow::Result<Response> {
        let (http, base) = self.connection.get_or_try_init(async || connect(&self.settings)).await?;
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        // A path may come from the catalog, and must not lead out of its directory.
        let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        ensure!(
            !decoded.split('/').any(|part| part == "..") && !decoded.contains(char::is_control),
            "the path contains `..` or a control character"
        );
        let mut url = base.clone();
        let segments = decoded.split('/').filter(|part| !part.is_empty());
        url.path_segments_mut()
            .ok()
            .context("the address has no host")?
            .pop_if_empty()
            .push("v1")
            .extend(segments);
        url.set_query(query);
        let mut request = http.request(method, url).header("X-Vault-Request", "true");
        for (name, text) in [
            ("X-Vault-Token", token.expose()),
            ("X-Vault-Namespace", self.settings.namespace.as_str()),
            ("X-Vault-Wrap-TTL", wrap_ttl),
        ] {
            if !text.is_empty() {
                let mut value = HeaderValue::from_bytes(text.as_bytes())
                    .with_context(|| format!("{name} has invalid characters"))?;
                value.set_sensitive(true);
                request = request.header(name, value);
            }
        }
        let request = if body.is_null() { request } else { request.json(body) };
        let mut response = request
            .send()
            .await
            .context("cannot reach Vault")
            .hint("check vault.address or VAULT_ADDR, and vault.ssl")?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
            ensure!(
                bytes.len() <= RESPONSE_BYTES_MAX,
                "Vault's response exceeds {} MiB",
                RESPONSE_BYTES_MAX >> 20
            );
        }
        let bytes = if bytes.is_empty() { b"null".to_vec() } else { bytes };
        let json = serde_json::from_slice::<Value>(&bytes);
        // A healthy standby server reports its state with status 429.
        let is_standby = path == "sys/health" && response.status() == StatusCode::TOO_MANY_REQUESTS;
        let has_errors = json.as_ref().is_ok_and(|json| json["errors"].is_array() && json["data"].is_null());
        if (response.status().is_success() || is_standby) && !has_errors {
            let json = json
                .ok()
                .filter(|json| json.is_object() || json.is_null())
                .context("Vault's response is not a JSON object")
                .hint("use a path that returns JSON, such as pki/cert/ca instead of pki/ca/pem")?;
            return Ok(Response { json, body: bytes });
        }
        let json = json.unwrap_or_default();
        let errors: Vec<&str> =
            json["errors"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let message = redact(errors.join("; "), body).split_whitespace().collect::<Vec<_>>().join(" ");
        let message = match response.status() {
            StatusCode::NOT_FOUND if !json.is_object() => NOT_VAULT.to_owned(),
            StatusCode::FORBIDDEN if token.is_empty() => {
                "no token was sent; set VAULT_TOKEN or vault_agent_token_file".to_owned()
            }
            _ => message,
        };
        Err(Refusal { status: response.status().as_u16(), message }.into())
    }
}

/// Replaces the values of a request in a message that may quote them.
pub(super) fn redact(message: String, sent: &Value) -> String {
    match sent {
        // Replacing a few letters inside other words would garble the message, and reveal them.
        Value::String(text)
            if text.len() < 4 && !message.split(|c: char| !c.is_alphanumeric()).any(|word| word == text) =>
        {
            message
        }
        Value::String(text) if !text.is_empty() => message.replace(text, "…"),
        Value::Object(fields) => fields.values().fold(message, redact),
        _ => message,
    }
}

fn given(path: &std::path::Path) -> Option<PathBuf> {
    (!path.as_os_str().is_empty()).then(|| path.to_owned())
}

fn connect(settings: &VaultSettings) -> anyhow::Result<(reqwest::Client, Url)> {
    // A standby server redirects to the active one. The token must not follow to an unencrypted address.
    let redirects = Policy::custom(|attempt| match attempt.previous() {
        [first] if first.scheme() == "http" || attempt.url().scheme() == "https" => attempt.follow(),
        _ => attempt.stop(),
    });
    let mut builder =
        names::http_client().no_proxy().redirect(redirects).timeout(TIMEOUT).connect_timeout(CONNECT_TIMEOUT);
    let mut address = settings.address.as_str();
    if let Some(socket) = address.strip_prefix("unix://") {
        (builder, address) = (builder.unix_socket(socket), "http://localhost");
    }
    let base = Url::parse(address).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut base = base.context("Vault's address is not a URL such as https://vault.example:8200")?;
    if base.scheme() == "https" && !settings.server_name.is_empty() {
        let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        base.set_host(Some(&settings.server_name)).context("vault.ssl.server_name is not a host name")?;
        builder = builder.dns_resolver(Alias { name: settings.server_name.clone(), host });
    }
    let authorities: Vec<_> = given(&settings.ca_cert).into_iter().chain(given(&settings.ca_path)).collect();
    let trust = match (settings.verify, &authorities[..], settings.ca_cert_bytes.as_str()) {
        (false, ..) => Trust::Anybody,
        (true, [], "") => Trust::Machine,
        (true, [], text) => Trust::Authorities(Authorities::from_pem(text)?),
        (true, paths, _) => Trust::Authorities(Authorities::read(paths)?),
    };
    // The certificate file may also contain the key.
    let key = given(&settings.client_key).unwrap_or_else(|| settings.client_cert.clone());
    let identity =
        given(&settings.client_cert).map(|certificate| Identity::read(&certificate, &key)).transpose()?;
    Ok((builder.tls_backend_preconfigured(tls::client(trust, identity)?).build()?, base))
}

/// Resolves the name in Vault's certificate to the current addresses of its host.
struct Alias {
    name: String,
    host: String,
}

impl Resolve for Alias {
    fn resolve(&self, name: Name) -> Resolving {
        let host = if name.as_str().eq_ignore_ascii_case(&self.name) { &self.host } else { name.as_str() }
            .to_owned();
        Box::pin(async move { Ok(Box::new(names::resolve(&host, 0).await?.into_iter()) as Addrs) })
    }
}
