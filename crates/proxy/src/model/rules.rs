//! The rules that a backend applies to each request, and their lines in HAProxy's configuration.

use std::fmt::{self, Write as _};
use std::time::Duration;

use super::access::{Access, Restriction};
use super::client_address::Source;
use super::forwarding::IS_TRUSTED;
use super::redirect::Redirect;
use super::runtime::server;
use super::site::Slot;

/// The maximum number of addresses in `X-Forwarded-For` on a restricted route. HAProxy has no loops, so each
/// position needs its own rule.
const FORWARDED_MAX: usize = 8;
/// The least time for which a WebSocket may be silent.
const TUNNEL_TIMEOUT: Duration = Duration::from_hours(1);
const SET_CLIENT: &str = "    http-request set-var(txn.client)";
const FORBID: &str = r#"    http-request return status 403 content-type text/plain string "This address may not use this service.\n""#;

/// The options of a route that only a new configuration can change.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rules {
    pub(super) access: Access,
    pub(super) rewrite: Rewrite,
    /// How long an instance may be silent, if that differs from the cluster's limit.
    pub(super) timeout: Option<Duration>,
    /// Whether the forwarding headers of untrusted senders are replaced.
    pub(super) replaces_forwarded: bool,
    pub(super) source: Source,
}

/// The changes to a request's URL, apart from `strip=`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rewrite {
    /// A path without a trailing slash that is put before the request's path.
    pub(super) prepend: String,
    pub(super) host: Option<HostHeader>,
    pub(super) redirect: Option<Redirect>,
}

/// The `Host` header that instances receive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostHeader {
    Fixed(String),
    /// The instance's address and port (`host=dst`).
    Instance,
}

impl Rules {
    /// Adds the rules of further instances of the route, whose rewrites must be the same.
    pub(super) fn add(&mut self, other: Self) {
        self.access.add(other.access);
        self.timeout = self.timeout.max(other.timeout);
        self.replaces_forwarded |= other.replaces_forwarded;
        self.source = other.source.max(self.source.clone());
    }

    /// Writes the timeouts and the rewrites of an HTTP backend that removes `strip` bytes from the path.
    pub(super) fn write_http(&self, text: &mut String, strip: usize, slots: &[Slot]) -> fmt::Result {
        if let Some(timeout) = self.timeout {
            writeln!(text, "    timeout server {}ms", timeout.as_millis())?;
            writeln!(text, "    timeout tunnel {}ms", timeout.max(TUNNEL_TIMEOUT).as_millis())?;
        }
        let Rewrite { prepend, host, redirect } = &self.rewrite;
        if strip > 0 {
            // Strip the following slash too and prepend one, so that a fully stripped path becomes `/`.
            writeln!(text, "    http-request set-path /%[path,bytes({})]", strip + 1)?;
        }
        if !prepend.is_empty() {
            writeln!(text, "    http-request set-path {}%[path]", prepend.replace('%', "%%"))?;
        }
        match (redirect, host) {
            // `http-request redirect` accepts only five of the status codes that Fabio does.
            (Some(redirect), _) => {
                writeln!(
                    text,
                    "    http-request return status {} hdr location '{}'",
                    redirect.status,
                    redirect.location()
                )
            }
            (None, Some(HostHeader::Fixed(host))) => {
                writeln!(text, "    http-request set-header host {host}")
            }
            (None, Some(HostHeader::Instance)) => write_instance_hosts(text, slots),
            (None, None) => Ok(()),
        }
    }

    pub(super) fn write_tcp(&self, text: &mut String) -> fmt::Result {
        for condition in self.write_lists(text, "src")? {
            writeln!(text, "    tcp-request connection reject if {condition}")?;
        }
        Ok(())
    }

    pub(super) fn write_access(&self, text: &mut String) -> fmt::Result {
        if self.access.checks_paths {
            // The route was chosen by the last host in a list, but an instance may use the first.
            writeln!(text, "    http-request deny deny_status 400 if {{ req.hdr_cnt(host) gt 1 }}")?;
            writeln!(
                text,
                r"    http-request deny deny_status 400 if !{{ path,url_dec -m found }} || {{ path,url_dec -m reg '/[.][.]?([/;]|$)|[\\]' }}"
            )?;
        }
        let conditions = self.write_lists(text, "var(txn.client) -m ip")?;
        let too_many = format!("{{ req.hdr_cnt(x-forwarded-for) gt {FORWARDED_MAX} }}");
        for restriction in &self.access.restrictions {
            writeln!(text, "{FORBID} if {too_many}{}", path_condition(restriction))?;
        }
        if conditions.is_empty() {
            return Ok(());
        }
        let forbid = |text: &mut String| {
            conditions.iter().try_for_each(|condition| writeln!(text, "{FORBID} if {condition}"))
        };
        // A trusted proxy need not pass itself, if it names its client.
        writeln!(text, "{SET_CLIENT} src\n{SET_CLIENT} req.hdr_ip(x-forwarded-for,-1) if {IS_TRUSTED}")?;
        forbid(text)?;
        // As in Fabio, every forwarded address must pass too, or a load balancer in an allowed network would
        // admit everybody. If a position has no address, the variable keeps one that has already passed.
        for position in 1..=FORWARDED_MAX {
            writeln!(text, "{SET_CLIENT} req.hdr_ip(x-forwarded-for,{position})")?;
            forbid(text)?;
        }
        Ok(())
    }

    /// Declares an ACL on `address` for each restriction, and returns the conditions that reject a client.
    fn write_lists(&self, text: &mut String, address: &str) -> Result<Vec<String>, fmt::Error> {
        let mut conditions = Vec::new();
        for (number, restriction) in self.access.restrictions.iter().enumerate() {
            // A line may have at most 64 words.
            for networks in restriction.list.networks.chunks(32) {
                writeln!(text, "    acl list{number} {address} {}", networks.join(" "))?;
            }
            let not = if restriction.list.allows { "!" } else { "" };
            conditions.push(format!("{not}list{number}{}", path_condition(restriction)));
        }
        Ok(conditions)
    }
}

fn path_condition(Restriction { path, .. }: &Restriction) -> String {
    if path.is_empty() {
        String::new()
    } else {
        // Servlet containers remove `;parameters` from each segment before they decode it.
        format!(" {{ path,regsub(;[^/]*,,g),url_dec,regsub(/+,/,g) -i -m beg {path} }}")
    }
}

/// Writes the rules for `host=dst`. HAProxy sets headers before it balances, so these rules choose the server.
fn write_instance_hosts(text: &mut String, slots: &[Slot]) -> fmt::Result {
    let (mut headers, mut servers, mut total) = (String::new(), String::new(), 0_u64);
    for (number, slot) in slots.iter().enumerate().filter(|(_, slot)| slot.weight > 0) {
        let Some((_, address)) = &slot.holds else { continue };
        let first = total;
        total += u64::from(slot.weight);
        let condition = format!("if {{ var(txn.choice) -m int {first}:{} }}", total - 1);
        writeln!(headers, "    http-request set-header host {address} {condition}")?;
        writeln!(servers, "    use-server {} {condition}", server(number))?;
    }
    write!(text, "    http-request set-var(txn.choice) rand({})\n{headers}{servers}", total.max(1))
}
