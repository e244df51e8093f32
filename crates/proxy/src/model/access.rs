//! Restrictions on client addresses (`allow=` and `deny=`), and the routes of a service that they apply to.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use corediscover_base::address::networks::Network;

use super::preferences::normalised;
use super::route::Route;

/// The maximum number of networks, and of different tags with routes, of a restricted service. Its networks
/// are repeated for its routes, so both are limited.
const RESTRICTED_MAX: usize = 256;

/// The option `allow=` or `deny=`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AddressList {
    pub(super) allows: bool,
    /// Addresses, and networks in CIDR notation.
    pub(super) networks: Arc<[String]>,
}

impl AddressList {
    /// Parses a value such as `ip:10.0.0.0/8,ip:fe80::1`.
    pub(super) fn parse(allows: bool, value: &str) -> Result<Self, String> {
        let network = |item: &str| {
            let (_, text) = item.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("ip"))?;
            normalised(text)
        };
        let networks = value.split(',').map(|item| {
            network(item).ok_or_else(|| {
                if item.parse::<Network>().is_ok() {
                    format!("`{item}` lacks the prefix `ip:`: write `ip:{item}`")
                } else {
                    format!("`{item}` is not an address or network: write it like `ip:10.0.0.0/8`")
                }
            })
        });
        Ok(Self { allows, networks: networks.collect::<Result<_, _>>()? })
    }
}

impl fmt::Display for AddressList {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}=ip:{}", if self.allows { "allow" } else { "deny" }, self.networks.join(",ip:"))
    }
}

/// An address list, and the requests of a route that it applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Restriction {
    /// A prefix of the decoded path; empty for all requests.
    pub(super) path: String,
    pub(super) list: AddressList,
}

/// The conditions that a request must meet to use a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Access {
    pub(super) restrictions: BTreeSet<Restriction>,
    /// Whether paths such as `/public/../admin` are rejected, because they could reach a restricted path.
    pub(super) checks_paths: bool,
}

impl Access {
    /// Adds the conditions of `other`, so that a request must meet both sets.
    pub(super) fn add(&mut self, other: Self) {
        self.restrictions.extend(other.restrictions);
        self.checks_paths |= other.checks_paths;
    }
}

/// The address lists in all tags of one service, with their routes.
pub(super) struct ServiceAccess<'a>(Vec<(&'a Route, &'a AddressList)>);

impl<'a> ServiceAccess<'a> {
    /// `tags` is the number of the service's different tags that add routes.
    pub(super) fn new(lists: Vec<(&'a Route, &'a AddressList)>, tags: usize) -> Result<Self, String> {
        let networks: usize = lists.iter().map(|(_, list)| list.networks.len()).sum();
        if networks > 0 && networks.max(tags) > RESTRICTED_MAX {
            return Err(format!(
                "it has {networks} networks and {tags} tags with routes, but a service with `allow=` or `deny=` \
                 may have at most {RESTRICTED_MAX} of each"
            ));
        }
        Ok(Self(lists))
    }

    /// The conditions for a route that is derived from the service's name. Such a route reaches every path,
    /// so every list applies.
    pub(super) fn by_name(&self) -> Access {
        let all = self.0.iter().map(|&(_, list)| Restriction { path: String::new(), list: list.clone() });
        Access { restrictions: all.collect(), checks_paths: false }
    }

    /// The conditions for the route of one of the service's tags.
    pub(super) fn by_tag(&self, route: &Route) -> Access {
        let restrictions = self.0.iter().filter_map(|&(restricted, list)| {
            let path = if restricted == route { "" } else { path_below(route, restricted)? };
            Some(Restriction { path: path.to_owned(), list: list.clone() })
        });
        Access { restrictions: restrictions.collect(), checks_paths: !self.0.is_empty() }
    }
}

/// Returns the path of `restricted` if other spellings of that path reach `route`. The map compares whole,
/// undecoded segments, so `/%61dmin` and `/admin;x` miss the route `/admin` and reach the route `/`.
fn path_below<'a>(route: &Route, restricted: &'a Route) -> Option<&'a str> {
    let (Route::Url { host, path, .. }, Route::Url { host: restricted_host, path: longer, .. }) =
        (route, restricted)
    else {
        return None;
    };
    let may_overlap = host == restricted_host
        || host.is_empty()
        || restricted_host.is_empty()
        || route.is_wildcard()
        || restricted.is_wildcard();
    let is_below = longer.strip_prefix(path.as_str()).is_some_and(|rest| rest.starts_with('/'));
    // An escape or a parameter in the tag would never match a normalised path, so the prefix ends before the first one.
    longer.split(['%', ';']).next().filter(|_| may_overlap && is_below)
}
