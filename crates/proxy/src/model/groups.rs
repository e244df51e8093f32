//! Merges the routes of the routing table into HAProxy backends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::Settings;
use super::instance::Instance;
use super::route::Route;
use super::rules::Rules;
use super::table::{Label, Scope, Table, Target};
use super::tags::Wire;

/// The backends that every configuration has, for URLs without a route and for those of closed services. No
/// other backend's name ends with a colon.
pub(super) const UNKNOWN: &str = "unknown:";
pub(super) const CLOSED: &str = "closed:";

/// The instances of all services, keyed by service name.
pub type Services = BTreeMap<String, Arc<[Instance]>>;

/// Identifies an instance across the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstanceId {
    pub node: String,
    /// The service id, which is unique on its node.
    pub id: String,
}

/// An instance in its role as an HAProxy backend server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    pub address: SocketAddr,
    /// The protocol that HAProxy uses to talk to it.
    pub wire: Wire,
    /// Whether it may get requests.
    pub healthy: bool,
    /// Its fixed share of the requests, in millionths; 0 if it has none.
    pub share: u32,
}

/// How requests are forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// HTTP.
    Http {
        /// Number of bytes to strip from the start of the path.
        strip: usize,
    },
    /// All TCP connections to this port.
    Tcp(u16),
}

/// An HAProxy backend: a set of instances that share the same URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// How requests are forwarded.
    pub kind: Kind,
    pub rules: Rules,
    /// The URL prefixes.
    pub urls: BTreeSet<String>,
    /// The instances, including unhealthy ones.
    pub members: BTreeMap<InstanceId, Member>,
}

/// All groups, keyed by backend name.
pub type Groups = BTreeMap<String, Group>;

/// The desired routing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredRouting {
    pub groups: Groups,
    /// Messages about the services, instances and tags that cannot be served.
    pub faults: BTreeSet<String>,
}

/// Computes the desired routing for these services.
pub fn groups(services: &Services, settings: &Settings) -> DesiredRouting {
    let Settings { domains, only_tag, bind, http_port, https_port, certificate, stats, .. } = settings;
    let mut own_ports = vec![*http_port];
    own_ports.extend(certificate.is_some().then_some(*https_port));
    own_ports.extend(bind.contains(&stats.ip()).then_some(stats.port()));
    let scope = Scope { domains, only_tag: only_tag.as_deref(), own_ports: &own_ports };
    let Table { open, closed, problems, .. } = Table::new(services, &scope);
    let has_wildcards = open.keys().chain(closed.keys()).any(Route::is_wildcard);
    let mut groups = grouped(open, has_wildcards);
    close(&mut groups, closed.keys().flat_map(|route| route.keys(has_wildcards)));
    DesiredRouting { groups, faults: problems.iter().map(ToString::to_string).collect() }
}

/// Adds URLs to the group [`CLOSED`].
pub(super) fn close(groups: &mut Groups, urls: impl IntoIterator<Item = String>) {
    let empty = || Group {
        kind: Kind::Http { strip: 0 },
        rules: Rules::default(),
        urls: BTreeSet::new(),
        members: BTreeMap::new(),
    };
    for url in urls {
        groups.entry(CLOSED.to_owned()).or_insert_with(empty).urls.insert(url);
    }
}

/// Merges the routes that lead to the same instances with the same rules.
fn grouped(routes: BTreeMap<Route, Target<'_>>, has_wildcards: bool) -> Groups {
    let mut alike: BTreeMap<_, (Label, BTreeSet<String>)> = BTreeMap::new();
    for (route, Target { kind, rules, label, mut members, .. }) in routes {
        if rules.rewrite.redirect.is_some() {
            // HAProxy responds itself, so the backend needs no servers.
            members.clear();
        }
        let (first, urls) =
            alike.entry((kind, rules, members)).or_insert_with(|| (label.clone(), BTreeSet::new()));
        if label < *first {
            *first = label;
        }
        urls.extend(route.keys(has_wildcards));
    }
    let mut alike: Vec<_> = alike.into_iter().collect();
    // Assign service names first, so that they take precedence over the sanitised labels of other routes.
    alike.sort_by(|(_, (one, _)), (_, (other, _))| one.cmp(other));
    let mut groups = Groups::new();
    for ((kind, rules, members), ((_, mut name), urls)) in alike {
        while groups.contains_key(&name) {
            name.push('_');
        }
        let members = members
            .into_iter()
            .map(|((node, id), member)| (InstanceId { node: node.to_owned(), id: id.to_owned() }, member));
        groups.insert(name, Group { kind, rules, urls, members: members.collect() });
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::{DesiredRouting, Kind};
    use crate::model::tests::{instance, services, settings, tagged, urls};
    use crate::model::{Instance, Settings, groups};

    #[test]
    fn routes_service_by_name_and_name_with_port_in_any_domain() {
        let found = groups(
            &services(&[
                ("Web", vec![instance("m1:web:80", 32768), instance("m2:web:80", 32769)]),
                ("nginx-80", vec![instance("m1:nginx:80", 32770)]),
                ("api", vec![instance("api-1", 8080), instance("api-2", 9090)]),
                ("db", vec![instance("db-1", 5432)]),
                ("consul", vec![instance("consul", 8300)]),
                ("dns", vec![tagged(&["udp"])]),
                ("quiet", vec![tagged(&["no-proxy"])]),
            ]),
            &settings(),
        );
        assert_eq!(found.faults.len(), 0, "{:?}", found.faults);
        assert_eq!(
            urls(&found.groups),
            ["api: api.", "db: db-5432. db.", "nginx-80: nginx-80. nginx.", "web: web-80. web.",]
        );
        assert_eq!(found.groups["web"].members.len(), 2);
    }

    #[test]
    fn serves_only_configured_domains_and_www_at_the_apex() {
        let settings = Settings { domains: vec!["t1.example.com".parse().unwrap()], ..settings() };
        let found = groups(&services(&[("www", vec![instance("www", 80)])]), &settings);
        assert_eq!(
            urls(&found.groups),
            ["www: t1.example.com./ www-80.t1.example.com./ www.t1.example.com./"]
        );
    }

    #[test]
    fn tags_add_urls_and_ports_for_the_instances_that_have_them() {
        let blue = Instance { node: "m2".to_owned(), ..tagged(&["blue_example_com", "urlprefix-/css"]) };
        let database = tagged(&["urlprefix-:5432 proto=tcp", "urlprefix-:x proto=tcp"]);
        let all = services(&[("web", vec![instance("web", 80), blue]), ("db", vec![database])]);
        let DesiredRouting { groups: found, faults } = groups(&all, &settings());
        assert_eq!(
            urls(&found),
            [
                "db: db-80. db.",
                "tcp:5432: ",
                "web: web-80. web.",
                "web.blue.example.com: /css/ web.blue.example.com./"
            ]
        );
        assert_eq!(found["tcp:5432"].kind, Kind::Tcp(5432));
        assert_eq!(found["web.blue.example.com"].members.len(), 1);
        let fault = r#"the tag "urlprefix-:x proto=tcp" of "db" is not used: invalid port number"#;
        assert_eq!(faults.iter().collect::<Vec<_>>(), [fault]);
        let chosen = Settings { only_tag: Some("urlprefix-/css".to_owned()), ..settings() };
        assert_eq!(groups(&all, &chosen).groups.len(), 1);
    }

    #[test]
    fn restriction_that_cannot_be_applied_closes_every_route_of_the_service() {
        let too_long = format!("urlprefix-/a allow={}", ["ip:10.0.0.1"; 257].join(","));
        for tag in [
            "urlprefix-/a auth=staff",
            " urlprefix- /a AUTH=staff",
            "urlprefix-/a allow=",
            "urlprefix-/a allow=10.0.0.0/8",
            "urlprefix-/a alow=ip:10.0.0.0/8",
            "urlprefix-/a deny=ip:10.0.0.0/33",
            "urlprefix-/a deny=ip:10.0.0.1, ip:10.0.0.2",
            "urlprefix-/a allow=ip:10.0.0.0/8 register=a",
            "urlprefix-/a,allow=ip:10.0.0.0/8",
            "urlprefix-{a,b}.test/ allow=ip:10.0.0.0/8",
            "urlprefix-:25 proto=tcp auth=staff",
            &too_long,
        ] {
            let other = Instance {
                node: "m2".to_owned(),
                ..tagged(&["a_test", "urlprefix-/b", "urlprefix-:26 proto=tcp"])
            };
            let found = groups(&services(&[("web", vec![tagged(&[tag]), other])]), &settings());
            assert_eq!(found.groups.keys().collect::<Vec<_>>(), ["closed:"], "{tag}");
            assert!(urls(&found.groups)[0].ends_with("/b/ web-80. web. web.a.test./"), "{tag}");
            assert!(found.faults.first().unwrap().contains("is closed on every route"), "{tag}");
        }
    }

    #[test]
    fn application_has_only_its_tagged_routes_and_shares_them_with_no_other_service() {
        let own = tagged(&["corediscover-app", "urlprefix-shop.test/", "urlprefix-:5432 proto=tcp"]);
        let other = |tags| Instance { node: "m2".to_owned(), ..tagged(tags) };
        let foreign = other(&["urlprefix-shop.test:80/pay", "urlprefix-:5432 proto=tcp", "test"]);
        let all = services(&[
            ("shop-web", vec![own, other(&["urlprefix-shop.test/"])]),
            ("thief", vec![foreign]),
            ("hidden", vec![other(&["only-routes"])]),
        ]);
        let found = groups(&all, &settings());
        assert_eq!(urls(&found.groups), ["shop.test: shop.test./", "tcp:5432: ", "thief: thief-80. thief."]);
        assert!(["shop.test", "tcp:5432"].iter().all(|name| found.groups[*name].members.len() == 1));
        assert_eq!(found.faults.len(), 2, "{:?}", found.faults);
    }

    #[test]
    fn default_route_of_an_application_leaves_the_paths_of_other_services() {
        let all = services(&[
            ("shop-web", vec![tagged(&["corediscover-app", "urlprefix-/"])]),
            ("api", vec![Instance { node: "m2".to_owned(), ..tagged(&["only-routes", "urlprefix-/api"]) }]),
        ]);
        let found = groups(&all, &settings());
        assert_eq!((found.groups.len(), found.faults.len()), (2, 0), "{:?}", found.faults);
    }

    #[test]
    fn rejects_routes_on_ports_of_the_proxy() {
        let mail =
            tagged(&["urlprefix-:80 proto=tcp", "urlprefix-:443 proto=tcp", "urlprefix-:1936 proto=tcp"]);
        let all = services(&[("mail", vec![mail])]);
        let taken = |settings: &Settings| {
            let found = groups(&all, settings);
            let open = found.groups.values().filter(|group| matches!(group.kind, Kind::Tcp(_))).count();
            assert_eq!(open + found.faults.len(), 3, "{:?}", found.faults);
            found.faults.into_iter().collect::<Vec<_>>().join("\n")
        };
        let fault = r#"the tag "urlprefix-:80 proto=tcp" of "mail" is not used: the proxy itself listens on this port"#;
        assert_eq!(taken(&settings()), fault);
        let certificate = Some("/etc/a.pem".to_owned());
        let stats = ([0, 0, 0, 0], 1936).into();
        assert_eq!(taken(&Settings { certificate, stats, ..settings() }).lines().count(), 3);
    }

    #[test]
    fn reports_names_and_addresses_that_cannot_be_served() {
        let elsewhere = Instance { address: "db.example.com".to_owned(), ..instance("db", 5432) };
        let all = services(&[("a b\nc", vec![instance("x", 80)]), ("db", vec![elsewhere])]);
        let found = groups(&all, &settings());
        assert_eq!(found.groups.len(), 0);
        let faults: Vec<&String> = found.faults.iter().collect();
        assert!(faults[0].starts_with(r#"the instance "db" of "db" on "m1" is not served: its address"#));
        assert_eq!(faults[1], r#"the service "a b\nc" has no URL: its name is not a valid host name"#);
    }
}
