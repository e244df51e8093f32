//! The attached file from which a machine creates a unit's container.

mod instance;

use std::collections::{BTreeMap, BTreeSet};

pub use docker_api::models::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, EndpointIpamConfig, EndpointSettings, HealthConfig,
    HostConfig, HostConfigLogConfig, Ipam, IpamConfig, Mount, MountTmpfsOptions, MountType,
    NetworkCreateRequest, PortBinding, ResourcesUlimits, VolumeCreateRequest,
};
use serde::{Deserialize, Serialize};

pub use self::instance::{
    COMPOSE_HASH, COMPOSE_ONE_OFF, COMPOSE_PROJECT, COMPOSE_SERVICE, OneOff, variable_name,
};

/// The name of the file among the unit's attachments.
pub const FILE: &str = "container.json";
/// The number of the newest format. A file that needs none of its additions has [`FIRST_FORMAT`].
pub const FORMAT: u64 = 2;
pub const FIRST_FORMAT: u64 = 1;
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The sources of mounts may contain systemd's specifiers `%n` and `%i`, and the host name may contain `%i`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerFile {
    #[serde(rename = "format")]
    pub format: u64,
    /// It lacks the networks.
    pub create: ContainerCreateBody,
    /// The cluster's networks. The first one has the default route.
    pub networks: Vec<Membership>,
    pub volumes: Vec<VolumeCreateRequest>,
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
    /// By the path in the container.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, Ownership>,
    /// This field and the following ones need format 2.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub synced: Vec<SyncedDirectory>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machine_networks: Vec<MachineNetwork>,
    /// Whether the variables or the host name have one of Swarm's templates.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_templates: bool,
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

/// The owner and the mode of a writable path on the workstation, which its copy on the machine starts with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ownership {
    pub user: u32,
    pub group: u32,
    /// Otherwise the owner applies only to a container that starts as root, and any other gets the path for its own user.
    pub is_fixed: bool,
    pub mode: u32,
}

/// A directory of data that receives sent files whenever a container is created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SyncedDirectory {
    /// A directory among the attachments, or in a bundle.
    pub source: String,
    pub destination: String,
    /// The files that git does not track. They may be data, so they are never deleted, and yield to a container's changes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub untracked: BTreeSet<String>,
}

/// A plain Docker network, which exists only on the container's machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MachineNetwork {
    pub definition: NetworkCreateRequest,
    /// Whether it must exist already.
    pub is_external: bool,
    pub endpoint: EndpointSettings,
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
    pub fn of_request(request: &VolumeCreateRequest) -> Self {
        Self {
            driver: request.driver.clone().unwrap_or_default(),
            options: request.driver_opts.clone().into_iter().flatten().collect(),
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
    pub fn host(&mut self) -> &mut HostConfig {
        self.create.host_config.get_or_insert_default()
    }

    pub fn image(&self) -> &str {
        self.create.image.as_deref().unwrap_or_default()
    }

    pub fn set_label(&mut self, name: &str, value: &str) {
        self.create.labels.get_or_insert_default().insert(name.to_owned(), value.to_owned());
    }

    pub fn stores_logs(&self) -> bool {
        let logging = self.create.host_config.as_ref().and_then(|host| host.log_config.as_ref());
        logging.is_none_or(|logging| logging.typ.as_deref() != Some("none"))
    }

    /// The container whose network, process or IPC namespace this one joins.
    pub fn namespace_owner(&self) -> Option<&str> {
        let host = self.create.host_config.as_ref()?;
        let modes = [&host.network_mode, &host.pid_mode, &host.ipc_mode];
        modes.into_iter().find_map(|mode| mode.as_ref()?.strip_prefix("container:"))
    }

    pub fn binds(&self) -> impl Iterator<Item = Bind<'_>> {
        let binds = self.create.host_config.iter().flat_map(|host| &host.binds).flatten();
        binds.filter_map(|bind| {
            let mut parts = bind.splitn(3, ':');
            let (source, target) = (parts.next()?, parts.next()?);
            let is_writable = parts.next().unwrap_or_default().split(',').all(|option| option != "ro");
            Some(Bind { source, target, is_writable })
        })
    }

    /// Gives the mount at `target` another source.
    pub fn replace_source(&mut self, target: &str, source: &str) {
        for bind in self.host().binds.iter_mut().flatten() {
            if let Some((_, rest)) = bind.split_once(':')
                && rest.split(':').next() == Some(target)
            {
                *bind = format!("{source}:{rest}");
            }
        }
    }
}
