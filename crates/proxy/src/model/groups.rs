//! Maps URLs and ports to service instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::Settings;
use super::instance::Instance;
use super::tags::{self, HIDDEN, UDP, Wire, is_host};

/// The service that the servers register for themselves. It is not proxied, because its port is for agents
/// only.
const CONSUL: &str = "consul";
/// The service that is also served at the apex of each domain.
const APEX: &str = "www";
/// A suffix of service names that may be omitted in URLs.
const HTTP_SUFFIX: &str = "-80";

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

/// A URL prefix or port that leads to instances.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    /// A URL prefix: `HOST./PATH/`, `/PATH/` for any host, or `NAME.` for a name in any domain.
    Url(String),
    /// A TCP port.
    Port(u16),
}

impl Route {
    /// URLs at `host`, or at any host if it is empty. `path` begins and ends with a slash.
    pub(super) fn url(host: &str, path: &str) -> Self {
        Self::Url(if host.is_empty() { path.to_owned() } else { format!("{host}.{path}") })
    }

    /// A name for HAProxy's statistics.
    fn label(&self) -> String {
        let url = match self {
            Self::Port(port) => return format!("tcp:{port}"),
            Self::Url(url) => url.replace("./", ":"),
        };
        let allowed = |character: char| match character {
            '/' => ':',
            other if other.is_ascii_alphanumeric() || "-_.:".contains(other) => other,
            _ => '_',
        };
        let label: String = url.trim_end_matches(['/', ':', '.']).chars().map(allowed).collect();
        if label.is_empty() { "any".to_owned() } else { label }
    }
}

/// An HAProxy backend: a set of instances that share the same URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// How requests are forwarded.
    pub kind: Kind,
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

// The former name, for compatibility.
#[doc(hidden)]
pub use self::DesiredRouting as Wanted;

/// Computes the desired routing for these services.
pub fn groups(services: &Services, settings: &Settings) -> DesiredRouting {
    let mut served: BTreeMap<String, Vec<&Instance>> = BTreeMap::new();
    for (name, instances) in services.iter().filter(|(name, _)| *name != CONSUL) {
        let instances = instances.iter().filter(|instance| is_served(instance, settings));
        served.entry(name.to_ascii_lowercase()).or_default().extend(instances);
    }
    served.retain(|_, instances| !instances.is_empty());
    let names = served.keys().map(String::as_str).collect();
    let mut planner = Planner { settings, names, places: BTreeMap::new(), faults: BTreeSet::new() };
    for (name, instances) in &served {
        let first = instances.first().map(|instance| instance.port);
        let common = first.filter(|first| instances.iter().all(|instance| instance.port == *first));
        for instance in instances {
            planner.serve(name, instance, instance.container_port().or(common));
        }
    }
    DesiredRouting { groups: grouped(planner.places), faults: planner.faults }
}

fn is_served(instance: &Instance, settings: &Settings) -> bool {
    let is_chosen = settings.only_tag.as_ref().is_none_or(|tag| instance.has_tag(tag));
    is_chosen && instance.port > 0 && !instance.has_tag(UDP) && !instance.has_tag(HIDDEN)
}

/// A rank and a candidate name for a backend. The service's own name ranks first.
type Label = (u8, String);

/// The target of a route.
struct RouteTarget {
    kind: Kind,
    label: Label,
    members: BTreeMap<InstanceId, Member>,
}

struct Planner<'a> {
    settings: &'a Settings,
    /// The names of all services that are served.
    names: BTreeSet<&'a str>,
    places: BTreeMap<Route, RouteTarget>,
    faults: BTreeSet<String>,
}

impl Planner<'_> {
    /// Adds an instance to all of its routes. `known_port` is the port number that users know the service by.
    fn serve(&mut self, name: &str, instance: &Instance, known_port: Option<u16>) {
        let Instance { node, id, address, port, tags, healthy } = instance;
        let Some(ip) = address.parse::<IpAddr>().ok().filter(|ip| !ip.to_canonical().is_unspecified()) else {
            self.faults.insert(format!(
                "the instance {id:?} of {name:?} on {node:?} is not served: its address {address:?} is not a usable IP address"
            ));
            return;
        };
        let id = InstanceId { node: node.clone(), id: id.clone() };
        let member = Member { address: SocketAddr::new(ip, *port), wire: Wire::of(tags), healthy: *healthy };
        let http = Kind::Http { strip: 0 };
        let is_name = is_host(name);
        if is_name {
            for (label, url) in self.urls(name, known_port) {
                self.add(url, http, label, &id, member);
            }
        } else {
            self.faults.insert(format!("the service {name:?} has no URL: its name is not a valid host name"));
        }
        for tag in tags {
            if let Some(domain) = tags::domain(tag).filter(|_| is_name) {
                let host = format!("{name}.{}", domain.as_str());
                self.add(Route::url(&host, "/"), http, (1, host), &id, member);
            }
            match tags::route(tag) {
                Some(Ok(wish)) if self.is_taken(&wish.route) => {
                    self.faults.insert(format!(
                        "the tag {tag:?} of {name:?} is not used: the proxy itself listens on this port"
                    ));
                }
                Some(Ok(wish)) => {
                    let label = (3, wish.route.label());
                    self.add(wish.route, wish.kind, label, &id, Member { wire: wish.wire, ..member });
                }
                Some(Err(reason)) => {
                    self.faults.insert(format!("the tag {tag:?} of {name:?} is not used: {reason}"));
                }
                None => {}
            }
        }
    }

    /// Whether the proxy itself listens on the route's port. HAProxy would bind the port twice, and the
    /// kernel would split connections between the two sockets.
    fn is_taken(&self, route: &Route) -> bool {
        let Settings { bind, http_port, https_port, certificate, stats, .. } = self.settings;
        let Route::Port(port) = route else { return false };
        port == http_port
            || (port == https_port && certificate.is_some())
            || (*port == stats.port() && bind.contains(&stats.ip()))
    }

    /// Returns the URLs derived from the service's name. A real service takes precedence over an alias of the
    /// same name.
    fn urls(&self, name: &str, port: Option<u16>) -> Vec<(Label, Route)> {
        let is_free = |name: &String| !self.names.contains(name.as_str());
        let end = port.map(|port| format!("-{port}")).filter(|end| !name.ends_with(end));
        let with_port = end.map(|end| format!("{name}{end}")).filter(is_free);
        let without_port = name.strip_suffix(HTTP_SUFFIX).map(str::to_owned).filter(is_free);
        let domains = &self.settings.domains;
        let mut urls = Vec::new();
        for (rank, name) in (0..).zip([Some(name.to_owned()), with_port, without_port]) {
            let Some(name) = name.filter(|name| !name.is_empty()) else { continue };
            let hosts = domains.iter().map(|domain| format!("{name}.{}", domain.as_str()));
            let apex = domains.iter().filter(|_| name == APEX).map(|domain| domain.as_str().to_owned());
            urls.extend(hosts.chain(apex).map(|host| ((rank, name.clone()), Route::url(&host, "/"))));
            if domains.is_empty() {
                urls.push(((rank, name.clone()), Route::Url(format!("{name}."))));
            }
        }
        urls
    }

    fn add(&mut self, route: Route, kind: Kind, label: Label, id: &InstanceId, member: Member) {
        let url = label.1.clone();
        let place =
            self.places.entry(route).or_insert_with(|| RouteTarget { kind, label, members: BTreeMap::new() });
        if place.kind == kind {
            place.members.insert(id.clone(), member);
        } else {
            self.faults.insert(format!(
                "instances request the route {url} with conflicting options, so some are not served"
            ));
        }
    }
}

/// Merges the routes that lead to the same instances.
fn grouped(places: BTreeMap<Route, RouteTarget>) -> Groups {
    let mut alike: BTreeMap<_, (Label, BTreeSet<String>)> = BTreeMap::new();
    for (route, RouteTarget { kind, label, members }) in places {
        let (first, urls) = alike.entry((kind, members)).or_insert_with(|| (label.clone(), BTreeSet::new()));
        if label < *first {
            *first = label;
        }
        if let Route::Url(url) = route {
            urls.insert(url);
        }
    }
    let mut alike: Vec<_> = alike.into_iter().collect();
    // Assign service names first, so that they take precedence over the sanitised labels of other routes.
    alike.sort_by(|(_, (one, _)), (_, (other, _))| one.cmp(other));
    let mut groups = Groups::new();
    for ((kind, members), ((_, mut name), urls)) in alike {
        while groups.contains_key(&name) {
            name.push('_');
        }
        groups.insert(name, Group { kind, urls, members });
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
