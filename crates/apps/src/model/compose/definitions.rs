//! The networks, volumes, secrets and configs at the top level of a project.

use std::collections::HashMap;
use std::path::PathBuf;

use serde::Deserialize;

use super::scalars::Switch;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Network {
    pub name: Option<String>,
    pub external: Switch,
    pub driver: Option<String>,
    pub driver_opts: Option<HashMap<String, String>>,
    pub internal: bool,
    pub enable_ipv6: Option<bool>,
    pub ipam: Ipam,
    pub labels: HashMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Ipam {
    pub driver: Option<String>,
    pub config: Vec<AddressPool>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct AddressPool {
    pub subnet: Option<String>,
    pub gateway: Option<String>,
    pub ip_range: Option<String>,
    pub aux_addresses: Option<HashMap<String, String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Volume {
    pub name: Option<String>,
    pub external: Switch,
    pub driver: Option<String>,
    pub driver_opts: HashMap<String, String>,
    pub labels: HashMap<String, String>,
    /// The path on the workstation, if the volume is a bind mount of one.
    #[serde(skip)]
    pub local_path: Option<PathBuf>,
}

impl Volume {
    pub fn driver(&self) -> &str {
        self.driver.as_deref().unwrap_or("local")
    }

    /// The path to which the volume is bound, as Compose has printed it.
    pub fn bound_path(&self) -> Option<&str> {
        let is_bind = self.driver_opts.get("o")?.split(',').any(|option| ["bind", "rbind"].contains(&option));
        self.driver_opts.get("device").filter(|_| is_bind && self.driver() == "local").map(String::as_str)
    }

    /// Whether all machines can mount it.
    pub fn is_shared_storage(&self) -> bool {
        let kind = self.driver_opts.get("type").map_or("", String::as_str);
        self.driver() != "local" || ["nfs", "nfs4", "cifs"].contains(&kind)
    }
}

/// A secret or a config.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct FileDefinition {
    pub file: Option<PathBuf>,
    pub environment: Option<String>,
    pub content: String,
    pub external: Switch,
}
