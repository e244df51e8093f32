//! Turns the container of a version into that of one replica, or of `app run`.

use crate::model::local::DATA_DIRECTORY;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_registration::application::{Endpoint, LABEL, Registration};
use serde::{Deserialize, Serialize};

use super::{ContainerFile, HealthConfig, RESOLV_CONF, Resolver};

/// The labels by which proxies and log collectors recognise the containers of Compose. Compose itself ignores a
/// container without [`COMPOSE_HASH`].
pub const COMPOSE_PROJECT: &str = "com.docker.compose.project";
pub const COMPOSE_SERVICE: &str = "com.docker.compose.service";
pub const COMPOSE_ONE_OFF: &str = "com.docker.compose.oneoff";
pub const COMPOSE_HASH: &str = "com.docker.compose.config-hash";
const COMPOSE_NUMBER: &str = "com.docker.compose.container-number";

/// The fields of Swarm's templates.
const TEMPLATE_FIELDS: [&str; 7] =
    [".Node.Hostname", ".Node.ID", ".Service.ID", ".Service.Name", ".Task.ID", ".Task.Name", ".Task.Slot"];

/// The differences between a service's container and that of `app run`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OneOff {
    pub command: Vec<String>,
    pub entrypoint: Option<Vec<String>>,
    /// `NAME=VALUE`
    pub environment: Vec<String>,
    pub user: Option<String>,
    pub workdir: Option<String>,
    pub has_terminal: bool,
}

/// Replaces each of Swarm's templates. Other braces stay, because many programs have templates of their own.
fn expand(text: &str, value_of: impl Fn(&str) -> String) -> String {
    let mut parts = text.split("{{");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once("}}").filter(|(field, _)| TEMPLATE_FIELDS.contains(&field.trim())) {
            Some((field, rest)) => expanded.extend([&value_of(field.trim()), rest]),
            None => expanded.extend(["{{", part]),
        }
    }
    expanded
}

/// The name in `NAME=VALUE`.
pub fn variable_name(variable: &str) -> &str {
    variable.split('=').next().unwrap_or_default()
}

impl ContainerFile {
    /// Swarm allows templates in these settings.
    fn template_texts(&mut self) -> impl Iterator<Item = &mut String> {
        self.create.env.iter_mut().flatten().chain(&mut self.create.hostname)
    }

    /// Sets [`Self::has_templates`].
    pub fn find_templates(&mut self) {
        let has_templates = self.template_texts().any(|text| expand(text, |_| String::new()) != *text);
        self.has_templates = has_templates;
    }

    pub fn expand_templates(&mut self, name: &UnitName<'_>, machine: &str) {
        if !self.has_templates {
            return;
        }
        let (slot, service) = (replica_number(name), format!("{}_{}", name.application, name.service));
        let value_of = |field: &str| match field {
            ".Node.Hostname" | ".Node.ID" => machine.to_owned(),
            ".Service.Name" | ".Service.ID" => service.clone(),
            ".Task.Name" => format!("{service}.{slot}.{}", name.instance),
            ".Task.ID" => name.instance.to_owned(),
            _ => slot.to_string(),
        };
        for text in self.template_texts() {
            *text = expand(text, value_of);
        }
    }

    /// Replaces the specifiers, and adds the labels of Compose.
    pub fn resolve(&mut self, name: &UnitName<'_>) {
        let resolve = |path: &str| path.replacen("/%n/", &format!("/{}/", name.unit()), 1);
        for bind in self.host().binds.iter_mut().flatten() {
            let (source, rest) = bind.split_once(':').unwrap_or((bind, ""));
            *bind = format!("{}:{rest}", resolve(source).replace("_%i", &format!("_{}", name.instance)));
        }
        if let Some(host) = &mut self.create.hostname {
            *host = host.replace("%i", name.instance);
        }
        let resolver = self.resolver.iter_mut().flat_map(|own| &mut own.file);
        let synced = self.synced.iter_mut().map(|directory| &mut directory.source);
        for path in self.directories.iter_mut().chain(resolver).chain(synced) {
            *path = resolve(path);
        }
        self.set_label(COMPOSE_PROJECT, name.application);
        self.set_label(COMPOSE_SERVICE, name.service);
        self.set_label(COMPOSE_NUMBER, &replica_number(name).to_string());
        let is_one_off = self.host().auto_remove == Some(true);
        self.set_label(COMPOSE_ONE_OFF, if is_one_off { "True" } else { "False" });
    }

    /// Lets containers use the mounts in our own data directory under SELinux. As in Compose, other paths need `z` in the file.
    pub fn label_data(&mut self) {
        let is_ours =
            |bind: &&mut String| bind.strip_prefix(DATA_DIRECTORY).is_some_and(|rest| rest.starts_with('/'));
        for bind in self.host().binds.iter_mut().flatten().filter(is_ours) {
            match bind.splitn(3, ':').nth(2) {
                None => bind.push_str(":z"),
                Some(options) if options.split(',').any(|option| option.eq_ignore_ascii_case("z")) => {}
                Some(_) => bind.push_str(",z"),
            }
        }
    }

    /// Applies [`Self::resolver`]. Docker would resolve an alias itself, to the containers on the same machine.
    pub fn use_resolver(&mut self) {
        let Some(Resolver { servers, search, options, file }) = self.resolver.take() else { return };
        let host = self.host();
        (host.dns, host.dns_search, host.dns_options) = (Some(servers), Some(search), Some(options));
        if let Some(file) = file {
            host.binds.get_or_insert_default().push(format!("{file}:{RESOLV_CONF}:ro,z"));
        }
        for membership in &mut self.networks {
            membership.aliases.clear();
        }
    }

    /// As in Compose, such a container has neither the service's ports, nor its names, nor its anonymous volumes.
    pub fn make_one_off(&mut self, name: &UnitName<'_>, one_off: OneOff) {
        let OneOff { command, entrypoint, environment, user, workdir, has_terminal } = one_off;
        let create = &mut self.create;
        create.hostname.take_if(|host| host.contains("%i"));
        if !command.is_empty() || entrypoint.is_some() {
            create.cmd = Some(command);
        }
        create.entrypoint = entrypoint.or(create.entrypoint.take());
        create.user = user.or(create.user.take());
        create.working_dir = workdir.or(create.working_dir.take());
        let variables = create.env.get_or_insert_default();
        variables.retain(|old| environment.iter().all(|new| variable_name(new) != variable_name(old)));
        variables.extend(environment);
        let streams = [&mut create.attach_stdin, &mut create.attach_stdout, &mut create.attach_stderr];
        for switch in streams.into_iter().chain([&mut create.open_stdin, &mut create.stdin_once]) {
            *switch = Some(true);
        }
        create.tty = Some(has_terminal);
        create.healthcheck =
            Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() });
        let (application, service) = (name.application.to_owned(), name.service.to_owned());
        self.set_registration(&Registration { application, service, ..Registration::default() });
        let host = self.host();
        host.binds.get_or_insert_default().retain(|bind| !bind.contains("_%i:"));
        (host.port_bindings, host.auto_remove) = (None, Some(true));
        for membership in &mut self.networks {
            membership.aliases.clear();
        }
        for network in &mut self.machine_networks {
            network.endpoint = super::EndpointSettings::default();
        }
    }

    /// Keeps the container out of the catalog's healthy instances while it does not listen on this port.
    pub fn check_port(&mut self, name: &UnitName<'_>, port: u16) {
        let label = self.create.labels.as_ref().and_then(|labels| labels.get(LABEL));
        let Some(mut registration) = label.and_then(|label| Registration::of_label(&name.container(), label))
        else {
            return;
        };
        match registration.endpoints.iter_mut().find(|endpoint| [0, port].contains(&endpoint.port)) {
            Some(endpoint) => (endpoint.port, endpoint.is_checked) = (port, true),
            None => registration.endpoints.push(Endpoint { port, tags: Vec::new(), is_checked: true }),
        }
        self.set_registration(&registration);
    }

    pub fn set_registration(&mut self, registration: &Registration) {
        self.set_label(LABEL, &serde_json::json!(registration).to_string());
    }
}

fn replica_number(name: &UnitName<'_>) -> u32 {
    name.replica().map_or(1, |(_, number)| number)
}

#[cfg(test)]
mod tests {
    use super::{ContainerFile, UnitName};

    #[test]
    fn only_our_own_directories_get_a_label() {
        let binds =
            |paths: [&str; 5]| Some(paths.map(|bind| bind.replace('~', super::DATA_DIRECTORY)).to_vec());
        let mut file = ContainerFile::default();
        file.host().binds = binds(["~/a:/a", "~/b:/b:ro", "~/c:/c:Z,rw", "~-other:/d:rw", "/home:/e:rw"]);
        file.label_data();
        assert_eq!(
            file.host().binds,
            binds(["~/a:/a:z", "~/b:/b:ro,z", "~/c:/c:Z,rw", "~-other:/d:rw", "/home:/e:rw"])
        );
    }

    #[test]
    fn only_the_templates_of_swarm_are_replaced() {
        let mut file = ContainerFile::default();
        file.create.env = Some(vec!["A={{.Node.Hostname}}/{{ .Task.Slot }} {{.Name}} {{ {{x".to_owned()]);
        file.find_templates();
        file.expand_templates(&UnitName { application: "shop", service: "web", instance: "v1-2" }, "host-3");
        assert_eq!(file.create.env.unwrap(), ["A=host-3/2 {{.Name}} {{ {{x"]);
    }
}
