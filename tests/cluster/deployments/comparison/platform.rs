//! The two ways to run a project: Compose on one machine, and `deploy` on a cluster.

use std::process::Output;

use serde_json::Value;

use crate::deployments::project::{Project, container_of};
use crate::host::Host as _;
use crate::machines::Machine;

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Up,
    UpOnly(&'static str),
    Restart(&'static str),
    Scale { service: &'static str, replicas: u32 },
    Down,
    DownWithVolumes,
}

pub(super) struct Container<'a> {
    pub(super) service: String,
    pub(super) machine: &'a Machine,
    pub(super) name: String,
    /// A script for the machine, which succeeds if the container has stopped and no restart is pending.
    pub(super) has_ended: String,
}

pub(super) trait Platform: Sync {
    /// Runs a script in the project's directory, and returns its stdout.
    fn shell(&self, project: &str, script: &str) -> Result<String, String>;

    /// Returns the command line for an operation.
    fn command(&self, operation: Operation) -> String;

    /// Lists the project's containers, including those that have stopped.
    fn containers(&self, project: &str) -> Result<Vec<Container<'_>>, String>;
}

/// Returns the stdout of a process that has succeeded, and otherwise all of its output.
pub(super) fn result_of(output: Output) -> Result<String, String> {
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).trim_end().to_owned());
    if output.status.success() { Ok(stdout) } else { Err(format!("{}: {stdout} {stderr}", output.status)) }
}

/// Compose, which the user `core` with UID 1000 runs on a machine.
pub(super) struct Compose<'a> {
    machine: &'a Machine,
}

impl<'a> Compose<'a> {
    pub(super) fn install(machine: &'a Machine, checkouts: &[u8]) -> Self {
        machine.write("/opt/docker-compose", &std::fs::read(crate::compose::program()).unwrap());
        machine.lay("/opt", checkouts);
        machine.shell("chown -R core:core /opt/projects");
        // If the machine has no DNS server, Docker forwards unknown names to public ones.
        machine.run(&["resolvectl", "dns", "eth0", &machine.address]);
        Self { machine }
    }

    /// Removes everything that `deploy` could find and use.
    pub(super) fn uninstall(self) {
        self.machine.shell(
            "set -e; docker ps -aq | xargs -r -n1 docker rm -f; docker volume ls -q | xargs -r docker volume rm
            rm -r /opt/projects /opt/docker-compose; resolvectl revert eth0",
        );
        // A prune skips a network that it cannot remove yet, and still succeeds.
        let prune = "docker network prune -f >/dev/null; docker network ls -q --filter=type=custom";
        self.machine.shell_until(prune, &str::is_empty);
    }
}

impl Platform for Compose<'_> {
    fn shell(&self, project: &str, script: &str) -> Result<String, String> {
        let script = format!("umask 022; cd /opt/projects/{project}; {script}");
        result_of(self.machine.try_run(&["runuser", "-u", "core", "--", "sh", "-ec", &script]))
    }

    fn command(&self, operation: Operation) -> String {
        let arguments = match operation {
            Operation::Up => "up --detach".to_owned(),
            Operation::UpOnly(service) => format!("up --detach {service}"),
            Operation::Restart(service) => format!("restart {service}"),
            Operation::Scale { service, replicas } => format!("scale {service}={replicas}"),
            Operation::Down => "down".to_owned(),
            Operation::DownWithVolumes => "down --volumes".to_owned(),
        };
        format!("/opt/docker-compose {arguments}")
    }

    fn containers(&self, project: &str) -> Result<Vec<Container<'_>>, String> {
        let filter = format!("--filter=label=com.docker.compose.project={project}");
        let format = r#"--format={{.Label "com.docker.compose.service"}} {{.Names}}"#;
        let list = result_of(self.machine.try_run(&["docker", "ps", "--all", &filter, format]))?;
        let containers = list.lines().map(|line| {
            let (service, name) = line.split_once(' ').unwrap();
            Container {
                service: service.to_owned(),
                machine: self.machine,
                name: name.to_owned(),
                has_ended: format!("docker inspect --format '{{{{.State.Status}}}}' {name} | grep -x exited"),
            }
        });
        Ok(containers.collect())
    }
}

/// A cluster, and the workstation from which it is operated.
pub(super) struct Cluster<'a> {
    workstation: &'a Project,
    machines: &'a [Machine],
}

impl<'a> Cluster<'a> {
    /// Forms the cluster, and commits the projects to a git repository.
    pub(super) fn form(workstation: &'a Project, machines: &'a [Machine]) -> Self {
        workstation.form_cluster();
        // The tests run as root, and git distrusts the repositories of other users.
        workstation.run(
            "git config --global safe.directory '*'
            git config --global user.name Operator; git config --global user.email operator@example.test
            for project in projects/*; do (cd $project; git init -q; git add -A; git commit -qm first); done",
        );
        Self { workstation, machines }
    }
}

impl Platform for Cluster<'_> {
    fn shell(&self, project: &str, script: &str) -> Result<String, String> {
        const FAILED: &str = "--- the script has failed ---";
        let output = self.workstation.run(&format!(
            "umask 022; cd projects/{project}; set +e
            (set -e; {script}) 2>~/{project}.errors
            [ $? = 0 ] || {{ echo '{FAILED}'; cat ~/{project}.errors; }}"
        ));
        if output.contains(FAILED) { Err(output) } else { Ok(output) }
    }

    fn command(&self, operation: Operation) -> String {
        const COMMIT: &str = "chown -hR 1000:1000 .; git add -A; git commit -q --allow-empty -m update";
        match operation {
            Operation::Up => format!("{COMMIT}; corediscover deploy"),
            Operation::UpOnly(service) => format!("{COMMIT}; corediscover deploy {service}"),
            Operation::Restart(service) => format!("corediscover app restart {service}"),
            Operation::Scale { service, replicas } => format!("corediscover app scale {service}={replicas}"),
            Operation::Down => "corediscover app rm".to_owned(),
            Operation::DownWithVolumes => "corediscover app rm --volumes".to_owned(),
        }
    }

    fn containers(&self, project: &str) -> Result<Vec<Container<'_>>, String> {
        let rows: Vec<Value> =
            serde_json::from_str(&self.shell(project, "corediscover app ps --json")?).unwrap();
        let containers = rows.iter().filter_map(|row| {
            let unit = row["unit"].as_str()?;
            Some(Container {
                service: row["service"].as_str()?.to_owned(),
                machine: self.machines.iter().find(|machine| row["machine"] == machine.name)?,
                name: container_of(row),
                has_ended: format!(
                    "systemctl show --value -p SubState '{unit}' | grep -xE 'dead|exited|failed'"
                ),
            })
        });
        Ok(containers.collect())
    }
}
