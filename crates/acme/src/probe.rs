//! Checks whether a name leads to one of the cluster's proxies, by sending the request that the CA would send.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_catalog::acme::{CHALLENGE_PATH, HostName};
use corediscover_host::tls::{self, Trust};
use corediscover_host::{names, web};
use futures_util::future::join_all;
use reqwest::header::HOST;
use reqwest::redirect::Policy;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(3);
const ADDRESSES_MAX: usize = 8;
const BODY_BYTES_MAX: usize = 256;

/// Returns the reason why the name does not lead to a proxy. All addresses count, because the CA may choose any.
pub(crate) async fn obstacle(name: &HostName, token: &str, thumbprint: &str) -> Option<String> {
    // The final dot keeps the resolver from trying the search domains.
    let Ok(Ok(mut addresses)) = timeout(TIMEOUT, names::resolve(&format!("{name}."), 80)).await else {
        return Some("it has no address in DNS".to_owned());
    };
    addresses.sort_unstable();
    addresses.truncate(ADDRESSES_MAX);
    let expected = format!("{token}.{thumbprint}");
    let results = join_all(addresses.iter().map(|address| fetch(name, token, *address))).await;
    let has_ipv4 = addresses.iter().any(SocketAddr::is_ipv4);
    addresses.iter().zip(results).find_map(|(address, result)| match result {
        Ok(body) if body == expected.as_bytes() => None,
        Ok(_) => Some(format!("the server at {address} is not a proxy of this cluster")),
        // This machine may lack IPv6, and Let's Encrypt falls back to IPv4 too.
        Err(_) if address.is_ipv6() && has_ipv4 => None,
        Err(_) => Some(format!("nothing responds at {address}")),
    })
}

async fn fetch(name: &HostName, token: &str, address: SocketAddr) -> anyhow::Result<Vec<u8>> {
    let builder = names::http_client().tls_backend_preconfigured(tls::client(Trust::Nobody, None)?);
    let client = builder.no_proxy().redirect(Policy::none()).timeout(TIMEOUT).build()?;
    let request = client.get(format!("http://{address}{CHALLENGE_PATH}{token}")).header(HOST, name.as_str());
    Ok(web::body(request.send().await?, BODY_BYTES_MAX).await.unwrap_or_default())
}
