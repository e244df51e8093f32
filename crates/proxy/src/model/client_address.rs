//! Chooses the source address of the connections to an application's published ports.
//!
//! With the machine's own address, every client would seem to be inside the container's network. The crate `network` has
//! the firewall rules for the other two sources.

use std::fmt::{self, Write as _};

use corediscover_catalog::applications::Routes;
use corediscover_catalog::network::OUTSIDE_CLIENT;

use super::groups::{Group, Groups};
use super::tags::Wire;

/// Ends the name of the backend that has only the replicas on this machine.
const DIRECT: &str = ":direct:";

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The machine's own address.
    #[default]
    Machine,
    /// [`OUTSIDE_CLIENT`].
    Outside,
    /// The client's address, unless it is in the container network's `range`. A container would respond to such an address
    /// directly.
    Client { range: String },
}

impl Source {
    pub(super) fn write(&self, text: &mut String) -> fmt::Result {
        match self {
            Self::Machine => Ok(()),
            Self::Outside => writeln!(text, "    source {OUTSIDE_CLIENT}"),
            Self::Client { .. } => writeln!(text, "    source 0.0.0.0 usesrc clientip"),
        }
    }

    /// For a direct backend, returns the name of its main backend, and the condition under which it takes precedence.
    pub(super) fn precedence<'a>(&self, backend: &'a str) -> Option<(&'a str, String)> {
        let Self::Client { range } = self else { return None };
        // Containers have only IPv4, and an address pattern would also match some IPv6 addresses.
        let condition =
            format!("{{ nbsrv({backend}) gt 0 }} !{{ src,lower -m sub : }} !{{ src 127.0.0.0/8 {range} }}");
        Some((backend.strip_suffix(DIRECT)?, condition))
    }
}

/// The source addresses that HAProxy can use on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sources {
    Unavailable,
    Outside,
    Any,
}

impl Sources {
    /// Adds the direct backends. Returns the problem, if published ports cannot work.
    pub(crate) fn apply(self, groups: &mut Groups, Routes { node, range, .. }: &Routes) -> Option<String> {
        let (mut direct, mut problem) = (Groups::new(), None);
        for (name, group) in groups.iter().filter(|(_, group)| group.rules.source == Source::Outside) {
            let has_header = group.members.values().any(|member| member.wire == Wire::ProxyHeader);
            match (self, range) {
                // The connections fail until the route exists, instead of coming from a private address.
                (Self::Unavailable, _) => {
                    problem = Some(format!(
                        "the published ports of applications do not work, because this machine lacks the container network's \
                         route for {OUTSIDE_CLIENT}; run `corediscover doctor`"
                    ));
                }
                (Self::Any, Some(range)) if !has_header => {
                    direct.insert(format!("{name}{DIRECT}"), local_part(group, node, range.to_string()));
                }
                _ => {}
            }
        }
        groups.append(&mut direct);
        problem
    }
}

/// The other members stay as unhealthy ones, so that the backend has slots for replicas that move here.
fn local_part(group: &Group, node: &str, range: String) -> Group {
    let mut part = group.clone();
    part.urls.clear();
    part.rules.source = Source::Client { range };
    for (id, member) in &mut part.members {
        member.healthy &= id.node == node;
    }
    part
}
