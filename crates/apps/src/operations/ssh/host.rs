//! The commands that the operations run on a single machine.

use corediscover_fleet::Machine;
use corediscover_scheduler::model::unit_data::Store;
use serde_json::Value;

use crate::operations::connection::{Completion, Host};
use crate::relay::Request;

/// Pulls with the Docker configuration on standard input, if there is one. `/run` is in memory.
const PULL: &str = r#"directory=$(mktemp -d -p /run) || exit
    trap 'rm -rf "$directory"' EXIT HUP INT TERM
    cat > "$directory/config.json"
    [ ! -s "$directory/config.json" ] || export DOCKER_CONFIG="$directory"
    docker pull --quiet "$@""#;

/// Deletes the volume or path `$1`, unless a container uses the volume.
const DELETE: &str = r#"case $1 in
    /*) rm -rf --one-file-system -- "$1" ;;
    *) docker info > /dev/null && { ! docker volume inspect -- "$1" > /dev/null 2>&1 || docker volume rm -- "$1"; } ;;
esac"#;

impl Host for Machine {
    fn name(&self) -> &str {
        &self.target.name
    }

    fn ip(&self) -> String {
        self.place().ip
    }

    fn runs_proxy(&self) -> Option<bool> {
        Machine::runs_proxy(self)
    }

    fn relay(&self, request: &Request) -> anyhow::Result<String> {
        self.agent_output(&["app", "request"], &serde_json::to_vec(request)?)
    }

    fn inspect_image(&self, reference: &str) -> anyhow::Result<Value> {
        let words = ["docker", "image", "inspect", "--format={{json .}}", "--", reference];
        Ok(serde_json::from_slice(&self.run_as_root(&words, &[])?.stdout)?)
    }

    fn pull(
        &self,
        reference: &str,
        platform: Option<&str>,
        config: Option<&str>,
    ) -> anyhow::Result<Completion> {
        let platform = platform.map(|platform| format!("--platform={platform}"));
        let words: Vec<&str> = ["sh", "-c", PULL, "sh"]
            .into_iter()
            .chain(platform.as_deref())
            .chain(["--", reference])
            .collect();
        let output = self.run_as_root(&words, config.unwrap_or_default().as_bytes())?;
        Ok(match output.code {
            0 => Completion::Succeeded,
            _ => Completion::Failed(anyhow::anyhow!("{}", output.errors().trim())),
        })
    }

    fn default_registry(&self) -> anyhow::Result<String> {
        Ok(self.run_as_root(&["docker", "info", "--format={{.IndexServerAddress}}"], &[])?.text())
    }

    fn container_state(&self, container: &str) -> anyhow::Result<Value> {
        let words = ["docker", "container", "inspect", "--format={{json .State}}", "--", container];
        Ok(serde_json::from_slice(&self.run_as_root(&words, &[])?.stdout)?)
    }

    fn journal(&self, unit: &str, seconds: i64) -> anyhow::Result<String> {
        let age = format!("--since=-{seconds}s");
        let words =
            ["journalctl", "--no-pager", "--quiet", "--output=short", "--lines=200", &age, "--unit", unit];
        Ok(self.run_as_root(&words, &[])?.text())
    }

    fn delete_store(&self, store: &Store) -> anyhow::Result<Completion> {
        let (Store::Volume { name: source, .. } | Store::Path(source)) = store;
        let output = self.run_as_root(&["sh", "-c", DELETE, "sh", source], &[])?;
        Ok(output.expect_success("the command").map_or_else(Completion::Failed, |_| Completion::Succeeded))
    }
}
