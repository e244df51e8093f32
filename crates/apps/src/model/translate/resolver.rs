//! A container's DNS settings.
//!
//! A machine of release 0.4 resolves short names through search domains. A later one has a resolver that knows who asks.

use corediscover_catalog::network::RESOLVER;
use corediscover_catalog::schedule::attachments::{AttachedFile, Content, DIRECTORY};
use corediscover_registration::directory::SEARCH_DOMAIN;
use serde_json::json;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{entries, is_unset, items, text, texts};
use crate::model::container::{RESOLV_CONF, Resolver};

/// musl ignores a longer search list, and old versions of glibc ignore further domains.
const SEARCH_BYTES_MAX: usize = 240;
const SEARCH_DOMAINS_MAX: usize = 6;
/// The name of the container's own `resolv.conf` among the attachments.
const FILE: &str = "resolv.conf";

impl Builder<'_> {
    fn most_dots_in_peer_names(&self) -> usize {
        let mut names = texts(&self.service["links"]);
        for (name, peer) in self.project.services().filter(|(name, _)| *name != self.name) {
            names.push(name.to_owned());
            names.extend(["container_name", "hostname"].into_iter().filter_map(|key| text(&peer[key])));
            names.extend(entries(&peer["networks"]).flat_map(|(_, settings)| texts(&settings["aliases"])));
        }
        names.iter().map(|name| name.matches('.').count()).max().unwrap_or_default()
    }

    fn domain_of(&self, network: &str) -> String {
        format!("{network}.app.{}", self.inputs.domain)
    }

    pub(super) fn add_resolver(&mut self) -> Result<(), Problem> {
        let [mut servers, own_domains, mut options] =
            ["dns", "dns_search", "dns_opt"].map(|key| texts(&self.service[key]));
        let own = Resolver {
            servers: servers.clone(),
            search: own_domains.clone(),
            options: options.clone(),
            file: None,
        };
        let networks = self.description.networks.keys();
        let mut domains: Vec<String> = networks.map(|network| self.domain_of(network)).collect();
        if !domains.is_empty() {
            // musl skips the search domains for a name that has at least this many dots. Docker's default is 0.
            if !options.iter().any(|option| option.starts_with("ndots:")) {
                options.push(format!("ndots:{}", self.most_dots_in_peer_names() + 1));
            }
            let has_peers = self.project.services().count() > 1;
            if !servers.is_empty() && has_peers {
                servers.insert(0, RESOLVER.to_string());
                self.note("dns", "these servers are only a fallback, because the cluster's resolver has the names of services");
            } else if !servers.is_empty() {
                self.note(
                    "dns",
                    "with these servers, the container cannot resolve the names of other containers",
                );
                domains.clear();
            }
        }
        if self.description.is_lasting && !domains.is_empty() {
            self.container.resolver = Some(self.with_cluster_resolver(own));
        }
        domains.extend(own_domains);
        if domains.len() > SEARCH_DOMAINS_MAX || domains.join(" ").len() > SEARCH_BYTES_MAX {
            let reason = format!(
                "a service is limited to {SEARCH_DOMAINS_MAX} networks and search domains, with {SEARCH_BYTES_MAX} characters"
            );
            return Err(self.problem("networks", reason, "use fewer networks, or shorter names"));
        }
        for (field, values) in [("Dns", servers), ("DnsSearch", domains), ("DnsOptions", options)] {
            if !values.is_empty() {
                *self.host_config(field) = json!(values);
            }
        }
        Ok(())
    }

    /// Completes the service's own settings. The domains of its private networks are a fallback for a stopped resolver.
    /// That of a shared network could lead to another application's service with the same name.
    fn with_cluster_resolver(&mut self, mut resolver: Resolver) -> Resolver {
        resolver.servers.insert(0, RESOLVER.to_string());
        let has_ndots = resolver.options.iter().any(|option| option.starts_with("ndots:"));
        let private = self.description.networks.iter().filter(|(_, is_shared)| !**is_shared);
        let mut first: Vec<String> = private.map(|(network, _)| self.domain_of(network)).collect();
        if has_ndots || first.is_empty() {
            first = vec![SEARCH_DOMAIN.to_owned()];
        }
        resolver.search.splice(..0, first);
        // Without any option, Docker would copy those of the machine, which may include `ndots`.
        if resolver.options.is_empty() {
            resolver.options.push("edns0".to_owned());
        }
        resolver.file = self.bypass_docker(&resolver, has_ndots);
        resolver
    }

    /// Docker resolves the `hostname` of a container on the same machine to its real address. Returns the path of a
    /// `resolv.conf` that avoids Docker's server, if the service needs one.
    fn bypass_docker(&mut self, resolver: &Resolver, has_ndots: bool) -> Option<String> {
        let mut peers = self.project.services().filter(|(name, _)| *name != self.name);
        let (peer, _) = peers.find(|(_, peer)| !is_unset(&peer["hostname"]))?;
        let mut mounts = ["volumes", "configs"].into_iter().flat_map(|key| items(&self.service[key]));
        if mounts.any(|mount| mount["target"] == RESOLV_CONF) {
            return None;
        }
        // Only Docker knows the names of the containers that belong to no application.
        if self.description.networks.values().any(|is_shared| *is_shared) {
            let text = format!(
                "the `hostname` of {peer} has no stable address for this service, because it uses a shared network"
            );
            self.note("networks", text);
            return None;
        }
        let servers: String =
            resolver.servers.iter().map(|server| format!("nameserver {server}\n")).collect();
        let (search, options) = (resolver.search.join(" "), resolver.options.join(" "));
        let text = format!(
            "{servers}search {search}\noptions {options}{}\n",
            if has_ndots { "" } else { " ndots:0" }
        );
        let file = AttachedFile { content: Content(text.into()), mode: 0o444, ..AttachedFile::default() };
        self.attachments.files.insert(FILE.to_owned(), file);
        Some(format!("{DIRECTORY}/%n/{FILE}"))
    }
}
