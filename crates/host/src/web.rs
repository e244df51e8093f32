//! An HTTP client for services outside the cluster, such as a CA or object storage.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_base::version::VERSION;
use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, Response};

use crate::tls::{self, Authorities, Trust};
use crate::{hint, names, runtime};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_CHARACTERS_MAX: usize = 600;

/// Starts to build a client that follows no redirects. It trusts the PEM certificates in `ca`, or else the machine's.
pub async fn client(ca: Option<&str>) -> anyhow::Result<ClientBuilder> {
    let trust = ca.map(Authorities::from_pem).transpose()?.map_or(Trust::Machine, Trust::Authorities);
    // The machine's certificates are read from the disk.
    let tls = runtime::spawn_blocking(move || tls::client(trust, None)).await??;
    Ok(names::http_client()
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .user_agent(format!("corediscover/{VERSION}")))
}

/// Reads a body of at most `bytes_max` bytes.
pub async fn body(mut response: Response, bytes_max: usize) -> anyhow::Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) =
        response.chunk().await.map_err(reqwest::Error::without_url).context("cannot read the response")?
    {
        ensure!(body.len() + chunk.len() <= bytes_max, "the response is larger than {bytes_max} bytes");
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Turns an error that may quote another server into one short line, which is safe to store and to print.
pub fn message(error: &anyhow::Error) -> String {
    let printable = |character: char| if character.is_control() { ' ' } else { character };
    hint::causes(error).chars().take(MESSAGE_CHARACTERS_MAX).map(printable).collect()
}
