//! The host names that need ACME certificates, and the rules that respond to challenges and redirect to HTTPS.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::sync::Arc;

use corediscover_base::domain::Domain;
use corediscover_catalog::acme::{Acme, CHALLENGE_PATH, HostName, PROBE_TOKEN, ProxyFlags};
use corediscover_catalog::applications::Applications;
use corediscover_catalog::state::Catalog;

use super::Settings;
use super::applications::with_placeholders;
use super::config::{HTTP_PORT, HTTPS_PORT, quoted};
use super::forwarding::CLAIMS_HTTPS;
use super::instance::{Instance, services_of};
use super::lookups::HOST;
use super::route::Route;
use super::table::{Scope, Table};

/// The leader computes a route for each pair of a service and a domain.
const DOMAINS_MAX: usize = 64;

/// The values in the map of host names.
pub(crate) const PENDING: &str = "pending";
pub(crate) const SECURED: &str = "secured";

/// The part of the ACME state that is in HAProxy's configuration. The rest can change without a reload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AcmeRules {
    /// The thumbprint of the account's key, in Base64.
    pub(crate) thumbprint: String,
    /// The path of the map of host names.
    pub(crate) map: String,
    /// The directory of the certificates; `None` while there are none.
    pub(crate) directory: Option<String>,
    /// Whether the map also has the key `NAME/TOKEN` for each of the cluster's challenges.
    pub(crate) knows_tokens: bool,
}

impl AcmeRules {
    /// The rules have no regular expressions, because the units of release 0.3 do not let HAProxy compile them.
    pub(super) fn write(&self, text: &mut String, settings: &Settings) -> fmt::Result {
        const IS_PLAIN: &str = "!{ ssl_fc }";
        let Self { thumbprint, map, .. } = self;
        writeln!(text, "    http-request set-var(txn.acme) {HOST},map_str({})", quoted(map))?;
        let is_challenge = format!("{{ var(txn.acme) -m found }} {{ path_beg {CHALLENGE_PATH} }}");
        let mut is_own = is_challenge.clone();
        // Other tokens belong to a service with its own ACME client.
        if self.knows_tokens {
            writeln!(text, "    http-request set-var(txn.token) path,field(-1,/) if {is_challenge}")?;
            write!(is_own, " {{ {HOST},concat(/,txn.token),map_str({}) -m found }}", quoted(map))?;
            write!(is_own, " || {is_challenge} {{ var(txn.token) -m str {PROBE_TOKEN} }}")?;
        }
        // The response repeats a part of the URL, so browsers must not interpret it.
        writeln!(
            text,
            "    http-request return status 200 content-type text/plain lf-string '%[path,field(-1,/)].{thumbprint}' \
             hdr x-content-type-options nosniff if {is_own}"
        )?;
        // Behind a load balancer that terminates TLS, the redirects would never end.
        let condition = format!(
            "{IS_PLAIN} {{ var(txn.acme) -m str {SECURED} }} !{CLAIMS_HTTPS} !{{ path_beg {CHALLENGE_PATH} }}"
        );
        let mut redirect = |port: &str, more: &str| {
            writeln!(
                text,
                "    http-request redirect location https://%[{HOST}]{port}%[pathq] code 308 if {condition}{more}"
            )
        };
        if settings.https_port != HTTPS_PORT {
            // As with `--only-https`, a request without a port may have come through a mapping of the ports 80 and 443.
            let more = if settings.http_port == HTTP_PORT { "" } else { " { req.hdr(host) -m sub : }" };
            redirect(&format!(":{}", settings.https_port), more)?;
        }
        redirect("", "")
    }
}

/// Checks the flags with which a proxy registers.
pub fn check_flags(flags: &ProxyFlags) -> Result<(), String> {
    if flags.domains.len() > DOMAINS_MAX {
        return Err(format!("with ACME, a proxy can have at most {DOMAINS_MAX} values of --domain"));
    }
    flags
        .domains
        .iter()
        .try_for_each(|domain| domain.parse::<Domain>().map(drop).map_err(|error| error.to_string()))
}

/// The exact host names for which a registered proxy has a route, but none of the operator's own certificates.
pub fn certificate_names(catalog: &Catalog) -> BTreeSet<HostName> {
    let acme = catalog.table::<Acme>();
    let variants: BTreeSet<_> =
        acme.proxies.values().filter(|_| acme.settings.is_on()).map(|proxy| &proxy.flags).collect();
    let mut names = BTreeSet::new();
    for flags in variants {
        let mut services = with_placeholders(services_of(catalog), &catalog.table::<Applications>().routes());
        if flags.only_routes {
            services.values_mut().flat_map(Arc::make_mut).for_each(Instance::drop_named_routes);
        }
        let domains: Vec<Domain> = flags.domains.iter().filter_map(|domain| domain.parse().ok()).collect();
        let table = Table::new(
            &services,
            &Scope { domains: &domains, only_tag: flags.only_tag.as_deref(), own_ports: &[] },
        );
        let hosts = table.open.iter().chain(&table.closed).filter_map(|(route, target)| match route {
            // Nearly every service has an alias such as `web-8080`, and CAs limit the certificates of a domain.
            Route::Url { host, .. } if !target.is_port_alias(host) => host.parse().ok(),
            _ => None,
        });
        names.extend(hosts.filter(|name| !flags.has_own_certificate(name)));
    }
    names
}
