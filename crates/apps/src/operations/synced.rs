//! Keeps a synced directory in step with all services that mount it.

use std::collections::BTreeSet;

use corediscover_base::table::visible;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;

use super::containers::{self, Placed};
use super::remote::Remote;
use super::revision::Checked;
use crate::model::Problem;
use crate::model::machine_call::Call;
use crate::model::record::Outcome;

impl Checked {
    /// The services that a partial deployment leaves alone, although it changes their files.
    pub(super) fn unselected_sharers(&self, remote: &Remote<'_>) -> Vec<Problem> {
        let request = &self.request;
        let directories = |service: &str| request.target.services[service].description.remembered.synced();
        let synced: BTreeSet<&String> =
            request.contents.keys().flat_map(|service| directories(service)).collect();
        let is_sharer = |service: &str| {
            request.target.services.contains_key(service)
                && !request.contents.contains_key(service)
                && directories(service).any(|directory| synced.contains(directory))
        };
        let mut problems = Vec::new();
        for (other, installed) in self.installed_contents(remote, is_sharer) {
            let differs = |directory: &&String| {
                let mut new =
                    request.contents.values().filter_map(|contents| contents.synced_files(directory));
                new.any(|files| Some(files) != installed.synced_files(directory))
            };
            problems.extend(directories(&other).find(differs).map(|directory| {
                let reason =
                    format!("the deployment changes the files in {directory}, which {other} mounts too");
                Problem::in_service(&other, "volumes", reason, format!("name {other} too"))
            }));
        }
        problems
    }

    /// A job of a failed deployment may have synced its files under a service that was never replaced. This restores
    /// them, and prints the machines' warnings.
    pub(super) fn finish_sync(&self, remote: &Remote<'_>, console: &mut dyn Console) {
        let (application, snapshot) = (self.application(), &self.snapshot);
        let is_undone = self.revision.outcome == Outcome::RolledBack;
        for Placed { node, host, mut units } in containers::placed(remote, application, snapshot) {
            units.retain(|unit| snapshot.descriptions[unit].remembered.synced().next().is_some());
            if units.is_empty() {
                continue;
            }
            units.retain(|_| is_undone);
            match host.call(&Call::FinishSync { application: application.to_owned(), units }, &[]) {
                Ok(reply) => {
                    for warning in reply.warnings {
                        console.note(&format!("warning: {node}: {}", visible(&warning)));
                    }
                }
                Err(error) => console
                    .note(&format!("warning: cannot check the synced files on {node}: {}", causes(&error))),
            }
        }
    }
}
