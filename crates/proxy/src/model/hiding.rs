//! Finds the tags and names that take requests from another service. They are applied, as in Fabio, so the list of
//! routes has to show them.

use std::collections::{BTreeMap, BTreeSet};

use super::problem::{Problem, ProblemKind};
use super::route::Route;
use super::table::{Claim, Table};

/// The services that ask for each route.
type Owners<'t, 'a> = BTreeMap<&'t Route, BTreeSet<&'a str>>;

/// Returns at most one problem for each tag or name, so that the list grows only with the catalog.
pub(super) fn problems<'a>(table: &Table<'a>) -> Vec<Problem<'a>> {
    let (mut named, mut tagged) = (Owners::new(), Owners::new());
    for Claim { route, service, tag, .. } in &table.claims {
        let owners = if tag.is_empty() { &mut named } else { &mut tagged };
        owners.entry(route).or_default().insert(service);
    }
    let problem = |claim: &Claim<'a>| {
        let Claim { route, service, tag, .. } = claim;
        let target = table.open.get(route).or_else(|| table.closed.get(route));
        target.filter(|target| target.services.contains(service))?;
        let (hidden, other) = hidden_by(claim, &named, &tagged)?;
        let reason =
            format!("its route {route} takes requests from the route {hidden} of the service {other:?}");
        Some(Problem { kind: ProblemKind::HidesService, service, tag, reason })
    };
    table.claims.iter().filter_map(problem).collect()
}

/// Returns a route of another service that loses requests to `claim`, with that service.
fn hidden_by<'a>(
    claim: &Claim<'a>,
    named: &Owners<'_, 'a>,
    tagged: &Owners<'_, 'a>,
) -> Option<(Route, &'a str)> {
    let other = |owners: &Owners<'_, 'a>, route: Route| {
        let service = *owners.get(&route)?.iter().find(|service| **service != claim.service)?;
        Some((route, service))
    };
    let name_in = |host: &str| {
        host.rmatch_indices('.').find_map(|(end, _)| other(named, Route::Name(host[..end].to_owned())))
    };
    // Services often share a tag's route, or divide a host by paths, on purpose.
    let shared = || other(tagged, claim.route.clone()).filter(|_| claim.diverts);
    match &claim.route {
        Route::Name(name) => name_in(name),
        Route::Port(_) => shared(),
        Route::Url { host, port, path } => {
            let without_port = || {
                port.and_then(|_| {
                    other(tagged, Route::Url { host: host.clone(), port: None, path: path.clone() })
                })
            };
            // A wildcard takes precedence over every name that it can match.
            let under_wildcard = || {
                let (start, _) = host.split_once('*')?;
                let first = Route::Name(start.to_owned());
                let mut names = named
                    .range::<&Route, _>(&first..)
                    .take_while(|(route, _)| matches!(route, Route::Name(name) if name.starts_with(start)));
                names.find_map(|(route, _)| other(named, (*route).clone()))
            };
            other(named, Route::host(host.clone()))
                .or_else(|| name_in(&format!("{host}.")))
                .or_else(under_wildcard)
                .or_else(without_port)
                .or_else(shared)
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::model::tests::{services, tagged};
    use crate::model::{AssumedFlags, Report};

    /// Whether the list reports that the service `name` with this route hides `shop`.
    fn hides_shop(name: &str, route: &str, domain: &str) -> bool {
        let all = services(&[
            (name, vec![tagged(&[&format!("urlprefix-{route}")])]),
            ("shop", vec![tagged(&["urlprefix-store.test/"])]),
        ]);
        let flags = AssumedFlags::parse([domain].into_iter(), "").unwrap();
        let report = serde_json::to_value(Report::new(&all, &flags)).unwrap();
        report["Problems"].as_array().unwrap().iter().any(|row| {
            let names_shop = row["Reason"].as_str().unwrap().ends_with("\"shop\"");
            row["Kind"] == "hides-service" && row["Service"] == name && names_shop
        })
    }

    #[test]
    fn reports_tags_that_take_redirect_or_close_another_services_route() {
        for domain in ["", "example.com"] {
            for route in [
                "shop.example.com/",
                "SHOP.example.com:80/cart",
                "shop.example.com/ redirect=301,https://other.test/",
                "shop.example.com/cart auth=x",
                "store.test:443/",
                "store.test/ allow=ip:10.0.0.1",
            ] {
                assert!(hides_shop("app", route, domain), "{route} {domain}");
            }
            for route in ["app.example.com/", "/", "store.test/api", "store.test/ weight=0.1", "x*.test/"] {
                assert!(!hides_shop("app", route, domain), "{route} {domain}");
            }
        }
    }

    #[test]
    fn wildcards_and_longer_names_hide_a_name_only_without_domains() {
        for (name, route) in [("app", "*.example.com/"), ("app", "shop.*.com/"), ("shop.example", "/a")] {
            assert!(hides_shop(name, route, "") && !hides_shop(name, route, "example.com"), "{name} {route}");
        }
    }
}
