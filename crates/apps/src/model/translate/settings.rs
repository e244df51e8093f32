//! The keys that become settings of the container, in the same way as in Compose.

use std::collections::HashMap;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{self, Integer, Time, Ulimit, seccomp_profile};
use crate::model::container::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, HealthConfig, HostConfig, HostConfigLogConfig,
    ResourcesUlimits,
};
use crate::model::resources::Resource;
use crate::model::unit::is_literal;

/// Docker's default for `stop_grace_period`.
const STOP_SECONDS: u64 = 10;

impl Builder<'_> {
    pub(super) fn add_settings(&mut self) -> Result<(), Problem> {
        let service = self.service;
        let variable = |(name, value): (&String, &Option<String>)| match value {
            Some(value) => format!("{name}={value}"),
            None => name.clone(),
        };
        self.container.create = ContainerCreateBody {
            cmd: service.command.clone(),
            entrypoint: service.entrypoint.clone(),
            env: Some(service.environment.iter().map(variable).collect()),
            labels: Some(service.labels.clone()),
            hostname: service.hostname.clone(),
            domainname: service.domainname.clone(),
            user: service.user.clone(),
            working_dir: service.working_dir.clone(),
            tty: service.tty,
            open_stdin: service.stdin_open,
            stop_signal: service.stop_signal.clone(),
            stop_timeout: service.stop_grace_period.and_then(|time| time.seconds().try_into().ok()),
            healthcheck: self.health_check(),
            host_config: Some(self.host_config()),
            ..ContainerCreateBody::default()
        };
        self.container.find_templates();
        self.note_labels();
        self.add_limits();
        self.add_devices();
        self.add_isolation()
    }

    fn host_config(&self) -> HostConfig {
        let service = self.service;
        let tmpfs = service.tmpfs.iter().map(|mount| {
            let (path, options) = mount.split_once(':').unwrap_or((mount, ""));
            (path.to_owned(), options.to_owned())
        });
        HostConfig {
            annotations: service.annotations.clone(),
            cap_add: service.cap_add.clone(),
            cap_drop: service.cap_drop.clone(),
            cgroup_parent: service.cgroup_parent.clone(),
            device_cgroup_rules: service.device_cgroup_rules.clone(),
            extra_hosts: Some(service.extra_hosts.0.clone()).filter(|hosts| !hosts.is_empty()),
            group_add: service.group_add.clone(),
            init: service.init,
            log_config: service.logging.as_ref().map(|logging| HostConfigLogConfig {
                typ: Some(logging.driver.clone()),
                config: Some(logging.options.clone()),
            }),
            privileged: service.privileged,
            readonly_rootfs: service.read_only,
            runtime: service.runtime.clone(),
            storage_opt: service.storage_opt.clone(),
            sysctls: service.sysctls.clone(),
            tmpfs: Some(tmpfs.collect::<HashMap<_, _>>()).filter(|mounts| !mounts.is_empty()),
            userns_mode: service.userns_mode.clone(),
            uts_mode: service.uts.clone(),
            ..HostConfig::default()
        }
    }

    fn note_labels(&mut self) {
        if self.service.labels.keys().any(|key| key.starts_with("SERVICE_")) {
            self.note("labels", "SERVICE_ labels have no effect; use x-routes and healthcheck");
        }
    }

    pub(super) fn stop_seconds(&self) -> u64 {
        self.service.stop_grace_period.map_or(STOP_SECONDS, Time::seconds)
    }

    fn health_check(&self) -> Option<HealthConfig> {
        // A job often has the image of a server, whose check would fail in the catalog during every run.
        if self.description.schedule.is_some() {
            return Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() });
        }
        let check = self.service.healthcheck.as_ref()?;
        let nanoseconds = |time: Option<Time>| time.map(|time| time.nanoseconds);
        Some(HealthConfig {
            test: if check.disable { Some(vec!["NONE".to_owned()]) } else { check.test.clone() },
            retries: check.retries.map(i64::from),
            interval: nanoseconds(check.interval),
            timeout: nanoseconds(check.timeout),
            start_period: nanoseconds(check.start_period),
            start_interval: nanoseconds(check.start_interval),
        })
    }

    fn add_limits(&mut self) {
        let (service, host) = (self.service, self.container.host());
        let (limits, reservations) =
            (&service.deploy.resources.limits, &service.deploy.resources.reservations);
        let number = |integer: Option<Integer>| integer.map(i64::from);
        host.nano_cpus = limits.cpus.or(service.cpus).map(|cpus| cpus.billionths);
        host.cpuset_cpus.clone_from(&service.cpuset);
        host.cpu_period = number(service.cpu_period);
        host.cpu_quota = number(service.cpu_quota);
        host.cpu_realtime_period = number(service.cpu_rt_period);
        host.cpu_realtime_runtime = number(service.cpu_rt_runtime);
        host.cpu_shares = number(service.cpu_shares);
        host.memory = number(limits.memory.or(service.mem_limit));
        host.memory_reservation = number(reservations.memory.or(service.mem_reservation));
        host.memory_swappiness = number(service.mem_swappiness);
        host.memory_swap = number(service.memswap_limit);
        host.oom_kill_disable = service.oom_kill_disable;
        host.oom_score_adj = number(service.oom_score_adj);
        host.pids_limit = number(limits.pids.or(service.pids_limit));
        host.shm_size = number(service.shm_size);
        for (name, limit) in &service.ulimits {
            let values = match *limit {
                Ulimit::Single(value) => [Some(value); 2],
                Ulimit::Range { soft, hard } => [soft, hard],
            };
            let [soft, hard] = values.map(|value| Some(number(value).unwrap_or_default()));
            host.ulimits.get_or_insert_default().push(ResourcesUlimits {
                name: Some(name.clone()),
                soft,
                hard,
            });
        }
    }

    fn add_devices(&mut self) {
        let (service, host) = (self.service, self.container.host());
        let request = |request: &compose::DeviceRequest, further: &[String]| DeviceRequest {
            driver: request.driver.clone(),
            count: request.count.map(i64::from),
            device_ids: request.device_ids.clone(),
            capabilities: Some(vec![[&request.capabilities[..], further].concat()]),
            options: request.options.clone(),
        };
        let reserved = service.deploy.resources.reservations.devices.iter().map(|one| request(one, &[]));
        for request in reserved.chain(service.gpus.iter().map(|one| request(one, &["gpu".to_owned()]))) {
            if request.driver.as_deref() == Some("nvidia") {
                self.description.resources.insert(Resource::Device("/dev/nvidiactl".to_owned()));
            }
            host.device_requests.get_or_insert_default().push(request);
        }
        for compose::Device { source, target, permissions } in service.devices.iter().cloned() {
            if source.starts_with('/') {
                self.description
                    .resources
                    .extend(is_literal(&source).then(|| Resource::Device(source.clone())));
                host.devices.get_or_insert_default().push(DeviceMapping {
                    path_on_host: Some(source),
                    path_in_container: Some(target),
                    cgroup_permissions: Some(permissions),
                });
            } else {
                host.device_requests.get_or_insert_default().push(DeviceRequest {
                    driver: Some("cdi".to_owned()),
                    device_ids: Some(vec![source]),
                    ..DeviceRequest::default()
                });
            }
        }
    }

    fn add_isolation(&mut self) -> Result<(), Problem> {
        let service = self.service;
        let cgroup = service.cgroup.as_deref().map(str::parse).transpose();
        self.container.host().cgroupns_mode =
            cgroup.map_err(|_| self.problem("cgroup", "it is not a mode", "write host or private"))?;
        self.container.host().ipc_mode =
            service.ipc.as_ref().map(|mode| self.namespace("ipc", mode)).transpose()?;
        self.container.host().pid_mode =
            service.pid.as_ref().map(|mode| self.namespace("pid", mode)).transpose()?;
        for option in &service.security_opt {
            let option = if let Some(path) = seccomp_profile(option) {
                let profile = self.local_file("security_opt", &self.project.directory.join(path))?;
                format!("seccomp={}", String::from_utf8_lossy(&profile.0))
            } else if option.split_once(['=', ':']) == Some(("systempaths", "unconfined")) {
                let host = self.container.host();
                (host.masked_paths, host.readonly_paths) = (Some(Vec::new()), Some(Vec::new()));
                continue;
            } else {
                option.clone()
            };
            self.container.host().security_opt.get_or_insert_default().push(option);
        }
        Ok(())
    }
}
