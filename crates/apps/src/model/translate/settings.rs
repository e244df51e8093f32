//! The keys that become settings of the container, in the same way as in Compose.

use serde_json::{Value, json};

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{entries, integer, is_unset, items, nanoseconds, text_map, texts};

const CONFIG: [(&str, &str); 7] = [
    ("hostname", "Hostname"),
    ("domainname", "Domainname"),
    ("user", "User"),
    ("tty", "Tty"),
    ("stdin_open", "OpenStdin"),
    ("working_dir", "WorkingDir"),
    ("stop_signal", "StopSignal"),
];

const HOST_CONFIG: [(&str, &str); 18] = [
    ("annotations", "Annotations"),
    ("cap_add", "CapAdd"),
    ("cap_drop", "CapDrop"),
    ("cgroup", "CgroupnsMode"),
    ("cgroup_parent", "CgroupParent"),
    ("cpuset", "CpusetCpus"),
    ("device_cgroup_rules", "DeviceCgroupRules"),
    ("group_add", "GroupAdd"),
    ("ipc", "IpcMode"),
    ("oom_kill_disable", "OomKillDisable"),
    ("pid", "PidMode"),
    ("privileged", "Privileged"),
    ("read_only", "ReadonlyRootfs"),
    ("runtime", "Runtime"),
    ("storage_opt", "StorageOpt"),
    ("sysctls", "Sysctls"),
    ("userns_mode", "UsernsMode"),
    ("uts", "UTSMode"),
];

/// JSON pointers. A later row takes precedence.
const NUMBERS: [(&str, &str); 15] = [
    ("/cpu_period", "CpuPeriod"),
    ("/cpu_quota", "CpuQuota"),
    ("/cpu_rt_period", "CpuRealtimePeriod"),
    ("/cpu_rt_runtime", "CpuRealtimeRuntime"),
    ("/cpu_shares", "CpuShares"),
    ("/mem_limit", "Memory"),
    ("/deploy/resources/limits/memory", "Memory"),
    ("/mem_reservation", "MemoryReservation"),
    ("/deploy/resources/reservations/memory", "MemoryReservation"),
    ("/mem_swappiness", "MemorySwappiness"),
    ("/memswap_limit", "MemorySwap"),
    ("/oom_score_adj", "OomScoreAdj"),
    ("/pids_limit", "PidsLimit"),
    ("/deploy/resources/limits/pids", "PidsLimit"),
    ("/shm_size", "ShmSize"),
];

const DURATIONS: [(&str, &str); 4] = [
    ("interval", "Interval"),
    ("timeout", "Timeout"),
    ("start_period", "StartPeriod"),
    ("start_interval", "StartInterval"),
];

impl Builder<'_> {
    pub(super) fn add_settings(&mut self) -> Result<(), Problem> {
        let service = self.service;
        for (key, field) in CONFIG.into_iter().filter(|(key, _)| !is_unset(&service[*key])) {
            self.container.create[field] = service[key].clone();
        }
        for (key, field) in HOST_CONFIG.into_iter().filter(|(key, _)| !is_unset(&service[*key])) {
            *self.host_config(field) = service[key].clone();
        }
        for (pointer, field) in NUMBERS {
            if let Some(number) = service.pointer(pointer).and_then(integer) {
                *self.host_config(field) = number.into();
            }
        }
        // For these keys, an empty list or `false` overrides the image or the daemon.
        for (key, field) in [("command", "Cmd"), ("entrypoint", "Entrypoint")] {
            self.container.create[field] = service[key].clone();
        }
        *self.host_config("Init") = service["init"].clone();
        // A variable without a value removes the image's variable.
        let variable = |(key, value): (&str, &Value)| {
            value.as_str().map_or(key.to_owned(), |value| format!("{key}={value}"))
        };
        self.container.create["Env"] = entries(&service["environment"]).map(variable).collect();
        self.container.create["Labels"] = json!(text_map(&service["labels"]));
        if entries(&service["labels"]).any(|(key, _)| key.starts_with("SERVICE_")) {
            self.note("labels", "SERVICE_ labels have no effect; use x-routes and healthcheck");
        }
        if entries(&service["labels"]).any(|(key, _)| key.starts_with("traefik."))
            && is_unset(&service["x-routes"])
        {
            self.note(
                "labels",
                "the cluster's proxy does not read Traefik's labels; x-routes gives the service a route",
            );
        }
        if !is_unset(&service["stop_grace_period"]) {
            self.container.create["StopTimeout"] = self.stop_seconds().into();
        }
        if !is_unset(&service["logging"]) {
            let driver = service["logging"]["driver"].as_str().unwrap_or_default();
            *self.host_config("LogConfig") =
                json!({"Type": driver, "Config": text_map(&service["logging"]["options"])});
        }
        self.add_health_check();
        self.add_resources();
        self.add_isolation()
    }

    pub(super) fn stop_seconds(&self) -> u64 {
        nanoseconds(&self.service["stop_grace_period"]).map_or(10, |time| time.unsigned_abs() / 1_000_000_000)
    }

    fn add_health_check(&mut self) {
        let check = &self.service["healthcheck"];
        if is_unset(check) {
            return;
        }
        let test = if check["disable"] == true { json!(["NONE"]) } else { check["test"].clone() };
        let mut settings = json!({"Test": test, "Retries": check["retries"]});
        for (key, field) in DURATIONS {
            settings[field] = json!(nanoseconds(&check[key]));
        }
        self.container.create["Healthcheck"] = settings;
    }

    fn add_resources(&mut self) {
        let (service, resources) = (self.service, &self.service["deploy"]["resources"]);
        let cpus = [&resources["limits"]["cpus"], &service["cpus"]]
            .into_iter()
            .find_map(|cpus| cpus.as_f64().or_else(|| cpus.as_str()?.parse().ok()));
        if let Some(cpus) = cpus {
            *self.host_config("NanoCpus") = json!(format!("{:.0}", cpus * 1e9).parse::<i64>().ok());
        }
        for (name, limit) in entries(&service["ulimits"]) {
            let value = |key: &str| integer(limit).or_else(|| integer(&limit[key])).unwrap_or_default();
            self.push("Ulimits", json!({"Name": name, "Soft": value("soft"), "Hard": value("hard")}));
        }
        let requests = items(&resources["reservations"]["devices"]).map(|request| (request, false));
        for (request, is_gpu) in requests.chain(items(&service["gpus"]).map(|request| (request, true))) {
            let mut capabilities = texts(&request["capabilities"]);
            capabilities.extend(is_gpu.then(|| "gpu".to_owned()));
            let request = json!({
                "Driver": request["driver"], "Count": integer(&request["count"]), "DeviceIDs": request["device_ids"],
                "Capabilities": [capabilities], "Options": request["options"],
            });
            self.push("DeviceRequests", request);
        }
        for device in items(&service["devices"]) {
            // Compose before 2.29 prints the short syntax.
            let short: Vec<&str> = device.as_str().map(|text| text.split(':').collect()).unwrap_or_default();
            let part = |key: &str, at: usize| device[key].as_str().or(short.get(at).copied());
            let source = part("source", 0).unwrap_or_default();
            if source.starts_with('/') {
                let (target, permissions) =
                    (part("target", 1).unwrap_or(source), part("permissions", 2).unwrap_or("rwm"));
                self.push("Devices", json!({"PathOnHost": source, "PathInContainer": target, "CgroupPermissions": permissions}));
            } else {
                self.push("DeviceRequests", json!({"Driver": "cdi", "DeviceIDs": [source]}));
            }
        }
        for mount in texts(&service["tmpfs"]) {
            let (path, options) = mount.split_once(':').unwrap_or((&mount, ""));
            self.host_config("Tmpfs")[path] = options.into();
        }
    }

    fn add_isolation(&mut self) -> Result<(), Problem> {
        for key in ["ipc", "pid"] {
            if self.service[key].as_str().is_some_and(|mode| mode.contains(':')) {
                let reason = "the other container may be on another machine";
                return Err(self.problem(
                    key,
                    reason,
                    "remove the key, or run both programs in one container",
                ));
            }
        }
        for option in texts(&self.service["security_opt"]) {
            match option.split_once(['=', ':']) {
                Some(("systempaths", "unconfined")) => {
                    *self.host_config("MaskedPaths") = json!([]);
                    *self.host_config("ReadonlyPaths") = json!([]);
                }
                Some(("seccomp", path)) if !["unconfined", "builtin"].contains(&path) => {
                    let profile = self.local_file("security_opt", &self.project.directory.join(path))?;
                    self.push(
                        "SecurityOpt",
                        format!("seccomp={}", String::from_utf8_lossy(&profile.content.0)),
                    );
                }
                _ => self.push("SecurityOpt", option),
            }
        }
        Ok(())
    }
}
