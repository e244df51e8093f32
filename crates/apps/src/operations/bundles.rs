//! Sends the bundles of an application to the machines, and deletes those that no version has any more.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use corediscover_base::size;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_scheduler::model::attach::seal::digest_of;

use super::Reporter;
use super::remote::Remote;
use crate::model::local::Bundle;
use crate::model::machine_call::{BundlesByVersion, Call};
use crate::model::snapshot::Snapshot;
use crate::model::target::Target;
use crate::model::unit::application_of;

/// Every machine gets them, as it gets a built image, so that replicas and data can move. `bundles` is by service.
pub(super) fn send(
    remote: &Remote<'_>,
    target: &Target,
    snapshot: &Snapshot,
    bundles: &BTreeMap<String, Vec<Bundle>>,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let ids = |(service, bundles): (&String, &Vec<Bundle>)| {
        Some((digest_of(&target.services[service].text)?, bundles.iter().map(|one| one.id.clone()).collect()))
    };
    let versions: BundlesByVersion =
        bundles.iter().filter(|(_, own)| !own.is_empty()).filter_map(ids).collect();
    if versions.is_empty() {
        return Ok(());
    }
    let (application, nodes) = (&target.application, remote.nodes(&snapshot.overview));
    let by_id: BTreeMap<&String, &Bundle> = bundles.values().flatten().map(|one| (&one.id, one)).collect();
    let link = Call::LinkBundles { application: application.clone(), versions };
    for (node, reply) in remote.on_nodes(&snapshot.overview, |_, host| host.call(&link, &[])) {
        let (host, missing) = (nodes[&node], reply?.missing_bundles);
        for Bundle { id, archive } in missing.iter().filter_map(|id| by_id.get(id)) {
            reporter.line(&format!("sending {} of files to {node}", size::format(archive.0.len() as u64)));
            let store = Call::StoreBundle { application: application.clone(), id: id.clone() };
            host.call(&store, &archive.0).with_context(|| format!("cannot send the files to {node}"))?;
        }
        if !missing.is_empty() {
            host.call(&link, &[])?;
        }
    }
    for node in snapshot.overview.machines.keys().filter(|node| !nodes.contains_key(*node)) {
        reporter.console.note(&format!(
            "warning: {node} cannot be reached, so it may lack the files of {application}. Repeat this command when it is back"
        ));
    }
    Ok(())
}

/// `removed` has the units that were destroyed since the snapshot.
pub(super) fn prune(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    removed: &BTreeSet<String>,
    console: &mut dyn Console,
) {
    let has_bundles = |unit: &&String| snapshot.descriptions[*unit].has_bundles;
    let Some(application) = removed.iter().find(has_bundles).and_then(|unit| application_of(unit)) else {
        return;
    };
    let kept =
        snapshot.units(application).map(|(name, _)| name.unit()).filter(|unit| !removed.contains(unit));
    let versions = kept.filter_map(|unit| digest_of(&snapshot.files[&unit].text)).collect();
    let call = Call::KeepBundles { application: application.to_owned(), versions };
    for (node, reply) in remote.on_nodes(&snapshot.overview, |_, host| host.call(&call, &[])) {
        if let Err(error) = reply {
            console.note(&format!("warning: the files of old versions stay on {node}: {}", causes(&error)));
        }
    }
}
