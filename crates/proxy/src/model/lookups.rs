//! Writes the frontend rules that choose a request's backend. [`super::route`] describes the keys.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use super::groups::{Groups, UNKNOWN};

/// The request's host name, without a port or a trailing dot.
pub(super) const HOST: &str = "req.hdr(host),field(1,:),lower,rtrim(.)";
const SET: &str = "    http-request set-var";
const FOUND: &str = "{ var(txn.backend) -m found }";

/// The map lookups of a configuration. Each costs time for every request, so only those that some route
/// needs are made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Lookups {
    /// Whether any route is more than a name or a whole host.
    paths: bool,
    /// Whether any route has a port in its URL.
    ports: bool,
    /// The parts before and after the `*` of each wildcard host.
    wildcards: BTreeSet<(String, String)>,
}

impl Lookups {
    pub(super) fn of(groups: &Groups) -> Self {
        let mut lookups = Self::default();
        for key in groups.values().flat_map(|group| &group.urls) {
            let Some((host, path)) = key.split_once('/') else { continue };
            lookups.paths |= host.is_empty() || !path.is_empty();
            if let Some((port, host)) = host.strip_prefix(':').and_then(|rest| rest.split_once(':')) {
                lookups.paths = true;
                lookups.ports |= !port.is_empty();
                let parts = host.trim_end_matches('.').split_once('*');
                lookups.wildcards.extend(parts.map(|(start, end)| (start.to_owned(), end.to_owned())));
            }
        }
        lookups
    }

    /// Whether these lookups include all of `needed`.
    pub(super) fn cover(&self, needed: &Self) -> bool {
        (self.paths || !needed.paths)
            && (self.ports || !needed.ports)
            && self.wildcards.is_superset(&needed.wildcards)
    }

    /// Writes the rules that find the port in the client's URL. They must precede the rules that overwrite
    /// `X-Forwarded-Proto`: behind a load balancer that terminates TLS, a redirect from port 80 to HTTPS
    /// would otherwise never end.
    pub(super) fn write_port(&self, text: &mut String) -> fmt::Result {
        if self.ports {
            writeln!(text, "{SET}(txn.port) str(80)")?;
            writeln!(
                text,
                "{SET}(txn.port) str(443) if {{ ssl_fc }} || {{ req.hdr(x-forwarded-proto) -i https }}"
            )?;
            // The addition converts the port to a number, which removes leading zeros.
            writeln!(
                text,
                "{SET}(txn.port) req.hdr(host),field(-1,:),add(0) if {{ req.hdr(host) -m reg ':[0-9]+$' }}"
            )?;
        }
        Ok(())
    }

    /// Writes the lookups, from the most specific to the least. `map` is the quoted path of the map. `preferred`
    /// has the rules that replace the backend of a route with a path.
    pub(super) fn write(&self, text: &mut String, map: &str, preferred: &str) -> fmt::Result {
        if !self.paths {
            return writeln!(text, "    use_backend %[{HOST},concat(./),map_beg({map},{UNKNOWN})]");
        }
        // With a slash in its host, a request could select the route of another path.
        writeln!(text, "    http-request deny deny_status 400 if {{ req.hdr(host) -m sub / }}")?;
        writeln!(text, "{SET}(txn.path) path\n{SET}(txn.host) {HOST}")?;
        let mut look_up = |host: &str, condition: &str| {
            writeln!(
                text,
                "{SET}(txn.backend) {host},concat(.,txn.path,/),map_beg({map}) if !{FOUND}{condition}"
            )
        };
        if self.ports {
            look_up("str(:),concat(,txn.port),concat(:,txn.host)", "")?;
        }
        if !self.wildcards.is_empty() {
            look_up("str(:),concat(:,txn.host)", "")?;
        }
        let mut wildcards = Vec::from_iter(&self.wildcards);
        wildcards.sort_by_key(|(start, end)| Reverse((end.len(), start.len())));
        for (start, end) in wildcards {
            let pattern = format!("{start}*{end}").replace('.', "[.]").replace('*', ".*");
            let condition = format!(" {{ var(txn.host) -m reg '^{pattern}$' }}");
            if self.ports {
                look_up(&format!("str(:),concat(,txn.port,:{start}*{end})"), &condition)?;
            }
            look_up(&format!("str(::{start}*{end})"), &condition)?;
        }
        look_up("var(txn.host)", "")?;
        writeln!(text, "{SET}(txn.backend) path,concat(/),map_beg({map}) if !{FOUND}")?;
        writeln!(text, "{preferred}    use_backend %[var(txn.backend)] if {FOUND}")
    }
}
