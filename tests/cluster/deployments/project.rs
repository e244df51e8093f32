//! A Compose project on a workstation, and the probes that the scenarios about containers and their data share.

use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::Value;

use super::Workstation;
use crate::host::Host as _;
use crate::machines::{Machine, TIMEOUT};
use crate::wait::until_ok;

/// The idle container that mounts a machine's guarded volumes, so that `docker system prune` skips them.
pub(super) const VOLUME_HOLDER: &str = "corediscover-volumes";
pub(super) const WAITS_FOR_DATA: &str = "waits for its data";

pub(super) struct Project {
    pub(super) workstation: Workstation,
}

impl Project {
    pub(super) fn new(machines: &[Machine]) -> Self {
        let workstation = Workstation::new(machines);
        symlink(crate::compose::program(), workstation.home.path().join("docker-compose")).unwrap();
        Self { workstation }
    }

    /// Replaces the workstation's binary.
    pub(super) fn use_binary(&self, binary: &Path) {
        for name in ["corediscover", "fleetctl"] {
            let link = self.workstation.home.path().join(name);
            std::fs::remove_file(&link).unwrap();
            symlink(binary, link).unwrap();
        }
    }

    pub(super) fn form_cluster(&self) {
        self.run("fleetctl up --apps --wait 4m");
    }

    /// Upgrades the workstation and all machines to a binary.
    #[track_caller]
    pub(super) fn upgrade(&self, binary: &Path, machines: &[Machine]) {
        self.use_binary(binary);
        self.run(&format!("fleetctl up --wait 4m --binary '{}'", binary.display()));
        for machine in machines {
            machine.shell("corediscover network status --wait 4m");
            machine.shell_until(
                "[ /proc/$(systemctl show --value -p MainPID corediscover-proxy)/exe -ef /opt/bin/corediscover ]",
                &|_| true,
            );
        }
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.workstation.run(script)
    }

    /// Asserts that a script exits with status 1, and returns its stderr.
    #[track_caller]
    pub(super) fn refusal(&self, script: &str) -> String {
        self.workstation.expect(1, script)
    }

    /// Starts a program whose input stays open, and sends it a signal once it has printed "ready".
    #[track_caller]
    pub(super) fn run_until_ready_and_kill(&self, program: &str, signal: &str) {
        self.run(&format!(
            "rm -f input && mkfifo input && : >output
            {program} <>input >output &
            until grep -q ready output; do kill -0 $!; sleep 0.2; done
            kill -{signal} $! && ! wait $!"
        ));
    }

    /// Replaces the Compose file. The `app` commands then act on the application that it names.
    pub(super) fn write(&self, compose: &str) {
        self.workstation.write("compose.yaml", compose);
    }

    /// Deploys a Compose file, and returns everything that the command printed.
    #[track_caller]
    pub(super) fn deploy(&self, compose: &str) -> String {
        self.write(compose);
        self.run("corediscover deploy 2>&1")
    }

    /// Returns the rows of `app ps` for a service.
    #[track_caller]
    pub(super) fn replicas(&self, service: &str) -> Vec<Value> {
        serde_json::from_str(&self.run(&format!("corediscover app ps --json {service}"))).unwrap()
    }

    /// Waits until the service has replicas and `wanted` accepts each of them. Returns their rows.
    #[track_caller]
    pub(super) fn until(&self, service: &str, wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
        until_ok(TIMEOUT, || {
            // The command fails while the agent restarts.
            let output =
                self.run(&format!("corediscover app ps --json {service} 2>ps.errors || cat ps.errors"));
            let rows = serde_json::from_str::<Vec<Value>>(&output).ok();
            rows.filter(|rows| !rows.is_empty() && rows.iter().all(&wanted)).ok_or(output)
        })
    }

    #[track_caller]
    pub(super) fn until_state(&self, service: &str, state: &str) -> Vec<Value> {
        self.until(service, |row| row["state"] == state)
    }

    #[track_caller]
    pub(super) fn until_waiting_for_data(&self, service: &str) {
        self.until(service, |row| row["state"] == "waiting" && field_has(row, "reason", WAITS_FOR_DATA));
    }

    /// Returns the machine of the service's first replica.
    #[track_caller]
    pub(super) fn home<'a>(&self, service: &str, machines: &'a [Machine]) -> &'a Machine {
        let replicas = self.replicas(service);
        machines.iter().find(|machine| replicas[0]["machine"] == machine.name).unwrap()
    }
}

pub(super) fn field_has(row: &Value, field: &str, part: &str) -> bool {
    row[field].as_str().is_some_and(|value| value.contains(part))
}

/// Returns the name of the container that belongs to a row of `app ps`.
pub(super) fn container_of(row: &Value) -> String {
    row["unit"].as_str().unwrap().trim_end_matches(".service").replace('@', ".")
}

/// Returns a field of `docker inspect`, such as `State.Pid`.
#[track_caller]
pub(super) fn inspect(machine: &Machine, container: &str, field: &str) -> String {
    machine.run(&["docker", "container", "inspect", "--format", &format!("{{{{.{field}}}}}"), container])
}

/// Returns the names of the running containers, except for [`VOLUME_HOLDER`].
#[track_caller]
pub(super) fn workloads(machine: &Machine) -> Vec<String> {
    let names = machine.run(&["docker", "ps", "--format", "{{.Names}}"]);
    names.lines().filter(|name| *name != VOLUME_HOLDER).map(str::to_owned).collect()
}

/// Waits until both `status` and `doctor` report a problem with these words.
#[track_caller]
pub(super) fn until_reported(machine: &Machine, problem: &str) {
    for command in ["status", "doctor"] {
        until_ok(TIMEOUT, || {
            let report = machine.shell(&format!("corediscover {command} 2>&1 || true"));
            if report.contains(problem) {
                Ok(())
            } else {
                Err(format!("`{problem}` is missing in:\n{report}"))
            }
        });
    }
}

/// Waits until [`VOLUME_HOLDER`] mounts a volume.
#[track_caller]
pub(super) fn until_held(machine: &Machine, volume: &str) {
    let list = format!("docker ps --format '{{{{.Names}}}}' --filter volume={volume}");
    machine.shell_until(&list, &|names| names.lines().any(|name| name == VOLUME_HOLDER));
}

/// Prunes until the container is gone, which proves that it was not running, and then prunes once more.
#[track_caller]
pub(super) fn prune_without(machine: &Machine, container_id: &str) {
    // Since Docker 23, named volumes are pruned only with `--all`, which earlier versions reject.
    let prune =
        "docker system prune -f --volumes && { docker volume prune -f --all || docker volume prune -f; }";
    machine.shell_until(&format!("{prune} && ! docker container inspect {container_id}"), &|_| true);
    machine.shell_until(prune, &|_| true);
}

/// Changes one key of `daemon.json`, in which corediscover has its own settings too.
pub(super) fn configure_docker(machine: &Machine, key: &str, value: Value) {
    let mut settings: Value =
        serde_json::from_str(&machine.run(&["cat", "/etc/docker/daemon.json"])).unwrap();
    settings[key] = value;
    machine.run(&["sh", "-c", r#"printf '%s\n' "$0" >/etc/docker/daemon.json"#, &settings.to_string()]);
}

pub(super) fn restart_docker(machine: &Machine) {
    // Docker's unit allows only three starts in a minute.
    machine.shell("systemctl reset-failed docker.service && systemctl restart docker.service");
}

/// Mounts a "disk" that can be unmounted, and that returns at each boot. It is a directory of the volume `/opt`.
pub(super) fn add_disk(machine: &Machine, mount_point: &str) {
    let source = format!("/opt/disks{mount_point}");
    machine.shell(&format!(
        "mkdir -p {source} {mount_point} && echo '{source} {mount_point} none bind,private,nofail' >>/etc/fstab \
         && systemctl daemon-reload && mount {mount_point}"
    ));
}
