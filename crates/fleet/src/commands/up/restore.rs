//! The steps of `fleet up --restore`. The snapshot is restored after the agents have formed a cluster, and before the
//! executors start, because an executor remembers the first cluster id that it sees.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_backup::encryption::decrypt;
use corediscover_base::count::counted;
use corediscover_base::table::indented;
use corediscover_catalog::acme::Acme;
use corediscover_catalog::alerts::Alerts;
use corediscover_catalog::backups::Backups;
use corediscover_catalog::network::RequestedSettings;
use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_catalog::state::{Catalog, Depth};
use corediscover_catalog::volume_backups::VolumeBackups;
use corediscover_host::bounded;
use corediscover_host::console::Console;
use corediscover_host::hint::{self, WithHint as _, fault};
use corediscover_provision::model::network::NetworkOptions;
use corediscover_scheduler::model::progress::{Progress, progress};
use corediscover_scheduler::signing::check_signers;
use corediscover_snapshot::snapshot_file::{self, Meta};
use corediscover_ssh::prompt_passphrase;

use super::Options;
use crate::commands::backup::fetch;
use crate::commands::connected::Fleet;
use crate::commands::formed::retry_until;
use crate::commands::machines::MachineOptions;
use crate::model::formation::Facts;
use crate::model::rebuild::{
    Features, hold_units, missing_supplies, own_data, token_count, unclaimed_data, without_machines,
};

const ADVICE: &str = "fix that, and repeat the command: it resumes where it stopped";

pub(super) struct Restore {
    /// The snapshot's catalog without the lost machines.
    catalog: Catalog,
    /// The units that get these states once all executors are running.
    held: Vec<(String, Phase)>,
}

impl Restore {
    /// Reads the file of `--restore`, and adds the features of its cluster to the options.
    pub(super) fn prepare(
        machines: &MachineOptions,
        options: &mut Options,
        output: &mut dyn Console,
    ) -> anyhow::Result<Option<Self>> {
        let Some(path) = options.restore.clone() else { return Ok(None) };
        let keys = if options.decrypt_with.is_empty() {
            machines.key_files().candidates
        } else {
            options.decrypt_with.clone()
        };
        let saved = read(&path, &keys)
            .with_context(|| format!("nothing was changed: cannot restore {}", path.display()))?;
        adopt(&Features::of(&saved), options, output);
        let mut catalog =
            without_machines(&saved).context("cannot remove the lost machines from the snapshot")?;
        let held = hold_units(&mut catalog)?;
        Ok(Some(Self { catalog, held }))
    }

    /// Refuses a cluster that has data, before any machine is changed.
    pub(super) fn check(&self, fleet: &Fleet, facts: &[Facts]) -> anyhow::Result<()> {
        // Members without a leader are checked once they have one.
        if facts.iter().any(|facts| facts.runs)
            && let Ok((_, live)) = fleet.on_any(fetch)
        {
            self.is_needed(&live).context("nothing was changed")?;
        }
        Ok(())
    }

    /// Returns false if an earlier run has restored this snapshot.
    fn is_needed(&self, live: &Catalog) -> anyhow::Result<bool> {
        if live.table::<Backups>().restored.as_deref() == Some(&self.catalog.snapshot_id()) {
            return Ok(false);
        }
        own_data(live).map_or(Ok(true), |kind| {
            Err(fault(
                format!("--restore is for blank machines, but this cluster already has {kind}"),
                "run `corediscover fleet down` first, which sets that data aside. If the snapshot is from this very cluster, run \
                 `sudo corediscover snapshot restore FILE` on one of its machines instead",
            ))
        })
    }

    pub(super) fn apply(
        &self,
        fleet: &Fleet,
        wait: Duration,
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let catalog = &self.catalog;
        if !self.is_needed(&fleet.on_any(fetch).hint(ADVICE)?.1)? {
            output.note("the snapshot has already been restored, so the cluster keeps its current data");
            return Ok(());
        }
        let state = catalog.to_bytes(Depth::Full)?;
        let archive = snapshot_file::write(&Meta::new(&state, catalog.index(), 0, 0), &state)?;
        fleet.machines[0].restore(&archive).context("cannot restore the snapshot").hint(ADVICE)?;
        // The restore has removed the new nodes and their tokens, which the agents now register again.
        retry_until(Instant::now() + wait, || {
            let nodes = fleet.machines[0].agent_output(&["catalog", "nodes"], &[])?;
            anyhow::ensure!(
                nodes.lines().count() > fleet.machines.len(),
                "some machines are not in the catalog"
            );
            Ok(())
        })
        .hint(ADVICE)?;
        let certificates = catalog.table::<Acme>().hosts.values().filter(|host| host.certificate.is_some());
        let units = catalog.table::<Schedule>().units.values().filter(|unit| unit.desired != Phase::Inactive);
        output.note(&format!(
            "restored {} in the KV store, {}, {} and {}",
            counted(catalog.kv_count(), "key"),
            counted(token_count(catalog), "ACL token"),
            counted(certificates.count(), "certificate"),
            counted(units.count() + self.held.len(), "unit")
        ));
        Ok(())
    }

    /// Restores the volumes that have backups. After a failure, their services keep waiting.
    pub(super) fn bring_volumes(
        &self,
        fleet: &mut Fleet,
        machines: &MachineOptions,
        options: &Options,
        output: &mut dyn Console,
    ) {
        if self.catalog.table::<VolumeBackups>().sets.values().all(|set| set.is_deleted) {
            return;
        }
        if let Err(error) =
            (options.restore_volumes)(machines.or_listed(&options.hosts), options.wait, output)
        {
            output.note(&hint::report(&hint::advise_if_none(error, ADVICE)));
            fleet.failed.push("the volumes".to_owned());
        }
    }

    /// Starts the held units. They are started in order, so the last one shows whether an earlier run has finished this step.
    fn release_units(&self, fleet: &Fleet) -> anyhow::Result<()> {
        let cluster = fleet.cluster();
        let overview = cluster.overview()?;
        let is_held =
            |name: &String| overview.units.get(name).is_some_and(|unit| unit.desired == Phase::Inactive);
        if !self.held.last().is_some_and(|(name, _)| is_held(name)) {
            return Ok(());
        }
        let held = self.held.iter().filter(|(name, _)| is_held(name)).cloned();
        cluster.change(held.map(|(name, desired)| Change::SetState { name, desired }).collect())
    }

    /// Waits for the units that can run, and returns the steps that are left for the operator.
    pub(super) fn finish(
        &self,
        fleet: &mut Fleet,
        signers: &[Signer],
        wait: Duration,
    ) -> anyhow::Result<String> {
        let (saved, mut steps) = (self.catalog.table::<Schedule>(), Vec::new());
        if !saved.units.is_empty() {
            self.release_units(fleet).context("cannot start the restored units").hint(ADVICE)?;
            let refusals = saved
                .units
                .values()
                .filter_map(|unit| check_signers(&unit.signed, &saved.cluster, signers).err());
            steps.extend(refusals.collect::<BTreeSet<_>>().into_iter().map(|reason| {
                format!("A unit cannot run, because {reason}. If you trust that key, run `corediscover fleet signers add FILE`")
            }));
            // A service may need a database that waits for its data, so health is awaited only if nothing else is.
            let overview = fleet.cluster().poll(wait, |overview| {
                !overview.unplanned
                    && (!steps.is_empty()
                        || !missing_supplies(saved, overview).is_empty()
                        || unready(overview).is_empty())
            })?;
            steps.extend(missing_supplies(saved, &overview));
            let unready = unready(&overview).join(", ");
            if steps.is_empty() && !unready.is_empty() {
                steps.push(format!(
                    "These units are not ready: {unready}. `corediscover fleet status UNIT` shows why"
                ));
                fleet.failed.push(unready);
            }
            steps.extend(unclaimed_data(saved, &overview));
        }
        if Features::of(&self.catalog).proxy {
            steps.insert(
                0,
                "If the machines have new addresses, update the DNS records of your routes".to_owned(),
            );
        }
        if self.catalog.table::<Alerts>().settings.is_some() {
            steps.push(
                "Alerts are paused. Unless this is a practice copy, run `corediscover alerts resume`"
                    .to_owned(),
            );
        }
        let lines: String =
            (1..).zip(steps).map(|(number, step)| format!("\n{number}. {}", indented(&step))).collect();
        Ok(if lines.is_empty() {
            "The cluster is restored.".to_owned()
        } else {
            format!("The cluster is restored. Continue in this order:{lines}")
        })
    }
}

fn unready(overview: &Overview) -> Vec<&str> {
    let launched = overview.units.iter().filter(|(_, unit)| unit.desired == Phase::Launched);
    launched
        .map(|(name, _)| name.as_str())
        .filter(|name| !matches!(progress(overview, name, None, true), Progress::Done))
        .collect()
}

fn read(path: &Path, keys: &[PathBuf]) -> anyhow::Result<Catalog> {
    let file = snapshot_file::read(&decrypt(bounded::read_bulk(path)?, keys, prompt_passphrase)?)
        .hint("pass a complete file from `fleet backup`, `snapshot save` or `snapshot list`")?;
    if file.consul.is_some() {
        return Err(fault(
            "this is a snapshot of Consul",
            "build the cluster without --restore, and see docs/migrate.md",
        ));
    }
    Ok(file.catalog)
}

/// Flags take precedence, but they cannot turn off what the restored data needs.
fn adopt(features: &Features, options: &mut Options, output: &mut dyn Console) {
    options.settings.datacenter =
        options.settings.datacenter.take().or_else(|| features.datacenter.as_ref()?.parse().ok());
    options.apps |= features.only_routes && !options.proxy;
    options.proxy |= features.proxy;
    options.secure |= features.secure;
    options.scheduler |= features.scheduler;
    if let Some(network) = features.network {
        let shared = RequestedSettings {
            range: Some(network.range),
            block_prefix: Some(network.block_prefix),
            max_machines: Some(network.max_machines),
            port: Some(network.port),
        };
        options.network = options.network.over(NetworkOptions { enabled: Some(true), shared, mtu: None });
    }
    let parts = [
        ("secure mode", options.secure),
        ("scheduler", options.scheduler),
        ("container network", options.network.is_enabled()),
        ("proxy", options.proxy),
    ];
    let states = parts.map(|(name, is_on)| format!("{name} {}", if is_on { "on" } else { "off" }));
    output.note(&format!("rebuilding the snapshot's cluster: {}", states.join(", ")));
}
