//! Turns a fetched dump into the data of a volume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::volume_backups::{RECIPE_FILE, Recipe, part_name};
use corediscover_host::files::{MODE_PRIVATE, read_text, write_atomic};
use corediscover_host::hint::fault;
use corediscover_host::{program, runtime};
use corediscover_scheduler::local_image;
use serde::{Deserialize, Serialize};

use crate::fetch::Observer;
use crate::model::DUMP_FILE;
use crate::paths;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REMOVAL_TIMEOUT: Duration = Duration::from_mins(1);
const ERROR_LINES_KEPT: usize = 5;
const OTHER_COMMAND: &str =
    "each backup has the command of its time, and `app restore --restore-command COMMAND` runs another one";
/// The variables that would change what the docker client does, or what it loads as root.
const CLIENT_NAMES: [&str; 5] = ["BASH_ENV", "ENV", "GCONV_PATH", "HOME", "PATH"];
const CLIENT_PREFIXES: [&str; 5] = ["BASH_FUNC_", "DOCKER_", "GLIBC_", "LD_", "XDG_"];

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loader {
    /// The image that runs the restore command.
    pub image: String,
    /// The digest of an image that no registry is known to have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The shell script that replaces the backup's own command.
    pub script: Option<String>,
}

impl Loader {
    /// Runs the restore command of a fetched dump in a new container without a network. `destinations` has the empty volumes
    /// that the command fills, by the name of each part. An error of `observer` removes the container.
    pub fn load(
        &self,
        dump: &Path,
        destinations: &BTreeMap<String, PathBuf>,
        observer: &mut dyn Observer,
    ) -> anyhow::Result<()> {
        let mut recipe: Recipe = serde_json::from_str(&read_text(&dump.join(RECIPE_FILE))?)
            .ok()
            .context("cannot parse the backup's commands")?;
        if let Some(script) = &self.script {
            recipe.restore = ["/bin/sh", "-c", script].map(str::to_owned).into();
        }
        let (program, arguments) =
            recipe.restore.split_first().context("the backup has no restore command")?;
        let image = match &self.content {
            Some(content) => runtime::block_on_this_thread(local_image::find(&self.image, content))?,
            None => self.image.clone(),
        };
        let container = format!("corediscover-restore-{:08x}", rand::random::<u32>());
        let mut command = Command::new("docker");
        command.args([
            "run",
            &format!("--name={container}"),
            "--rm",
            "--interactive",
            "--network=none",
            "--log-driver=none",
            "--no-healthcheck",
        ]);
        for mount in &recipe.mounts {
            // A mount inside another one has no part of its own.
            if let Some(path) = destinations.get(&part_name(&mount.source)) {
                command.arg(format!("--volume={}:{}:z", path.canonicalize()?.display(), mount.target));
            }
        }
        // The command writes about as much as it reads, on the disk of the live data.
        paths::space(dump)?.check_restore(fs::metadata(dump.join(DUMP_FILE))?.len())?;
        pass_variables(&mut command, &recipe.environment, &dump.join("environment"))?;
        command.arg(format!("--user={}", recipe.user));
        command.arg(format!("--entrypoint={program}")).args(["--", &image]).args(arguments);
        command.stdin(File::open(dump.join(DUMP_FILE))?);
        let output = run(command, observer).inspect_err(|_| remove_container(&container))?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            // The cause comes first if the program prints its usage, and otherwise last.
            let mut lines: Vec<&str> = errors.lines().collect();
            if lines.len() > 2 * ERROR_LINES_KEPT {
                lines.splice(ERROR_LINES_KEPT..lines.len() - ERROR_LINES_KEPT, ["..."]);
            }
            let reason = format!(
                "the restore command of x-backup failed ({}):\n  {}",
                output.status,
                lines.join("\n  ")
            );
            return Err(fault(reason, OTHER_COMMAND));
        }
        let has_content = |path: &PathBuf| match fs::read_dir(path) {
            Ok(mut entries) => entries.next().is_some(),
            Err(_) => path.metadata().is_ok_and(|found| found.len() > 0),
        };
        if !destinations.values().all(has_content) {
            return Err(fault(
                "the restore command of x-backup has written nothing to the volumes",
                OTHER_COMMAND,
            ));
        }
        Ok(())
    }
}

/// Reports progress while the command runs, because only that shows whether the operator is still waiting.
fn run(mut command: Command, observer: &mut dyn Observer) -> anyhow::Result<Output> {
    let mut child =
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().context("cannot run docker")?;
    let (mut errors, mut stderr) = (child.stderr.take().context("docker has no output")?, Vec::new());
    let status = std::thread::scope(|scope| {
        scope.spawn(|| errors.read_to_end(&mut stderr));
        let mut watch = || loop {
            if let Some(status) = child.try_wait().context("cannot wait for docker")? {
                return anyhow::Ok(status);
            }
            observer.progress(0)?;
            std::thread::sleep(POLL_INTERVAL);
        };
        watch().inspect_err(|_| drop(child.kill().and_then(|()| child.wait())))
    })?;
    Ok(Output { status, stdout: Vec::new(), stderr })
}

/// A container outlives its client. The removal fails if it has not been created yet, and then it never starts.
fn remove_container(name: &str) {
    let arguments = ["rm", "--force", "--volumes", name];
    drop(runtime::block_on_this_thread(program::run("docker", &arguments, REMOVAL_TIMEOUT)));
}

/// A command line must not hold secrets, so the values are in `file`. That cannot hold a value with several lines, which
/// Docker therefore takes from its client's environment.
fn pass_variables(command: &mut Command, variables: &[String], file: &Path) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    for (name, value) in variables.iter().filter_map(|variable| variable.split_once('=')) {
        if !value.contains('\n') {
            lines.push(format!("{name}={value}\n"));
        } else if !CLIENT_NAMES.contains(&name)
            && !CLIENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        {
            command.env(name, value).arg(format!("--env={name}"));
        }
    }
    command.arg("--env-file").arg(file);
    write_atomic(file, lines.concat().as_bytes(), MODE_PRIVATE)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::pass_variables;

    #[test]
    fn value_with_several_lines_is_passed_outside_the_command_line_unless_it_would_affect_docker() {
        let (directory, mut command) = (tempfile::tempdir().unwrap(), Command::new("docker"));
        let file = directory.path().join("environment");
        let variables = ["PATH=/bin", "KEY=a=\nb", "LD_PRELOAD=a\nb", "UNSET"].map(str::to_owned);
        pass_variables(&mut command, &variables, &file).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "PATH=/bin\n");
        assert_eq!(
            command.get_args().collect::<Vec<_>>(),
            ["--env=KEY", "--env-file", file.to_str().unwrap()]
        );
        assert_eq!(command.get_envs().collect::<Vec<_>>(), [("KEY".as_ref(), Some("a=\nb".as_ref()))]);
    }
}
