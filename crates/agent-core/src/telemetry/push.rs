//! Pushes each interval's metrics to sinks that speak the statsd line protocol.
//!
//! `DogStatsD` weights a timer's value by its sample rate, so it gets one line per histogram bucket, with a rate
//! that encodes the number of measurements. Other servers disagree about the rate: statsd applies it only to
//! the count, and collectd divides the value by it. They get one line per measurement and no rate, as from
//! Consul.

use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::names;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UdpSocket;

use super::report::TimerRow;
use super::{Metrics, Settings};

/// Maximum datagram size in bytes, which avoids fragmentation. The value is from go-metrics.
const DATAGRAM_BYTES_MAX: usize = 1400;
/// The send timeout per sink, so that a slow sink does not delay the next interval.
const SEND_MAX: Duration = Duration::from_secs(2);
/// Maximum number of values for one timer in one interval, which bounds the traffic of a busy agent.
const TIMER_VALUES_MAX: u64 = 10_000;
/// The number of datagrams that are sent without a delay. They fill a third of Linux's default receive buffer.
const BURST_DATAGRAMS: usize = 32;
/// The delay after each burst, in which the server can empty its receive buffer.
const BURST_DELAY: Duration = Duration::from_millis(10);

/// Sends an interval to all configured sinks. An unreachable sink misses the interval.
pub(super) async fn push(metrics: &Metrics, settings: &Settings) {
    let needs_plain = settings.statsd.is_some() || settings.statsite.is_some();
    let plain = if needs_plain { lines(metrics, None) } else { Vec::new() };
    if let Some(address) = &settings.statsd {
        report("statsd", address, by_udp(address, &plain)).await;
    }
    if let Some(address) = &settings.statsite {
        report("statsite", address, by_tcp(address, &plain)).await;
    }
    if let Some(address) = &settings.dogstatsd {
        let tagged = lines(metrics, Some(&settings.dogstatsd_tags));
        report("dogstatsd", address, by_udp(address, &tagged)).await;
    }
}

async fn report(name: &str, address: &str, sending: impl Future<Output = anyhow::Result<()>>) {
    let sent = tokio::time::timeout(SEND_MAX, sending).await.context("timed out").flatten();
    if let Err(error) = sent {
        tracing::debug!("cannot send metrics to {name} at {address}: {error:#}");
    }
}

async fn by_udp(address: &str, lines: &[String]) -> anyhow::Result<()> {
    let to = *names::resolve_address(address).await?.first().context("the name has no address")?;
    let any: SocketAddr =
        if to.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any).await?;
    let mut datagram = String::new();
    let mut sent = 0_usize;
    for line in lines {
        if !datagram.is_empty() && datagram.len() + line.len() > DATAGRAM_BYTES_MAX {
            socket.send_to(datagram.as_bytes(), to).await?;
            datagram.clear();
            sent += 1;
            if sent.is_multiple_of(BURST_DATAGRAMS) {
                tokio::time::sleep(BURST_DELAY).await;
            }
        }
        datagram.push_str(line);
    }
    socket.send_to(datagram.as_bytes(), to).await?;
    Ok(())
}

async fn by_tcp(address: &str, lines: &[String]) -> anyhow::Result<()> {
    let mut stream = names::connect(address).await?;
    stream.write_all(lines.concat().as_bytes()).await?;
    stream.shutdown().await?;
    Ok(())
}

/// Formats one line per value. With `tags`, labels become tags; otherwise their values are appended to the
/// name.
pub(super) fn lines(metrics: &Metrics, tags: Option<&[String]>) -> Vec<String> {
    let mut all = Vec::new();
    for gauge in &metrics.gauges {
        if let Some(name) = metrics.gauge_name(gauge.name, true) {
            all.push(line(
                name,
                super::labels(gauge.name, &gauge.labels),
                &format!("{}|g", gauge.value),
                tags,
            ));
        }
    }
    for counter in metrics.counters.iter().filter(|counter| counter.interval > 0) {
        if let Some(name) = metrics.name(counter.name) {
            all.push(line(name, super::labels(counter.name, &[]), &format!("{}|c", counter.interval), tags));
        }
    }
    for timer in &metrics.timers {
        let Some(name) = metrics.name(timer.name) else { continue };
        if tags.is_none() {
            add_unweighted(&name, timer, &mut all);
            continue;
        }
        for (milliseconds, count) in timer.interval.filled() {
            let rate = if count == 1 { String::new() } else { format!("|@{}", share_of_one(count)) };
            let value = format!("{milliseconds}|ms{rate}");
            all.push(line(name.clone(), super::labels(timer.name, &timer.labels), &value, tags));
        }
    }
    all
}

/// Adds a timer's values without a sample rate. If there are too many, the counter `NAME.omitted` reports how many
/// are missing from the server's count.
fn add_unweighted(name: &str, timer: &TimerRow, all: &mut Vec<String>) {
    let labels = || super::labels(timer.name, &timer.labels);
    for (milliseconds, times) in timer.interval.sample(TIMER_VALUES_MAX) {
        let one = line(name.to_owned(), labels(), &format!("{milliseconds}|ms"), None);
        all.extend((0..times).map(|_| one.clone()));
    }
    let omitted = timer.interval.count().saturating_sub(TIMER_VALUES_MAX);
    if omitted > 0 {
        let labels = labels().chain([("", "omitted".to_owned())]);
        all.push(line(name.to_owned(), labels, &format!("{omitted}|c"), None));
    }
}

fn line(
    name: String,
    labels: impl Iterator<Item = (&'static str, String)>,
    value: &str,
    tags: Option<&[String]>,
) -> String {
    let Some(tags) = tags else {
        let parts = std::iter::once(name).chain(labels.map(|(_, value)| value));
        let name = parts.collect::<Vec<_>>().join(".").replace([':', ' ', '|'], "_");
        return format!("{name}:{value}\n");
    };
    let own = labels.map(|(name, value)| format!("{name}:{value}"));
    let tags = own.chain(tags.iter().cloned()).collect::<Vec<_>>().join(",");
    let tags = if tags.is_empty() { tags } else { format!("|#{tags}") };
    format!("{name}:{value}{tags}\n")
}

#[allow(clippy::cast_precision_loss, reason = "a sample rate needs no more digits")]
fn share_of_one(count: u64) -> f64 {
    1.0 / count as f64
}
