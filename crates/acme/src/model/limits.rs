//! Keeps the orders within the rate limits that Let's Encrypt documents (letsencrypt.org/docs/rate-limits).

use corediscover_catalog::acme::{Acme, Host, ORDER_PERIOD, OrderKind, Progress};

use super::{DAY, HOUR};

/// The CA allows five failed validations for a name in an hour.
const ATTEMPTS_PER_HOUR: usize = 4;
/// The CA allows an account 300 orders in [`ORDER_PERIOD`], and there are four kinds.
const ORDERS_PER_KIND: usize = 70;
/// The delays after consecutive failures. The CA pauses a name that keeps failing more than once a day.
const BACKOFF: [i64; 7] = [15, 120, 900, HOUR, 4 * HOUR, 12 * HOUR, DAY];
/// After this many failures in a row, the cause is unlikely to be temporary.
const PERSISTENT: u32 = 3;
/// The CA's longest limit lasts a week.
const RETRY_AFTER_MAX: i64 = 7 * DAY;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failure {
    pub message: String,
    /// Whether the CA or the network has failed, rather than the name.
    pub is_outage: bool,
    /// The delay in seconds that the CA has requested.
    pub retry_after: Option<i64>,
}

/// Returns the kind of the order if one may begin now.
pub fn may_order(table: &Acme, host: &Host, now: i64) -> Option<OrderKind> {
    let progress = &host.progress;
    let kind = match (&host.certificate, &progress.unreachable) {
        (Some(old), _) if old.not_after > now && progress.failures < PERSISTENT => OrderKind::Renewal,
        _ if progress.failures > 0 => OrderKind::Retry,
        (_, None) => OrderKind::New,
        (_, Some(_)) => OrderKind::Unverified,
    };
    let orders =
        table.orders.iter().filter(|(time, other)| *other == kind && (now - time).abs() < ORDER_PERIOD);
    // A time beyond the longest delay comes from a leader whose clock was wrong.
    let waits = |end: i64| (1..=RETRY_AFTER_MAX).contains(&(end - now));
    let is_due = host.routed
        && table.due_at(host, now) <= now
        && !waits(progress.retry_at)
        && !waits(progress.blocked_until);
    (is_due && orders.count() < ORDERS_PER_KIND).then_some(kind)
}

/// The progress to record before an order. It assumes that the order fails.
pub fn begin(host: &Host, now: i64) -> Progress {
    let mut progress = host.progress.clone();
    let mut delay = BACKOFF.get(progress.failures as usize).copied().unwrap_or(DAY);
    if let Some(certificate) = host.certificate.as_ref().filter(|certificate| certificate.not_after > now) {
        // Even a short-lived certificate gets about ten attempts before it expires.
        delay = delay.min((certificate.lifetime() / 30).max(BACKOFF[0]));
    }
    (progress.failures, progress.retry_at) = (progress.failures.saturating_add(1), now + delay);
    progress.attempts.retain(|time| (now - time).abs() < HOUR);
    progress.attempts.push(now);
    if progress.attempts.len() >= ATTEMPTS_PER_HOUR {
        progress.blocked_until = progress.attempts[0] + HOUR;
    }
    progress
}

/// Records the result of a probe. A name that has begun to work need not wait for the end of its backoff, but a probe that
/// flaps must not undo the backoff again and again.
pub fn probed(mut progress: Progress, unreachable: Option<String>, now: i64) -> Progress {
    let has_recovered = progress.unreachable.is_some() && unreachable.is_none();
    if has_recovered
        && progress.retry_at > now
        && (progress.failures < PERSISTENT || (now - progress.hastened_at).abs() >= DAY)
    {
        (progress.retry_at, progress.hastened_at) = (0, now);
    }
    Progress { unreachable, ..progress }
}

/// Adds the cause of a failure to the result of [`begin`].
pub fn fail(mut progress: Progress, failure: Failure, now: i64) -> Progress {
    if failure.is_outage {
        progress.retry_at = progress.retry_at.min(now + HOUR);
    }
    if let Some(delay) = failure.retry_after {
        progress.blocked_until = progress.blocked_until.max(now + delay.clamp(0, RETRY_AFTER_MAX));
    }
    Progress { error: Some(failure.message), ..progress }
}
