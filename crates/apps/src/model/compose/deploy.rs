//! The section `deploy` of a service.

use std::collections::HashMap;

use serde::Deserialize;

use super::scalars::{Cpus, Integer, Time};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Deploy {
    pub mode: Option<String>,
    pub replicas: Option<Integer>,
    pub endpoint_mode: Option<String>,
    pub placement: Placement,
    pub resources: Resources,
    pub restart_policy: RestartPolicy,
    pub update_config: UpdateConfig,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Placement {
    pub constraints: Vec<String>,
    /// 0 means no limit.
    pub max_replicas_per_node: u64,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub limits: Limits,
    pub reservations: Reservations,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Limits {
    pub cpus: Option<Cpus>,
    pub memory: Option<Integer>,
    pub pids: Option<Integer>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Reservations {
    pub memory: Option<Integer>,
    pub devices: Vec<DeviceRequest>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct DeviceRequest {
    pub driver: Option<String>,
    pub count: Option<Integer>,
    pub device_ids: Option<Vec<String>>,
    pub capabilities: Vec<String>,
    pub options: Option<HashMap<String, String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    pub condition: Option<String>,
    pub delay: Option<Time>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct UpdateConfig {
    pub order: String,
    pub parallelism: Option<Integer>,
    pub monitor: Option<Time>,
    pub failure_action: Option<FailureAction>,
}

/// Decides about a service with data whose new version has run when the deployment fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureAction {
    Rollback,
    /// The service keeps its new version.
    #[serde(alias = "continue")]
    Pause,
}
