//! The commands that the operations run on a single machine.

use std::collections::BTreeMap;
use std::path::Path;

use corediscover_fleet::Machine;
use corediscover_scheduler::model::guard::{self, CopyReport};
use corediscover_scheduler::model::unit_data::Store;
use serde::Deserialize;

use crate::model::container::VolumeSettings;
use crate::model::image::{Inspection, PULLED};
use crate::model::machine_call::{Call, Reply};
use crate::model::machine_request::{self, Reports};
use crate::operations::connection::{Completion, ContainerState, Host, StopSettings};
use crate::relay::Request;

const PULL: &str = include_str!("pull.sh");
const INSPECT_VOLUMES: &str = include_str!("inspect_volumes.sh");
const DELETE: &str = include_str!("delete_store.sh");

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Volume {
    name: String,
    driver: String,
    options: Option<BTreeMap<String, String>>,
}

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

    fn inspect_image(&self, reference: &str) -> anyhow::Result<Inspection> {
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
        let words: Vec<&str> = ["sh", "-c", PULL, "sh", PULLED]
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

    fn container_state(&self, container: &str) -> anyhow::Result<ContainerState> {
        let words = ["docker", "container", "inspect", "--format={{json .State}}", "--", container];
        Ok(serde_json::from_slice(&self.run_as_root(&words, &[])?.stdout)?)
    }

    fn stop_settings(&self, container: &str) -> anyhow::Result<Option<StopSettings>> {
        let words = ["docker", "container", "inspect", "--format={{json .Config}}", "--", container];
        let output = self.run_as_root(&words, &[])?;
        Ok((output.code == 0).then(|| serde_json::from_slice(&output.stdout)).transpose()?)
    }

    fn stop_container(&self, container: &str, seconds: u32) -> anyhow::Result<()> {
        // The command has to renew its lease meanwhile. If this fails, the unit stops the container by itself.
        let script = r#"docker stop -t "$1" -- "$2" < /dev/null > /dev/null 2>&1 &"#;
        self.run_as_root(&["sh", "-c", script, "sh", &seconds.to_string(), container], &[]).map(drop)
    }

    fn architecture(&self) -> anyhow::Result<String> {
        let output = self.run_as_root(&["docker", "version", "--format={{.Server.Arch}}"], &[])?;
        Ok(output.expect_success("a query of Docker")?.trim().to_owned())
    }

    fn journal(&self, unit: &str, seconds: i64) -> anyhow::Result<String> {
        let age = format!("--since=-{seconds}s");
        let words =
            ["journalctl", "--no-pager", "--quiet", "--output=short", "--lines=200", &age, "--unit", unit];
        Ok(self.run_as_root(&words, &[])?.text())
    }

    fn guard(&self, request: &guard::Request) -> anyhow::Result<Vec<CopyReport>> {
        Machine::guard(self, request)
    }

    fn containers(&self, request: &machine_request::Request) -> anyhow::Result<Reports> {
        let output =
            self.run_as_root(&[self.program(), "app", "containers"], &serde_json::to_vec(request)?)?;
        Ok(serde_json::from_str(&output.expect_success(&format!("a request to {}", self.target.name))?)?)
    }

    fn call(&self, call: &Call, payload: &[u8]) -> anyhow::Result<Reply> {
        let input = [&serde_json::to_vec(call)?[..], b"\n", payload].concat();
        let output = self.run_as_root(&[self.program(), "app", "call"], &input)?;
        Ok(serde_json::from_str(&output.expect_success(&format!("a request to {}", self.target.name))?)?)
    }

    fn volume_settings(&self, names: &[&str]) -> anyhow::Result<BTreeMap<String, VolumeSettings>> {
        let output = self.run_as_root(&[&["sh", "-c", INSPECT_VOLUMES, "sh"], names].concat(), &[])?;
        let parse = |line: &str| {
            let Volume { name, driver, options } = serde_json::from_str(line)?;
            Ok((name, VolumeSettings { driver, options: options.unwrap_or_default() }))
        };
        output.expect_success("a query of Docker")?.lines().map(parse).collect()
    }

    fn upload(&self, source: &Path, store: &Store) -> anyhow::Result<()> {
        Machine::upload(self, source, store, &format!("{:016x}", rand::random::<u64>()))
    }

    fn delete_store(&self, store: &Store) -> anyhow::Result<Completion> {
        let output = self.run_as_root(&["sh", "-c", DELETE, "sh", store.source()], &[])?;
        Ok(output.expect_success("the command").map_or_else(Completion::Failed, |_| Completion::Succeeded))
    }
}
