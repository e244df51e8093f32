//! `fleet stop`, `unload`, `restart`, `destroy` and `cat` with the scheduler. None of them needs a signature.

use std::time::Duration;

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::signer::fingerprint;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::fault;

use super::cluster::{Cluster, check_adopted};
use super::pins::before_unloading;
use super::progress::finish;
use super::report::report_failure;
use crate::signing::signing_keys;

#[derive(Clone, Copy)]
pub enum Operation {
    Stop,
    Unload,
    Restart,
    Destroy,
}

impl Operation {
    pub fn verb(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Unload => "unload",
            Self::Restart => "restart",
            Self::Destroy => "destroy",
        }
    }

    fn change(self, overview: &Overview, name: String) -> anyhow::Result<Change> {
        let current = overview.units.get(&name).ok_or_else(|| unknown(overview, &name))?.desired;
        Ok(match (self, current) {
            // A dependency, a timer or a socket may have started a loaded unit. Its restart only stops it.
            (Self::Stop, Phase::Loaded) | (Self::Restart, Phase::Launched) => Change::Restart { name },
            (Self::Stop, _) => Change::SetState { name, desired: current.min(Phase::Loaded) },
            (Self::Unload, _) => Change::SetState { name, desired: Phase::Inactive },
            (Self::Destroy, _) => Change::Destroy { name },
            (Self::Restart, Phase::Loaded) => Change::SetState { name, desired: Phase::Launched },
            (Self::Restart, Phase::Inactive) => {
                return Err(fault(
                    "it is submitted but not started",
                    format!("start it: `corediscover fleet start {name}`"),
                ));
            }
        })
    }
}

fn unknown(overview: &Overview, name: &str) -> anyhow::Error {
    let missing =
        || fault("the cluster has no such unit", "`corediscover fleet list-unit-files` lists all units");
    check_adopted(overview, name).err().unwrap_or_else(missing)
}

pub fn run(
    cluster: &Cluster<'_>,
    units: &[String],
    operation: Operation,
    wait: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let overview = cluster.overview()?;
    let (mut names, mut changes, mut code) = (Vec::new(), Vec::new(), EXIT_SUCCESS);
    for name in units.iter().cloned() {
        match operation.change(&overview, name.clone()) {
            Ok(_) if names.contains(&name) => {}
            Ok(change) => {
                changes.push(change);
                names.push(name);
            }
            // As in fleetctl, so that `destroy && start` works for the first deployment too.
            Err(_) if matches!(operation, Operation::Destroy) && check_adopted(&overview, &name).is_ok() => {
                output.note(&format!("Unit {name} not found in registry"));
            }
            Err(error) => {
                report_failure(&name, &error, output);
                code = EXIT_FAILED;
            }
        }
    }
    if matches!(operation, Operation::Unload) {
        before_unloading(cluster, &overview, &names, output)?;
    }
    cluster.change(changes)?;
    Ok(finish(cluster, &names, operation.verb(), wait, output)?.max(code))
}

pub fn cat(cluster: &Cluster<'_>, names: &[String], output: &mut dyn Console) -> anyhow::Result<u8> {
    let (overview, files, mut code) = (cluster.overview()?, cluster.files(names)?, EXIT_SUCCESS);
    let is_allowed =
        |key: &Vec<u8>| overview.machines.values().any(|machine| machine.signers.contains(&fingerprint(key)));
    for name in names {
        let Some(file) = files.get(name) else {
            report_failure(name, &unknown(&overview, name), output);
            code = EXIT_FAILED;
            continue;
        };
        output.data(&file.text)?;
        if !signing_keys(file, &overview.cluster).is_ok_and(|keys| keys.iter().all(is_allowed)) {
            output.note(&format!(
                "warning: no allowed signer has signed this text of {name}; review it before you submit it"
            ));
        }
    }
    Ok(code)
}
