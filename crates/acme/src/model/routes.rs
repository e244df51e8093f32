//! Decides which names have rows in the table.

use std::collections::BTreeSet;

use corediscover_catalog::acme::{Acme, AcmeCommand, HOSTS_MAX, Host, HostName};

use super::HOUR;

/// The command that records the host names of the current routes; `None` if the table is up to date.
pub fn set_routes(table: &Acme, names: BTreeSet<HostName>, now: i64) -> Option<AcmeCommand> {
    let covered = names.into_iter().filter(|name| table.settings.covers(name));
    let (mut routed, new): (BTreeSet<_>, BTreeSet<_>) =
        covered.partition(|name| table.hosts.contains_key(name));
    let room = HOSTS_MAX.saturating_sub(routed.len());
    let omitted = new.len().saturating_sub(room);
    routed.extend(new.into_iter().take(room));

    let mut unused: Vec<_> = table.hosts.iter().filter(|(name, _)| !routed.contains(name)).collect();
    unused.sort_by_key(|(_, host)| std::cmp::Reverse(useful_until(host)));
    let useful = unused.iter().take_while(|(_, host)| useful_until(host) > now).count();
    let kept = useful.min(HOSTS_MAX.saturating_sub(routed.len()));
    let forget: Vec<HostName> = unused[kept..].iter().map(|(name, _)| (*name).clone()).collect();

    let before = table.hosts.iter().filter(|(_, host)| host.routed).map(|(name, _)| name);
    let is_same = before.eq(&routed) && forget.is_empty() && omitted == table.omitted;
    (!is_same).then_some(AcmeCommand::SetRoutes { routed, forget, omitted })
}

/// A route that disappears and returns must get neither a new certificate nor a new backoff.
fn useful_until(host: &Host) -> i64 {
    let expiry = host.certificate.as_ref().map_or(0, |certificate| certificate.not_after);
    expiry.max(host.progress.retry_at + HOUR).max(host.progress.blocked_until)
}
