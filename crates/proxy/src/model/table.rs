//! Builds the routing table, which maps URLs and ports to service instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use corediscover_base::domain::Domain;
use corediscover_registration::application::{KEEP_CLIENT, REPLACE_FORWARDED};

use super::access::{AddressList, ServiceAccess};
use super::client_address::Source;
use super::groups::{Kind, Member, Services};
use super::instance::Instance;
use super::problem::{Problem, ProblemKind, shortened};
use super::route::Route;
use super::rules::Rules;
use super::tags::{self, HIDDEN, TagRoute, UDP, Wire, is_host};

/// The service that the servers register for themselves. It is not proxied, because its port is for agents
/// only.
const CONSUL: &str = "consul";
/// The service that is also served at the apex of each domain.
const APEX: &str = "www";
/// A suffix of service names that may be omitted in URLs.
const HTTP_SUFFIX: &str = "-80";

/// A rank and a candidate name for a backend. The service's own name ranks first.
pub(super) type Label = (u8, String);

/// The settings that affect the table.
pub(super) struct Scope<'a> {
    pub(super) domains: &'a [Domain],
    pub(super) only_tag: Option<&'a str>,
    /// The ports on which the proxy itself listens. HAProxy would bind such a port twice, and the kernel would
    /// split connections between the two sockets.
    pub(super) own_ports: &'a [u16],
}

/// The destination of a route.
pub(super) struct Target<'a> {
    pub(super) kind: Kind,
    pub(super) rules: Rules,
    pub(super) label: Label,
    pub(super) services: BTreeSet<&'a str>,
    /// The instances, by node and id.
    pub(super) members: BTreeMap<(&'a str, &'a str), Member>,
}

#[derive(Default)]
pub(super) struct Table<'a> {
    pub(super) open: BTreeMap<Route, Target<'a>>,
    /// The routes that only closed services have. Without them, requests would reach a less specific route.
    pub(super) closed: BTreeMap<Route, Target<'a>>,
    pub(super) problems: BTreeSet<Problem<'a>>,
    pub(super) claims: Vec<Claim<'a>>,
    /// The hosts and ports of applications, which no other service may share.
    reserved: BTreeSet<Route>,
}

/// A route that a service asks for, whether or not it gets the route.
pub(super) struct Claim<'a> {
    pub(super) route: Route,
    pub(super) service: &'a str,
    /// Empty if the route is derived from the service's name.
    pub(super) tag: &'a str,
    /// Whether the tag redirects or rejects requests, which affects all services of the route.
    pub(super) diverts: bool,
}

/// The served instances of a service.
#[derive(Default)]
struct Service<'a> {
    /// The name for reports.
    name: &'a str,
    instances: Vec<&'a Instance>,
    /// Whether any instance has the tag [`REPLACE_FORWARDED`].
    replaces_forwarded: bool,
    /// Whether any instance of an application has the tag [`KEEP_CLIENT`].
    keeps_client: bool,
}

impl Service<'_> {
    fn is_of_application(&self) -> bool {
        self.instances.iter().any(|instance| instance.is_of_application())
    }

    /// The rules that the service's tags request for all its routes.
    fn rules(&self, route: &Route) -> Rules {
        let is_published_port = match route {
            Route::Port(_) => true,
            Route::Url { host, path, .. } => host.is_empty() && path.is_empty(),
            Route::Name(_) => false,
        };
        Rules {
            replaces_forwarded: self.replaces_forwarded && !matches!(route, Route::Port(_)),
            source: if is_published_port && self.keeps_client { Source::Outside } else { Source::Machine },
            ..Rules::default()
        }
    }
}

impl<'a> Table<'a> {
    pub(super) fn new(services: &'a Services, scope: &Scope<'_>) -> Self {
        let mut served = BTreeMap::new();
        for (name, instances) in services.iter().filter(|(name, _)| *name != CONSUL) {
            let empty = Service { name: shortened(name), ..Service::default() };
            let service = served.entry(name.to_ascii_lowercase()).or_insert(empty);
            for instance in instances.iter().filter(|instance| is_served(instance, scope)) {
                service.replaces_forwarded |= instance.has_tag(REPLACE_FORWARDED);
                service.keeps_client |= instance.has_tag(KEEP_CLIENT) && instance.is_of_application();
                service.instances.push(instance);
            }
        }
        served.retain(|_, service| !service.instances.is_empty());
        let mut table = Self::default();
        for service in served.values_mut().filter(|service| service.is_of_application()) {
            service.instances.retain(|instance| instance.is_of_application());
            let routes = by_tag(&service.instances).into_keys().filter_map(tags::without_options);
            table.reserved.extend(routes.map(|wish| wish.route.origin()));
        }
        for (name, service) in &served {
            let mut by_name = service.instances.clone();
            by_name.retain(|instance| instance.has_named_routes());
            let named = named_routes(name, &by_name, scope, |alias| !served.contains_key(alias));
            table.report_unusable(service);
            table.add_service(service, named, scope);
        }
        table.closed.retain(|route, _| !table.open.contains_key(route));
        table
    }

    fn report(&mut self, kind: ProblemKind, service: &Service<'a>, tag: &'a str, reason: String) {
        self.problems.insert(Problem { kind, service: service.name, tag, reason });
    }

    fn report_unusable(&mut self, service: &Service<'a>) {
        let name = service.name;
        if !is_host(name) {
            let reason = format!("the service {name:?} has no URL: its name is not a valid host name");
            self.report(ProblemKind::NotServed, service, "", reason);
        }
        for Instance { node, id, address, .. } in service.instances.iter().filter(|one| socket(one).is_none())
        {
            let reason = format!(
                "the instance {id:?} of {name:?} on {node:?} is not served: its address {address:?} is not a usable IP address"
            );
            self.report(ProblemKind::NotServed, service, "", reason);
        }
    }

    fn add_service(&mut self, service: &Service<'a>, named: NamedRoutes<'a>, scope: &Scope<'_>) {
        let tagged = by_tag(&service.instances);
        let (mut wishes, mut is_closed) = (Vec::new(), false);
        let is_foreign = !self.reserved.is_empty() && !service.is_of_application();
        let is_restricted = tagged.keys().any(|tag| tags::route(tag).is_some() && tags::restricts(tag));
        for (&tag, instances) in &tagged {
            match tags::route(tag) {
                Some(Ok(wish)) => wishes.push((tag, wish, instances)),
                Some(Err(reason)) if tags::restricts(tag) => {
                    is_closed = true;
                    self.report(ProblemKind::Closed, service, tag, reason);
                    wishes.extend(tags::without_options(tag).map(|wish| (tag, wish, instances)));
                }
                Some(Err(reason)) => self.report(ProblemKind::IgnoredTag, service, tag, reason),
                None if is_restricted && AddressList::parse(false, tag.trim()).is_ok() => {
                    is_closed = true;
                    let reason = r"this tag seems to be split off an address list: in SERVICE_TAGS, write its comma as `\,`";
                    self.report(ProblemKind::Closed, service, tag, reason.to_owned());
                }
                None => {}
            }
        }
        let lists = wishes.iter().flat_map(|(_, wish, _)| wish.lists.iter().map(|list| (&wish.route, list)));
        let domains = tagged.keys().filter_map(|tag| tags::domain(tag)).count();
        // This is `None` if the service is closed.
        let access = match ServiceAccess::new(lists.collect(), wishes.len() + domains) {
            Ok(access) => (!is_closed).then_some(access),
            Err(reason) => {
                self.report(ProblemKind::Closed, service, "", reason);
                None
            }
        };
        for (tag, TagRoute { route, kind, wire, share, rewrite, timeout, .. }, instances) in &wishes {
            if is_foreign && self.reserved.contains(&route.origin()) {
                let reason = "an application of `corediscover deploy` uses this host or port";
                self.report(ProblemKind::IgnoredTag, service, tag, reason.to_owned());
                continue;
            }
            if matches!(route, Route::Port(port) if scope.own_ports.contains(port)) {
                self.report(
                    ProblemKind::IgnoredTag,
                    service,
                    tag,
                    "the proxy itself listens on this port".to_owned(),
                );
                continue;
            }
            let members = instances.iter().map(|(instance, _)| (*instance, *wire));
            let target = Target::new(service, *kind, (3, route.label()), members, *share);
            let rules = access.as_ref().map(|access| Rules {
                access: access.by_tag(route),
                rewrite: rewrite.clone(),
                timeout: *timeout,
                ..service.rules(route)
            });
            if let Err(reason) = self.add(route, target, rules) {
                self.report(ProblemKind::IgnoredTag, service, tag, reason);
            }
        }
        let explicit: BTreeSet<&Route> = wishes.iter().map(|(_, wish, _)| &wish.route).collect();
        for (label, route, instances) in named {
            if is_foreign && self.reserved.contains(&route.origin()) {
                let reason =
                    format!("{route} is not served for {:?}, because an application uses it", service.name);
                self.report(ProblemKind::NotServed, service, "", reason);
                continue;
            }
            // If one of the service's tags has the same route, the tag's options take precedence.
            let is_explicit = explicit.contains(&route);
            let rules = access.as_ref().map(|access| Rules {
                access: if is_explicit { access.by_tag(&route) } else { access.by_name() },
                ..service.rules(&route)
            });
            let target = Target::new(service, Kind::Http { strip: 0 }, label, instances.into_iter(), 0);
            if let Err(reason) = self.add(&route, target, rules)
                && !is_explicit
            {
                let reason = format!("a URL of the service {:?} is not served: {reason}", service.name);
                self.report(ProblemKind::NotServed, service, "", reason);
            }
            self.claims.push(Claim { route, service: service.name, tag: "", diverts: false });
        }
        self.claims.extend(wishes.into_iter().map(|(tag, wish, _)| Claim {
            diverts: wish.rewrite.redirect.is_some() || !wish.lists.is_empty(),
            route: wish.route,
            service: service.name,
            tag,
        }));
    }

    /// Adds instances to a route. They have no rules if their service is closed.
    fn add(&mut self, route: &Route, mut new: Target<'a>, rules: Option<Rules>) -> Result<(), String> {
        if new.members.is_empty() {
            return Ok(());
        }
        let routes = if rules.is_some() { &mut self.open } else { &mut self.closed };
        new.rules = rules.unwrap_or_default();
        let Some(target) = routes.get_mut(route) else {
            routes.insert(route.clone(), new);
            return Ok(());
        };
        if (target.kind, &target.rules.rewrite) != (new.kind, &new.rules.rewrite) {
            return Err(format!(
                "the route {route} already exists with conflicting options; use the same `strip=`, `prepend=`, \
                 `host=` and `redirect=` for all its instances"
            ));
        }
        target.rules.add(new.rules);
        target.services.extend(new.services);
        if new.label < target.label {
            target.label = new.label;
        }
        for (id, member) in new.members {
            target.members.entry(id).or_insert(member);
        }
        Ok(())
    }
}

impl<'a> Target<'a> {
    /// Whether `host` leads here only as a service's name with a port number. [`named_routes`] assigns the ranks.
    pub(super) fn is_port_alias(&self, host: &str) -> bool {
        self.label.0 == 1 && self.label.1 != host
    }

    fn new(
        service: &Service<'a>,
        kind: Kind,
        label: Label,
        instances: impl Iterator<Item = (&'a Instance, Wire)>,
        share: u32,
    ) -> Self {
        let members = instances.filter_map(|(instance, wire)| {
            let member = Member { address: socket(instance)?, wire, healthy: instance.healthy, share };
            Some(((instance.node.as_str(), instance.id.as_str()), member))
        });
        Self {
            kind,
            rules: Rules::default(),
            label,
            services: [service.name].into(),
            members: members.collect(),
        }
    }
}

fn is_served(instance: &Instance, scope: &Scope<'_>) -> bool {
    let is_chosen = scope.only_tag.is_none_or(|tag| instance.has_tag(tag));
    is_chosen && instance.port > 0 && !instance.has_tag(UDP) && !instance.has_tag(HIDDEN)
}

fn socket(instance: &Instance) -> Option<SocketAddr> {
    let ip = instance.address.parse::<IpAddr>().ok().filter(|ip| !ip.to_canonical().is_unspecified())?;
    Some(SocketAddr::new(ip, instance.port))
}

/// Instances, each with the protocol that it uses when it is reached by its service's name.
type Instances<'a> = Vec<(&'a Instance, Wire)>;
type NamedRoutes<'a> = Vec<(Label, Route, Instances<'a>)>;

/// Groups instances by tag, so that each tag is parsed only once.
fn by_tag<'a>(instances: &[&'a Instance]) -> BTreeMap<&'a str, Instances<'a>> {
    let mut tagged: BTreeMap<&str, Instances<'_>> = BTreeMap::new();
    for &instance in instances {
        let wire = Wire::of(&instance.tags);
        for tag in &instance.tags {
            tagged.entry(tag).or_default().push((instance, wire));
        }
    }
    tagged
}

/// Returns the routes that are derived from a service's name. An alias is used only if `is_free` reports that
/// no real service has that name.
fn named_routes<'a>(
    name: &str,
    instances: &[&'a Instance],
    scope: &Scope<'_>,
    is_free: impl Fn(&String) -> bool,
) -> NamedRoutes<'a> {
    if !is_host(name) {
        return Vec::new();
    }
    let first = instances.first().map(|instance| instance.port);
    let common = first.filter(|first| instances.iter().all(|instance| instance.port == *first));
    let mut names: BTreeMap<Label, Instances<'_>> = BTreeMap::new();
    for &instance in instances {
        let end = instance.container_port().or(common).map(|port| format!("-{port}"));
        let with_port = end.filter(|end| !name.ends_with(end)).map(|end| format!("{name}{end}"));
        let without_port = name.strip_suffix(HTTP_SUFFIX).map(str::to_owned);
        for (rank, name) in
            (0..).zip([Some(name.to_owned()), with_port.filter(&is_free), without_port.filter(&is_free)])
        {
            let Some(name) = name.filter(|name| !name.is_empty()) else { continue };
            names.entry((rank, name)).or_default().push((instance, Wire::of(&instance.tags)));
        }
    }
    let mut routes = Vec::new();
    for ((rank, name), instances) in names {
        let hosts = scope.domains.iter().map(|domain| format!("{name}.{}", domain.as_str()));
        let apex = scope.domains.iter().filter(|_| name == APEX).map(|domain| domain.as_str().to_owned());
        let anywhere = scope.domains.is_empty().then(|| Route::Name(name.clone()));
        let all = hosts.chain(apex).map(Route::host).chain(anywhere);
        routes.extend(all.map(|route| ((rank, name.clone()), route, instances.clone())));
    }
    for (tag, instances) in by_tag(instances) {
        let Some(domain) = tags::domain(tag) else { continue };
        let host = format!("{name}.{}", domain.as_str());
        routes.push(((1, host.clone()), Route::host(host), instances));
    }
    routes
}
