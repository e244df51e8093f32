//! A service's networks, and the names under which the others reach it.

use corediscover_catalog::network::check_name;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_registration::application::names_service;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{entries, is_unset, text, texts};
use crate::model::container::Membership;

const LABEL_BYTES_MAX: usize = 63;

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
            if self.description.is_lasting {
                self.description.names.insert(network.clone(), aliases.iter().cloned().collect());
            }
            self.container.networks.push(Membership { network, aliases });
        }
        // Docker takes the default route from the first network by name, and the proxy connects through the first one.
        self.container.networks.sort_by(|one, other| one.network.cmp(&other.network));
        self.description.has_stable_addresses = self.wants_stable_addresses()?;
        self.add_resolver()
    }

    fn wants_stable_addresses(&self) -> Result<bool, Problem> {
        match self.service["deploy"]["endpoint_mode"].as_str() {
            None | Some("vip") => Ok(!self.description.names.is_empty() && !self.description.is_job),
            Some("dnsrr") => Ok(false),
            Some(mode) => Err(self.problem(
                "deploy.endpoint_mode",
                format!("`{mode}` is not a mode"),
                "write vip or dnsrr",
            )),
        }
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
}
