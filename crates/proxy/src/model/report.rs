//! The routing table as JSON, for `GET /v1/catalog/proxy-routes`.

use std::collections::BTreeSet;

use corediscover_base::domain::Domain;
use corediscover_base::duration;
use corediscover_catalog::limits::LimitError;
use corediscover_catalog::state::{CONSUL_SERVICE, Catalog};
use serde::Serialize;

use super::groups::{Kind, Services};
use super::hiding;
use super::problem::Problem;
use super::route::Route;
use super::rules::{HostHeader, Rewrite};
use super::table::{Scope, Table, Target};
use super::tags::{self, Wire};

/// The maximum number of domains in a request. Each domain multiplies the routes.
const DOMAINS_MAX: usize = 16;
/// The maximum product of instances and domains in a request with several domains. Each costs about 4 KiB.
const COPIES_MAX: usize = 20_000;
/// Every route repeats its service's address lists, so this many bytes of them count as another instance.
const LIST_BYTES_PER_COPY: usize = 128;

/// The flags of the proxy that a report describes. The ports of the proxy's machine are not considered.
#[derive(Debug)]
pub struct AssumedFlags<'a> {
    domains: Vec<Domain>,
    only_tag: &'a str,
}

impl<'a> AssumedFlags<'a> {
    /// Parses the values of `--domain` and `--only-tag`. An empty value stands for the default.
    pub fn parse(domains: impl Iterator<Item = &'a str>, only_tag: &'a str) -> Result<Self, String> {
        let names = domains.flat_map(|list| list.split(',')).filter(|name| !name.is_empty());
        let domains: Vec<Domain> = names
            .map(str::parse)
            .collect::<Result<_, _>>()
            .map_err(|error| format!("Invalid ?domain: {error}"))?;
        if domains.len() > DOMAINS_MAX {
            return Err(format!("Invalid ?domain: a request may name at most {DOMAINS_MAX} domains"));
        }
        Ok(Self { domains, only_tag })
    }

    /// The names of the domains.
    pub fn domains(&self) -> impl Iterator<Item = &str> {
        self.domains.iter().map(Domain::as_str)
    }

    /// Checks that the domains do not multiply the catalog beyond the limit. One domain is always allowed.
    ///
    /// # Errors
    /// If the report would be too large.
    pub fn check_cost(&self, catalog: &Catalog) -> Result<(), LimitError> {
        if self.domains.len() < 2 {
            return Ok(());
        }
        let mut found = 0;
        for instance in catalog
            .services()
            .filter(|row| &*row.name != CONSUL_SERVICE)
            .flat_map(|row| catalog.instances_of(row))
        {
            let own = &instance.service.tags;
            if self.only_tag.is_empty() || own.iter().any(|tag| tag == self.only_tag) {
                let lists: usize = own.iter().filter(|tag| tags::restricts(tag)).map(String::len).sum();
                found += (1 + lists / LIST_BYTES_PER_COPY) * self.domains.len();
            }
        }
        if found <= COPIES_MAX {
            return Ok(());
        }
        let (what, fix) =
            ("The number of instances times the number of domains", "request one domain at a time");
        Err(LimitError::Request { what, found, limit: COPIES_MAX, fix })
    }
}

/// The routes of a proxy, and the reasons why others are missing.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report<'a> {
    assumed: FlagsRow<'a>,
    routes: Vec<RouteRow<'a>>,
    problems: BTreeSet<Problem<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct FlagsRow<'a> {
    domains: Vec<&'a str>,
    only_tag: &'a str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RouteRow<'a> {
    #[serde(rename = "Match")]
    route: String,
    protocol: &'static str,
    services: BTreeSet<&'a str>,
    instances: usize,
    healthy: usize,
    options: BTreeSet<String>,
    closed: bool,
}

impl<'a> Report<'a> {
    pub fn new(services: &'a Services, AssumedFlags { domains, only_tag }: &'a AssumedFlags<'a>) -> Self {
        let scope =
            Scope { domains, only_tag: Some(*only_tag).filter(|tag| !tag.is_empty()), own_ports: &[] };
        let mut table = Table::new(services, &scope);
        table.problems.extend(hiding::problems(&table));
        let Table { open, closed, problems, .. } = table;
        let mut routes = Vec::new();
        for (targets, closed) in [(open, false), (closed, true)] {
            routes.extend(targets.into_iter().map(|(route, target)| RouteRow {
                route: route.to_string(),
                protocol: if matches!(route, Route::Port(_)) { "tcp" } else { "http" },
                instances: target.members.len(),
                healthy: target.members.values().filter(|member| member.healthy).count(),
                options: if closed { BTreeSet::new() } else { options(&route, &target) },
                services: target.services,
                closed,
            }));
        }
        routes.sort_by(|one, other| one.route.cmp(&other.route));
        let assumed = FlagsRow { domains: domains.iter().map(Domain::as_str).collect(), only_tag };
        Self { assumed, routes, problems }
    }
}

/// The options that apply to a whole route or to some of its instances, in the syntax of tags.
fn options(route: &Route, target: &Target<'_>) -> BTreeSet<String> {
    let whole = target.rules.access.restrictions.iter().filter(|restriction| restriction.path.is_empty());
    let mut options: BTreeSet<String> = whole.map(|restriction| restriction.list.to_string()).collect();
    if let (Route::Url { path, .. }, Kind::Http { strip: strip @ 1.. }) = (route, target.kind) {
        options.extend(path.get(..strip).map(|prefix| format!("strip={prefix}")));
    }
    options.extend(target.rules.timeout.map(|timeout| format!("timeout={}", duration::format(timeout))));
    let Rewrite { prepend, host, redirect } = &target.rules.rewrite;
    options.extend((!prepend.is_empty()).then(|| format!("prepend={prepend}")));
    options.extend(redirect.as_ref().map(ToString::to_string));
    options.extend(host.as_ref().map(|host| match host {
        HostHeader::Fixed(host) => format!("host={host}"),
        HostHeader::Instance => "host=dst".to_owned(),
    }));
    for member in target.members.values() {
        options.extend((member.share > 0).then(|| format!("weight={}", f64::from(member.share) / 1e6)));
        options.insert(String::from(match member.wire {
            Wire::Plain => continue,
            Wire::Http2 => "proto=grpc",
            Wire::Tls => "proto=https",
            Wire::ProxyHeader => "pxyproto=true",
        }));
    }
    options
}
