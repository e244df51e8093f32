//! The attached file from which a machine creates a unit's container.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_registration::application::{LABEL, Registration};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::compose::{items, text_map, texts};

/// The name of the file among the unit's attachments.
pub const FILE: &str = "container.json";
/// The number of the file's format.
pub const FORMAT: u64 = 1;
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The sources of mounts may contain systemd's specifiers `%n` and `%i`, and the host name may contain `%i`. Nothing else
/// is expanded.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerFile {
    #[serde(rename = "format")]
    pub format: u64,
    /// The body of Docker's `POST /containers/create`, without the networks.
    pub create: Value,
    /// The cluster's networks. The first one has the default route.
    pub networks: Vec<Membership>,
    /// The bodies of `POST /volumes/create`.
    pub volumes: Vec<Value>,
    /// The directories to create among the attachments, which cannot contain empty ones.
    pub directories: Vec<String>,
    /// The directories of data. A missing one is created for the container's user.
    pub data_directories: BTreeSet<String>,
    /// The files of data, with their modes. Docker would create a directory in place of a missing one.
    pub data_files: BTreeMap<String, u32>,
    /// The paths and volumes that must exist. Docker would create empty ones.
    pub required: BTreeSet<String>,
    /// Whether the image may come from a registry.
    pub may_pull: bool,
    /// The settings for a machine whose network unit resolves names. `create` has those for the other machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolver: Option<Resolver>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Resolver {
    pub servers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
    /// The file to mount as [`RESOLV_CONF`], so that the queries bypass Docker's server.
    pub file: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Membership {
    pub network: String,
    pub aliases: Vec<String>,
}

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

/// One entry of Docker's `Binds`.
#[derive(Debug, Clone, Copy)]
pub struct Bind<'a> {
    pub source: &'a str,
    pub target: &'a str,
    pub is_writable: bool,
}

/// The settings of a volume that Docker cannot change. The options may contain a password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct VolumeSettings {
    pub driver: String,
    pub options: BTreeMap<String, String>,
}

impl std::fmt::Debug for VolumeSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VolumeSettings").field("driver", &self.driver).finish_non_exhaustive()
    }
}

impl VolumeSettings {
    /// Reads the body of `POST /volumes/create`.
    pub fn of_request(request: &Value) -> Self {
        Self {
            driver: request["Driver"].as_str().unwrap_or_default().to_owned(),
            options: text_map(&request["DriverOpts"]),
        }
    }

    /// Whether an existing volume would not behave as this one. Docker adds a tag to the name of a plugin.
    pub fn conflicts_with(&self, existing: &Self) -> bool {
        self.driver.trim_end_matches(":latest") != existing.driver.trim_end_matches(":latest")
            // A plugin does not report the options of a volume that another machine has created.
            || (self.options != existing.options && (self.driver == "local" || !existing.options.is_empty()))
    }
}

impl ContainerFile {
    pub fn binds(&self) -> impl Iterator<Item = Bind<'_>> {
        items(&self.create["HostConfig"]["Binds"]).filter_map(|bind| {
            let mut parts = bind.as_str()?.splitn(3, ':');
            let (source, target) = (parts.next()?, parts.next()?);
            let is_writable = parts.next().unwrap_or_default().split(',').all(|option| option != "ro");
            Some(Bind { source, target, is_writable })
        })
    }

    /// Gives the mount at `target` another source.
    pub fn replace_source(&mut self, target: &str, source: &str) {
        for bind in self.create["HostConfig"]["Binds"].as_array_mut().into_iter().flatten() {
            if let Some((_, rest)) = bind.as_str().and_then(|text| text.split_once(':'))
                && rest.split(':').next() == Some(target)
            {
                *bind = format!("{source}:{rest}").into();
            }
        }
    }

    /// Replaces the specifiers.
    pub fn resolve(&mut self, name: &UnitName<'_>) {
        let resolve = |path: &str| path.replacen("/%n/", &format!("/{}/", name.unit()), 1);
        let bind = |bind: &String| {
            let (source, rest) = bind.split_once(':').unwrap_or((bind, ""));
            format!("{}:{rest}", resolve(source).replace("_%i", &format!("_{}", name.instance)))
        };
        // An empty list is not the same as none for Docker.
        if let Some(binds) = self.create["HostConfig"].get_mut("Binds") {
            *binds = texts(binds).iter().map(bind).collect();
        }
        if let Some(Value::String(host)) = self.create.get_mut("Hostname") {
            *host = host.replace("%i", name.instance);
        }
        for path in self.directories.iter_mut().chain(self.resolver.iter_mut().flat_map(|own| &mut own.file))
        {
            *path = resolve(path);
        }
    }

    /// Applies [`Self::resolver`]. Docker would resolve an alias itself, to the containers on the same machine.
    pub fn use_resolver(&mut self) {
        let Some(Resolver { servers, search, options, file }) = self.resolver.take() else { return };
        let host = &mut self.create["HostConfig"];
        for (field, values) in [("Dns", servers), ("DnsSearch", search), ("DnsOptions", options)] {
            host[field] = json!(values);
        }
        if let Some(file) = file {
            host["Binds"] =
                texts(&host["Binds"]).into_iter().chain([format!("{file}:{RESOLV_CONF}:ro,z")]).collect();
        }
        for membership in &mut self.networks {
            membership.aliases.clear();
        }
    }

    /// As in Compose, such a container has neither the service's ports, nor its names, nor its anonymous volumes.
    pub fn make_one_off(&mut self, name: &UnitName<'_>, one_off: OneOff) {
        let OneOff { command, entrypoint, environment, user, workdir, has_terminal } = one_off;
        let create = &mut self.create;
        if create["Hostname"].as_str().is_some_and(|host| host.contains("%i")) {
            create["Hostname"] = Value::Null;
        }
        if !command.is_empty() || entrypoint.is_some() {
            create["Cmd"] = json!(command);
        }
        for (field, value) in
            [("Entrypoint", json!(entrypoint)), ("User", json!(user)), ("WorkingDir", json!(workdir))]
        {
            if !value.is_null() {
                create[field] = value;
            }
        }
        let key = |variable: &str| variable.split('=').next().map(str::to_owned);
        let mut variables = texts(&create["Env"]);
        variables.retain(|old| environment.iter().all(|new| key(new) != key(old)));
        create["Env"] = variables.into_iter().chain(environment).collect();
        for field in ["OpenStdin", "StdinOnce", "AttachStdin", "AttachStdout", "AttachStderr"] {
            create[field] = true.into();
        }
        create["Tty"] = has_terminal.into();
        create["Healthcheck"] = json!({"Test": ["NONE"]});
        let (application, service) = (name.application.to_owned(), name.service.to_owned());
        create["Labels"][LABEL] =
            json!(Registration { application, service, ..Registration::default() }).to_string().into();
        let host = &mut create["HostConfig"];
        host["Binds"] = texts(&host["Binds"]).into_iter().filter(|bind| !bind.contains("_%i:")).collect();
        (host["PortBindings"], host["AutoRemove"]) = (Value::Null, true.into());
        for membership in &mut self.networks {
            membership.aliases.clear();
        }
    }
}
