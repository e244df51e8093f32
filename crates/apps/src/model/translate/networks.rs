//! A service's networks, and the names under which the others reach it.

use corediscover_catalog::network::check_name;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_registration::application::names_service;
use serde_json::json;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{entries, is_unset, text, texts};
use crate::model::container::Membership;

/// The address on which each machine's resolver serves containers.
const RESOLVER: &str = "169.254.53.1";
const LABEL_BYTES_MAX: usize = 63;
/// musl ignores a longer search list, and old versions of glibc ignore further domains.
const SEARCH_BYTES_MAX: usize = 240;
const SEARCH_DOMAINS_MAX: usize = 6;

pub(super) fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.len() <= 128 && name.split('.').all(is_label)
}

impl Builder<'_> {
    pub(super) fn add_networks(&mut self) -> Result<(), Problem> {
        let service = self.service;
        for host in texts(&service["extra_hosts"]) {
            self.push("ExtraHosts", host.replacen('=', ":", 1));
        }
        let mode = service["network_mode"].as_str().unwrap_or_default();
        if let Some(leader) = mode.strip_prefix("service:") {
            let name = UnitName { application: self.project.name(), service: leader, instance: "1" };
            *self.host_config("NetworkMode") = format!("container:{}", name.container()).into();
            self.description.follows = Some(leader.to_owned());
        } else if ["host", "none", "bridge"].contains(&mode) {
            *self.host_config("NetworkMode") = mode.into();
        } else if !mode.is_empty() {
            let reason = format!("`{mode}` exists only on one machine");
            return Err(self.problem("network_mode", reason, "use `networks:`, or `service:NAME`"));
        }
        if mode == "host" {
            let text = "all its ports are open on its machine. It reaches another service at localhost only if \
                        `deploy.placement.constraints` keep both on one machine";
            self.note("network_mode", text);
        }
        for (key, settings) in entries(&service["networks"]) {
            let network = self.add_network(key)?;
            let aliases = self.names(texts(&settings["aliases"]))?;
            self.registration.names.insert(network.clone(), aliases.clone());
            self.container.networks.push(Membership { network, aliases });
        }
        self.add_resolver()
    }

    /// Returns the network's name in the cluster.
    fn add_network(&mut self, key: &str) -> Result<String, Problem> {
        let (definition, own) =
            (&self.project.model["networks"][key], format!("{}_{key}", self.project.name()));
        let written = definition["name"].as_str().unwrap_or(&own);
        let name = written.to_ascii_lowercase().replace('.', "-");
        let place = format!("networks.{key}");
        if let Some(driver) =
            definition["driver"].as_str().filter(|driver| !["bridge", "overlay"].contains(driver))
        {
            let reason = format!("a network of the driver {driver} cannot span the cluster");
            return Err(Problem::new(
                place + ".driver",
                reason,
                "remove the key, or use `network_mode: host`",
            ));
        }
        let fix = "give the network another `name:`, or shorten the project's name with -p";
        check_name(&name).map_err(|reason| Problem::new(&place, reason, fix))?;
        if names_service(&name).len() > LABEL_BYTES_MAX {
            return Err(Problem::new(place, format!("the name {name} is too long for DNS"), fix));
        }
        self.description.networks.insert(name.clone(), written != own || !is_unset(&definition["external"]));
        Ok(name)
    }

    fn names(&self, aliases: Vec<String>) -> Result<Vec<String>, Problem> {
        let links = self.project.services().flat_map(|(_, other)| texts(&other["links"]));
        let linked =
            links.filter_map(|link| Some(link.strip_prefix(self.name)?.strip_prefix(':')?.to_owned()));
        let mut names = vec![self.name.to_owned()];
        // Docker's DNS also resolves the host name of a container.
        let others =
            [&self.service["container_name"], &self.service["hostname"]].into_iter().filter_map(text);
        for name in aliases.into_iter().chain(others).chain(linked) {
            if !is_dns_name(&name) || name.starts_with("urlprefix-") {
                let reason = format!("{name:?} cannot be a DNS name");
                return Err(self.problem(
                    "networks",
                    reason,
                    "change that alias, hostname or container_name",
                ));
            }
            if !names.contains(&name) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn most_dots_in_peer_names(&self) -> usize {
        let mut names = texts(&self.service["links"]);
        for (name, peer) in self.project.services().filter(|(name, _)| *name != self.name) {
            names.push(name.to_owned());
            names.extend(["container_name", "hostname"].into_iter().filter_map(|key| text(&peer[key])));
            names.extend(entries(&peer["networks"]).flat_map(|(_, settings)| texts(&settings["aliases"])));
        }
        names.iter().map(|name| name.matches('.').count()).max().unwrap_or_default()
    }

    fn add_resolver(&mut self) -> Result<(), Problem> {
        let [mut servers, own_domains, mut options] =
            ["dns", "dns_search", "dns_opt"].map(|key| texts(&self.service[key]));
        let networks = self.description.networks.keys();
        let mut domains: Vec<String> =
            networks.map(|network| format!("{network}.app.{}", self.inputs.domain)).collect();
        if !domains.is_empty() {
            // musl skips the search domains for a name that has at least this many dots. Docker's default is 0.
            if !options.iter().any(|option| option.starts_with("ndots:")) {
                options.push(format!("ndots:{}", self.most_dots_in_peer_names() + 1));
            }
            let has_peers = self.project.services().count() > 1;
            if !servers.is_empty() && has_peers {
                servers.insert(0, RESOLVER.to_owned());
                self.note("dns", "these servers are only a fallback, because the cluster's resolver has the names of services");
            } else if !servers.is_empty() {
                self.note(
                    "dns",
                    "with these servers, the container cannot resolve the names of other containers",
                );
                domains.clear();
            }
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
}
