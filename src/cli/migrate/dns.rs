//! Warns if the new cluster's DNS could not answer for a machine that is moving.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, answer, fault};
use corediscover_migrate::Cluster;
use corediscover_resolver::has_address;

use crate::cli::Output;

/// DNS applies a token that has just been copied after a short delay.
const ATTEMPTS: usize = 4;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Returns whether DNS answers. A failure is only a warning, because some clusters use nothing but the HTTP API.
pub(super) async fn check(ours: &Cluster, output: &mut Output) -> bool {
    let result = probe(ours).await;
    if let Err(error) = &result {
        output.note(&format!("warning: DNS lookups will fail when a machine moves: {}", answer(error)));
    }
    result.is_ok()
}

async fn probe(ours: &Cluster) -> anyhow::Result<()> {
    let server = ours.dns_server().await?;
    let address = server
        .address
        .with_context(|| format!("the agent at {} serves DNS to no other machine", ours.client.address()))
        .hint("set addresses.dns there to an address that the machines can reach, and restart the agent")?;
    for _ in 0..ATTEMPTS {
        for name in &server.names {
            if has_address(address, name).hint("allow UDP to that port in the firewall")? {
                return Ok(());
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(fault(
        format!("the new cluster's DNS at {address} resolves no service"),
        "give the new servers the acl.tokens.dns or acl.tokens.default of Consul's clients",
    ))
}
