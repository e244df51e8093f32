//! A service, with the names of the Compose specification. `keys` reports the keys that have no field here.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::deploy::{Deploy, DeviceRequest};
use super::extensions::Extensions;
use super::mount::{FileGrant, Mount};
use super::scalars::{Cpus, Hosts, Integer, Text, Time};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    pub image: Option<String>,
    pub build: Option<IgnoredAny>,
    pub platform: Option<String>,
    pub pull_policy: Option<String>,

    pub command: Option<Vec<String>>,
    pub entrypoint: Option<Vec<String>>,
    /// A variable without a value removes the image's variable.
    pub environment: BTreeMap<String, Option<String>>,
    pub labels: HashMap<String, String>,
    pub annotations: Option<HashMap<String, String>>,
    pub user: Option<String>,
    pub group_add: Option<Vec<String>>,
    pub working_dir: Option<String>,
    pub init: Option<bool>,
    pub tty: Option<bool>,
    pub stdin_open: Option<bool>,
    pub logging: Option<Logging>,

    pub depends_on: BTreeMap<String, Dependency>,
    pub healthcheck: Option<Healthcheck>,
    pub restart: Option<String>,
    pub stop_signal: Option<String>,
    pub stop_grace_period: Option<Time>,
    pub scale: Option<Integer>,
    pub deploy: Deploy,

    pub container_name: Option<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    pub network_mode: String,
    pub networks: BTreeMap<String, Option<Endpoint>>,
    pub links: Vec<String>,
    pub extra_hosts: Hosts,
    pub dns: Vec<String>,
    pub dns_opt: Vec<String>,
    pub dns_search: Vec<String>,
    pub expose: Vec<Text>,
    pub ports: Vec<Port>,

    pub volumes: Vec<Mount>,
    pub volumes_from: Vec<String>,
    pub tmpfs: Vec<String>,
    pub secrets: Vec<FileGrant>,
    pub configs: Vec<FileGrant>,
    pub read_only: Option<bool>,
    pub storage_opt: Option<HashMap<String, String>>,

    pub cap_add: Option<Vec<String>>,
    pub cap_drop: Option<Vec<String>>,
    pub cgroup: Option<String>,
    pub cgroup_parent: Option<String>,
    pub devices: Vec<Device>,
    pub device_cgroup_rules: Option<Vec<String>>,
    pub gpus: Vec<DeviceRequest>,
    pub ipc: Option<String>,
    pub pid: Option<String>,
    pub uts: Option<String>,
    pub userns_mode: Option<String>,
    pub privileged: Option<bool>,
    pub runtime: Option<String>,
    pub security_opt: Vec<String>,
    pub sysctls: Option<HashMap<String, String>>,

    pub cpus: Option<Cpus>,
    pub cpuset: Option<String>,
    pub cpu_period: Option<Integer>,
    pub cpu_quota: Option<Integer>,
    pub cpu_rt_period: Option<Integer>,
    pub cpu_rt_runtime: Option<Integer>,
    pub cpu_shares: Option<Integer>,
    pub mem_limit: Option<Integer>,
    pub mem_reservation: Option<Integer>,
    pub mem_swappiness: Option<Integer>,
    pub memswap_limit: Option<Integer>,
    pub oom_kill_disable: Option<bool>,
    pub oom_score_adj: Option<Integer>,
    pub pids_limit: Option<Integer>,
    pub shm_size: Option<Integer>,
    pub ulimits: BTreeMap<String, Ulimit>,

    #[serde(skip)]
    pub extensions: Extensions,
}

impl Service {
    pub fn is_global(&self) -> bool {
        self.deploy.mode.as_deref() == Some("global")
    }

    /// The number of replicas that the file requests.
    pub fn replicas(&self) -> u32 {
        let count = self.deploy.replicas.or(self.scale);
        count.map_or(1, |Integer(count)| u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Whether the file lets the service be pinned to a machine.
    pub fn may_be_pinned(&self) -> bool {
        !self.is_global() && self.extensions.pinned != Some(false)
    }

    pub fn uses_host_network(&self) -> bool {
        self.network_mode == "host"
    }

    /// The names that the service has besides its own, in all of its networks.
    pub fn container_names(&self) -> impl Iterator<Item = &String> {
        // Docker's DNS also resolves the host name of a container. That of a template differs between the replicas.
        self.container_name.iter().chain(self.hostname.iter().filter(|name| !name.contains("{{")))
    }

    /// The paths of the seccomp profiles, as they are written.
    pub fn seccomp_profiles(&self) -> impl Iterator<Item = &str> {
        self.security_opt.iter().filter_map(|option| seccomp_profile(option))
    }
}

/// The path in an entry of `security_opt`, if it names a seccomp profile.
pub fn seccomp_profile(option: &str) -> Option<&str> {
    let (key, path) = option.split_once(['=', ':'])?;
    (key == "seccomp" && !["unconfined", "builtin"].contains(&path)).then_some(path)
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Logging {
    pub driver: String,
    pub options: HashMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Dependency {
    pub condition: String,
    pub restart: bool,
}

impl Dependency {
    pub fn awaits_completion(&self) -> bool {
        self.condition == "service_completed_successfully"
    }

    pub fn awaits_health(&self) -> bool {
        self.condition == "service_healthy"
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    pub test: Option<Vec<String>>,
    pub disable: bool,
    pub retries: Option<Integer>,
    pub interval: Option<Time>,
    pub timeout: Option<Time>,
    pub start_period: Option<Time>,
    pub start_interval: Option<Time>,
}

/// The settings of a service in one network.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    pub aliases: Vec<String>,
    pub ipv4_address: Option<String>,
    pub ipv6_address: Option<String>,
    pub link_local_ips: Option<Vec<String>>,
    pub mac_address: Option<String>,
}

impl Endpoint {
    pub fn has_fixed_address(&self) -> bool {
        self.ipv4_address.is_some()
            || self.ipv6_address.is_some()
            || self.link_local_ips.is_some()
            || self.mac_address.is_some()
    }
}

/// Compose does not validate the long syntax, so the fields are strings.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Port {
    pub target: Text,
    pub published: Text,
    pub protocol: String,
    pub host_ip: String,
    pub mode: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub enum Ulimit {
    Single(Integer),
    Range { soft: Option<Integer>, hard: Option<Integer> },
}

#[derive(Debug, Clone, Deserialize)]
#[serde(from = "WrittenDevice")]
pub struct Device {
    /// A path, or the name of a CDI device.
    pub source: String,
    pub target: String,
    pub permissions: String,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum WrittenDevice {
    /// Compose before 2.29 prints this form.
    Short(String),
    Long {
        source: String,
        target: Option<String>,
        permissions: Option<String>,
    },
}

impl From<WrittenDevice> for Device {
    fn from(written: WrittenDevice) -> Self {
        let complete = |source: String, target: Option<String>, permissions: Option<String>| Self {
            target: target.unwrap_or_else(|| source.clone()),
            permissions: permissions.unwrap_or_else(|| "rwm".to_owned()),
            source,
        };
        match written {
            WrittenDevice::Long { source, target, permissions } => complete(source, target, permissions),
            WrittenDevice::Short(text) => {
                let mut parts = text.split(':').map(str::to_owned);
                complete(parts.next().unwrap_or_default(), parts.next(), parts.next())
            }
        }
    }
}
