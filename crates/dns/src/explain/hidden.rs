//! Removes the conclusions of an explanation that are unfounded if ACLs hide a part of the catalog.

use super::{Explanation, Kind, Link, State, Step};

impl Explanation {
    /// Replaces each claim that something does not exist by the statement that the token cannot see it.
    /// `may_hide_name` applies to the requested name, and `may_hide_node` to the nodes of its instances.
    pub fn allow_for_acls(&mut self, may_hide_name: bool, may_hide_node: impl Fn(&str) -> bool) {
        let mut is_unknown = may_hide_name && self.kind == Kind::Nothing && !self.subject.is_empty();
        for chain in self.chains.iter_mut().filter(|chain| may_hide_node(&chain.node)) {
            let is_unlisted = |link: &Link| link.step == Step::Catalog && link.state == State::Missing;
            let Some(position) = chain.links.iter().position(is_unlisted) else { continue };
            chain.links.truncate(position);
            chain.links.push(Link::missing(
                Step::Catalog,
                "not visible to this token, although it may be in the catalog and in DNS",
                "use `sudo` on a member of a secured cluster, or a token that has `service:read` and `node:read`",
            ));
            is_unknown = true;
        }
        if is_unknown {
            let name =
                if self.name.is_empty() { "every instance".to_owned() } else { format!("`{}`", self.name) };
            self.summary =
                format!("cannot determine whether {name} is in DNS: ACLs may hide it from this token");
        }
        if is_unknown || may_hide_name {
            self.dns.take_if(|lookup| lookup.records.is_empty());
        }
    }
}
