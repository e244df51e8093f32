//! Sends the requests to the webhook and the heartbeat.
//!
//! Errors are stored in the log and shown by `status`, so they contain no part of the URL. The body of a response is
//! never read, because error pages repeat the path. Redirects are not followed.

use std::time::Duration;

use anyhow::anyhow;
use corediscover_base::secret::Secret;
use corediscover_catalog::alerts::Settings;
use corediscover_host::web;
use reqwest::{Method, StatusCode};

use crate::model::message::{Content, Origin, Request};
use crate::model::url;

/// The time for one request, from resolving the host name to the headers of the response.
pub const TIMEOUT: Duration = Duration::from_secs(15);

/// Sends a message to the webhook. An error is one printable line.
pub async fn send(settings: &Settings, origin: &Origin, content: &Content) -> Result<(), String> {
    let request = content.request(settings.format, origin).map_err(|error| error.to_string())?;
    exchange(&settings.webhook, settings.ca.as_deref(), Some(request)).await
}

/// Requests the heartbeat's URL. An error is one printable line.
pub async fn beat(url: &Secret) -> Result<(), String> {
    exchange(url, None, None).await
}

async fn exchange(secret: &Secret, ca: Option<&str>, post: Option<Request>) -> Result<(), String> {
    let url = url::parse(secret).map_err(|error| error.to_string())?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let attempt = async {
        let client = web::client(ca).await?.timeout(TIMEOUT).build()?;
        let mut request = client.request(if post.is_some() { Method::POST } else { Method::GET }, url);
        if let Some(Request { headers, body }) = post {
            request = headers
                .into_iter()
                .fold(request, |request, (name, value)| request.header(name, value.into_bytes()))
                .body(body);
        }
        match request.send().await {
            Ok(response) => Ok(response.status()),
            Err(error) if error.is_timeout() => Err(anyhow!("the server did not respond in time")),
            Err(error) => Err(error.without_url().into()),
        }
    };
    // Errors of the resolver and of TLS name the host, which is the secret at some services.
    let status = attempt.await.map_err(|error| web::message(&error).replace(&host, "HOST"))?;
    judge(status)
}

fn judge(status: StatusCode) -> Result<(), String> {
    let advice = match status.as_u16() {
        200..300 => return Ok(()),
        300..400 => "; redirects are not followed, so use the final URL",
        400 | 415 | 422 => "; it may expect another format",
        401 | 403 | 404 | 410 => "; the URL may be wrong or revoked",
        _ => "",
    };
    Err(format!("the server responded with status {}{advice}", status.as_u16()))
}
