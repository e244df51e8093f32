//! The memory for tokens in use, and the peak memory of a restore. Every figure comes from a new agent, because an older
//! one would reuse memory that it has freed.
//!
//! The memory for a token is the increase of `VmRSS` while tokens with different permissions each read once.
//! The peak of a restore is the server's `VmHWM`, minus its earlier `VmRSS`.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::FACTOR;
use super::client::Timeout;
use super::fixture::Fixture;
use super::meter::Reading;
use super::operation::{Goal, Token};
use super::report::Report;
use super::tables::{INSTANCES, NEW_READ_ALL_TOKEN, NEW_RESTRICTED_TOKEN};
use crate::agents::Cluster;
use crate::http::{self, Connection};
use crate::place::Sandbox;
use crate::process::{peak_resident, resident};

const TOKENS: u32 = 40;
/// RSS cannot resolve less memory per token than this, so smaller figures are rounded up.
const TOKEN_KIB_MIN: f64 = 32.0;
/// The smaller snapshot has 10 MB. A value is longer than gzip's window, so equal values do not compress.
const VALUES: u32 = 100;
const VALUE_BYTES: usize = 100_000;
const RESTORE_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) async fn measure(place: &Sandbox, report: &mut Report<'_>) -> Result<()> {
    for (kind, create) in
        [("token that may read everything", NEW_READ_ALL_TOKEN), ("restricted token", NEW_RESTRICTED_TOKEN)]
    {
        let title = INSTANCES.title(&format!("memory for each {kind}"));
        if report.selects(&title) {
            let costs =
                at_both_sizes(INSTANCES.size, async |size| per_token(place, size, create).await).await;
            report.row(&title, "KiB", Goal::Flat, costs)?;
        }
    }
    let title = "snapshot (10 MB): peak memory that a restore adds";
    if report.selects(title) {
        let bounded = async |values| {
            tokio::time::timeout(RESTORE_TIMEOUT, restore(place, values))
                .await
                .map_err(|_| Timeout(RESTORE_TIMEOUT))?
        };
        report.row(title, "MiB", Goal::Linear, at_both_sizes(VALUES, bounded).await)?;
    }
    Ok(())
}

async fn at_both_sizes(size: u32, measure: impl AsyncFn(u32) -> Result<f64>) -> Result<[f64; 2]> {
    Ok([measure(size).await?, measure(size * FACTOR).await?])
}

async fn per_token(place: &Sandbox, size: u32, create: &[&str]) -> Result<f64> {
    let mut fixture = Fixture::start(place, &INSTANCES, size).await?;
    let id = fixture.cluster.leader().process.id();
    // All tokens are created first, because an ACL change may clear what the agent keeps for each token.
    for number in 0..=TOKENS {
        fixture.send(number, create, Token::Management, "$uuid").await?;
    }
    let mut read = async |number| fixture.send(number, &["GET health/service/db"], Token::New, "db-2").await;
    // The first read also loads code and builds what all tokens share.
    read(0).await?;
    let before = resident(id)?;
    for number in 1..=TOKENS {
        read(number).await?;
    }
    Ok(((resident(id)? - before) * 1024.0 / f64::from(TOKENS)).max(TOKEN_KIB_MIN))
}

async fn restore(place: &Sandbox, values: u32) -> Result<f64> {
    let value: Vec<u8> = std::iter::repeat_with(rand::random).take(VALUE_BYTES).collect();
    let source = Cluster::start(place, 1, 0).await?;
    let mut connection = Connection::open((source.leader().address, 8500).into()).await?;
    for number in 1..=values {
        connection.exchange(&http::bytes("PUT", &format!("/v1/kv/{number}"), &value)).await?;
    }
    let snapshot = connection.exchange(&http::bytes("GET", "/v1/snapshot", b"")).await?;
    drop(source);

    let target = Cluster::start(place, 1, 0).await?;
    let id = target.leader().process.id();
    let before = resident(id)?;
    let mut connection = Connection::open((target.leader().address, 8500).into()).await?;
    connection.exchange(&http::bytes("PUT", "/v1/snapshot", snapshot)).await?;
    let restored = connection.exchange(&http::bytes("GET", &format!("/v1/kv/{values}?raw"), b"")).await?;
    ensure!(restored == value, "the last KV entry has a different value after the restore");
    Reading::when_idle(&[id]).await?;
    Ok(peak_resident(id)? - before)
}
