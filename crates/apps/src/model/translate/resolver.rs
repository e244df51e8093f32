//! A container's DNS settings.
//!
//! The cluster's resolver resolves short names for each client. A machine without that resolver uses search domains.

use corediscover_catalog::network::RESOLVER;
use corediscover_catalog::schedule::attachments::{AttachedFile, Content, DIRECTORY};
use corediscover_registration::directory::SEARCH_DOMAIN;

use super::Builder;
use crate::model::Problem;
use crate::model::container::{RESOLV_CONF, Resolver};
use crate::model::unit::Sharing;

/// musl ignores a longer search list, and old versions of glibc ignore further domains.
const SEARCH_BYTES_MAX: usize = 240;
const SEARCH_DOMAINS_MAX: usize = 6;
/// The name of the container's own `resolv.conf` among the attachments.
const FILE: &str = "resolv.conf";

fn fits(domains: &[String], own_domains: &[String]) -> bool {
    let all = [domains, own_domains].concat();
    all.len() <= SEARCH_DOMAINS_MAX && all.join(" ").len() <= SEARCH_BYTES_MAX
}

impl Builder<'_> {
    fn most_dots_in_peer_names(&self) -> usize {
        let mut names: Vec<&String> = self.service.links.iter().collect();
        for (name, peer) in self.project.services.iter().filter(|(name, _)| *name != self.name) {
            names.push(name);
            names.extend(peer.container_names());
            names.extend(peer.networks.values().flatten().flat_map(|endpoint| &endpoint.aliases));
        }
        names.iter().map(|name| name.matches('.').count()).max().unwrap_or_default()
    }

    fn domain_of(&self, network: &str) -> String {
        format!("{network}.app.{}", self.inputs.domain)
    }

    pub(super) fn add_resolver(&mut self) -> Result<(), Problem> {
        let [mut servers, own_domains, mut options] =
            [&self.service.dns, &self.service.dns_search, &self.service.dns_opt].map(Vec::clone);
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
            let has_peers = self.project.services.len() > 1;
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
        if !domains.is_empty() {
            self.container.resolver = Some(self.with_cluster_resolver(own));
        }
        // With the cluster's resolver, the domains of the networks are only a fallback.
        while self.container.resolver.is_some() && !fits(&domains, &own_domains) && domains.pop().is_some() {}
        if !fits(&domains, &own_domains) {
            let reason = format!(
                "a service is limited to {SEARCH_DOMAINS_MAX} networks and search domains, with {SEARCH_BYTES_MAX} characters"
            );
            return Err(self.problem(
                "networks",
                reason,
                "use fewer or shorter names in `networks` and `dns_search`",
            ));
        }
        domains.extend(own_domains);
        let host = self.container.host();
        [host.dns, host.dns_search, host.dns_options] =
            [servers, domains, options].map(|values| Some(values).filter(|values| !values.is_empty()));
        Ok(())
    }

    /// Completes the service's own settings. The domains of its private networks are a fallback for a stopped resolver.
    /// That of a shared network could lead to another application's service with the same name.
    fn with_cluster_resolver(&mut self, mut resolver: Resolver) -> Resolver {
        resolver.servers.insert(0, RESOLVER.to_string());
        let has_ndots = resolver.options.iter().any(|option| option.starts_with("ndots:"));
        let private = self.description.networks_that_are(Sharing::Private);
        let mut first: Vec<String> = private.map(|network| self.domain_of(network)).collect();
        while !fits(&first, &resolver.search) && first.pop().is_some() {}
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
        let mut peers = self.project.services.iter().filter(|(name, _)| *name != self.name);
        let (peer, _) = peers.find(|(_, peer)| peer.hostname.is_some())?;
        let configs = self.service.configs.iter().filter_map(|config| config.target.as_ref());
        let mut targets = self.service.volumes.iter().map(|mount| &mount.target).chain(configs);
        if targets.any(|target| target == RESOLV_CONF) || !self.container.machine_networks.is_empty() {
            return None;
        }
        // Only Docker knows the names of the containers that belong to no application.
        if self.description.networks_that_are(Sharing::Shared).next().is_some() {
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
