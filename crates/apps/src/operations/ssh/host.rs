//! The commands that the operations run on a single machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_catalog::volume_backups::STATE_DIRECTORY;
use corediscover_fleet::Machine;
use corediscover_fleet::data::{Fetch, FetchEvent};
use corediscover_scheduler::model::guard::{self, CopyReport};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_volumes::model::FILES_MAX;
use corediscover_volumes::model::space::Space;
use corediscover_volumes::model::version::Version;
use serde::Deserialize;

use crate::model::backups::{BackupFacts, StoreSize};
use crate::model::container::VolumeSettings;
use crate::model::image::{Inspection, PULLED};
use crate::model::machine_call::{Call, Reply};
use crate::model::machine_request::{self, Reports};
use crate::operations::connection::{Completion, ContainerState, Host, StopSettings};
use crate::relay::Request;

const PULL: &str = include_str!("pull.sh");
const INSPECT_VOLUMES: &str = include_str!("inspect_volumes.sh");
const DELETE: &str = include_str!("delete_store.sh");
const MEASURE: &str = include_str!("measure.sh");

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

    fn backup_facts(&self, stores: &[Store]) -> anyhow::Result<BackupFacts> {
        let (limit, repositories) = (FILES_MAX.to_string(), format!("{STATE_DIRECTORY}/repositories"));
        let words = ["sh", "-c", MEASURE, "sh", &limit, &repositories]
            .into_iter()
            .chain(stores.iter().map(Store::source));
        let output = self
            .run_as_root(&words.collect::<Vec<_>>(), &[])?
            .expect_success("the measurement of the data")?;
        parse_facts(&output, stores)
            .with_context(|| format!("cannot parse the sizes that {} has sent", self.target.name))
    }

    fn missing_parents(&self, stores: &[Store]) -> anyhow::Result<BTreeSet<PathBuf>> {
        Machine::missing_parents(self, stores)
    }

    fn fetch(
        &self,
        fetch: Fetch,
        observe: &mut dyn FnMut(FetchEvent) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        Machine::fetch(self, fetch, observe)
    }

    fn activate(&self, id: &str, stores: &[Store]) -> anyhow::Result<Vec<String>> {
        Machine::activate(self, id, stores)
    }

    fn discard(&self, stores: &[Store]) -> anyhow::Result<()> {
        Machine::discard(self, stores)
    }

    fn stop_units(&self, units: &[String]) -> anyhow::Result<()> {
        // Status 5 means that the unit is not loaded.
        let script = r#"for unit; do systemctl stop -- "$unit" || [ $? = 5 ] || exit; done"#;
        let words: Vec<&str> =
            ["sh", "-c", script, "sh"].into_iter().chain(units.iter().map(String::as_str)).collect();
        self.run_as_root(&words, &[])?.expect_success("systemctl stop").map(drop)
    }

    fn delete_store(&self, store: &Store) -> anyhow::Result<Completion> {
        let output = self.run_as_root(&["sh", "-c", DELETE, "sh", store.source()], &[])?;
        Ok(output.expect_success("the command").map_or_else(Completion::Failed, |_| Completion::Succeeded))
    }
}

/// Reads the output of `measure.sh`.
fn parse_facts(output: &str, stores: &[Store]) -> Option<BackupFacts> {
    let size = |line: &str| {
        let (kind, numbers) = line.split_once(' ')?;
        let mut numbers = numbers.split_whitespace().map(|word| word.parse::<u64>().ok());
        let (block, total, free) = (numbers.next()??, numbers.next()??, numbers.next()??);
        let [files, kibibytes] = [(); 2].map(|()| numbers.next().flatten().unwrap_or_default());
        let disk = Space { total: total.saturating_mul(block), free: free.saturating_mul(block) };
        Some(StoreSize {
            files,
            bytes: kibibytes << 10,
            disk,
            has_reflinks: ["xfs", "btrfs"].contains(&kind),
        })
    };
    let mut lines = output.lines();
    Some(BackupFacts {
        has_restic: Version::supported(lines.next()?).is_some(),
        disk: size(lines.next()?)?.disk,
        stores: stores
            .iter()
            .map(|store| Some((store.clone(), size(lines.next()?)?)))
            .collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{MEASURE, Store, parse_facts};

    #[test]
    fn measurement_counts_files_up_to_the_limit_and_takes_a_missing_path_for_empty() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a", "b", "c", "d"] {
            corediscover_host::files::write_atomic(&directory.path().join(name), &[1; 10_000], 0o600)
                .unwrap();
        }
        let [full, missing] = ["", "/no/such"].map(|rest| format!("{}{rest}", directory.path().display()));
        let output =
            Command::new("sh").args(["-c", MEASURE, "sh", "3", &missing, &full, &missing]).output().unwrap();
        let stores = [full, missing].map(Store::Path);
        let facts = parse_facts(str::from_utf8(&output.stdout).unwrap(), &stores).unwrap();
        assert_eq!(stores.each_ref().map(|store| facts.stores[store].files), [4, 0]);
        assert!(facts.stores[&stores[0]].bytes >= 30_000 && facts.disk.total > 0);
    }
}
