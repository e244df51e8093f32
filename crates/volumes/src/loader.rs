//! Turns a fetched dump into the data of a volume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use corediscover_catalog::volume_backups::{RECIPE_FILE, Recipe, part_name};
use corediscover_host::files::{MODE_PRIVATE, read_text, write_atomic};
use corediscover_host::hint::fault;
use serde::{Deserialize, Serialize};

use crate::model::DUMP_FILE;
use crate::paths;

const ERROR_LINES_KEPT: usize = 5;
const OTHER_COMMAND: &str =
    "each backup has the command of its time, and `app restore --restore-command COMMAND` runs another one";

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loader {
    /// The image that runs the restore command.
    pub image: String,
    /// The shell script that replaces the backup's own command.
    pub script: Option<String>,
}

impl Loader {
    /// Runs the restore command of a fetched dump in a new container without a network. `destinations` has the empty volumes
    /// that the command fills, by the name of each part.
    pub fn load(&self, dump: &Path, destinations: &BTreeMap<String, PathBuf>) -> anyhow::Result<()> {
        let mut recipe: Recipe = serde_json::from_str(&read_text(&dump.join(RECIPE_FILE))?)
            .ok()
            .context("cannot parse the backup's commands")?;
        if let Some(script) = &self.script {
            recipe.restore = ["/bin/sh", "-c", script].map(str::to_owned).into();
        }
        let (program, arguments) =
            recipe.restore.split_first().context("the backup has no restore command")?;
        let mut command = Command::new("docker");
        command.args([
            "run",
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
        // An environment file cannot hold a value with several lines, and a command line must not hold secrets.
        let variables =
            recipe.environment.iter().filter(|variable| variable.contains('=') && !variable.contains('\n'));
        let environment = dump.join("environment");
        write_atomic(
            &environment,
            variables.map(|variable| format!("{variable}\n")).collect::<String>().as_bytes(),
            MODE_PRIVATE,
        )?;
        command.arg("--env-file").arg(environment).arg(format!("--user={}", recipe.user));
        command.arg(format!("--entrypoint={program}")).args(["--", &self.image]).args(arguments);
        let output =
            command.stdin(File::open(dump.join(DUMP_FILE))?).stdout(std::process::Stdio::null()).output();
        let output = output.context("cannot run docker")?;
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
