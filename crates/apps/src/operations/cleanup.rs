//! Removes the versions, images and networks that an application no longer needs.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{JOB_PREFIX, RUN_PREFIX, UnitName};
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::images::named_references;
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_scheduler::operations::sealing::Sealer;
use corediscover_scheduler::operations::signers::own_key;
use corediscover_scheduler::signing::check_signers;

use super::bundles;
use super::remote::Remote;
use super::submission::{self, Signed};
use crate::model::machine_request::{self, PulledImage};
use crate::model::plan::Wanted;
use crate::model::record::Record;
use crate::model::snapshot::Snapshot;
use crate::model::unit::{Sharing, application_of};
use crate::relay::Request;

/// After this time, the unit of an `app run` counts as abandoned.
const RUN_SECONDS_MAX: i64 = 24 * 60 * 60;

pub(super) fn prune(
    remote: &Remote<'_>,
    application: &str,
    record: &Record,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let snapshot = remote.snapshot(application)?;
    let revisions = record.successes().chain(record.revisions.last());
    let mut kept: BTreeSet<(&str, String)> = revisions
        .flat_map(|revision| &revision.services)
        .map(|(name, state)| (name.as_str(), state.version.clone()))
        .collect();
    kept.extend(
        snapshot
            .replicas(application)
            .filter_map(|(name, _)| Some((name.service, snapshot.version_of(&name)?))),
    );
    let is_unused = |name: &UnitName<'_>| {
        if name.instance.starts_with(RUN_PREFIX) {
            // A unit's version is the time of its signature.
            return i64::try_from(snapshot.files[&name.unit()].version / 1000)
                .is_ok_and(|time| time < remote.process.timestamp().as_second() - RUN_SECONDS_MAX);
        }
        name.replica().is_none()
            && !name.instance.starts_with(JOB_PREFIX)
            && !kept.contains(&(name.service, name.instance.to_owned()))
    };
    let unused = snapshot
        .units(application)
        .filter(|(name, _)| is_unused(name))
        .map(|(name, _)| name.unit())
        .collect();
    remove_versions(remote, &snapshot, &unused, console)
}

/// Destroys units that do not run, with the images and the private networks that no other unit has.
pub(super) fn remove_versions(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    units: &BTreeSet<String>,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let removed = || {
        units
            .iter()
            .filter(|unit| !snapshot.untrusted.contains(*unit))
            .map(|unit| &snapshot.descriptions[unit])
    };
    let others = || {
        snapshot
            .descriptions
            .iter()
            .filter(|(unit, _)| !units.contains(*unit))
            .map(|(_, description)| description)
    };
    let images = removed().map(|description| &description.image).filter(|image| image.is_pushed());
    let mut images: BTreeSet<&str> = images.map(|image| image.reference.as_str()).collect();
    images.retain(|reference| others().all(|other| other.image.reference != *reference));
    let networks = removed().flat_map(|description| description.networks_that_are(Sharing::Private));
    let mut networks: BTreeSet<&String> = networks.collect();
    networks.retain(|name| others().all(|other| !other.networks.contains_key(*name)));

    submission::destroy(remote, &snapshot.overview, units.iter().cloned())?;
    bundles::prune(remote, snapshot, units, console);
    if !images.is_empty() {
        remote.cluster.change(
            images
                .iter()
                .map(|reference| Change::SetImage { reference: (*reference).to_owned(), image: None })
                .collect(),
        )?;
        remote.connection.remove_images(&snapshot.overview, &Vec::from_iter(images))?;
    }
    let named: BTreeSet<String> = snapshot
        .files
        .values()
        .filter(|file| !units.contains(&file.name))
        .flat_map(|file| named_references(&file.name, &file.text))
        .map(|reference| normalize_reference(&reference))
        .collect();
    let pulled = removed().map(|description| &description.image).filter(|image| {
        image.has_digest()
            && !named.contains(&image.reference)
            && !named.contains(&normalize_reference(&image.source))
    });
    let pulled: BTreeSet<PulledImage> = pulled
        .map(|image| PulledImage { reference: image.reference.clone(), source: image.source.clone() })
        .collect();
    if !pulled.is_empty() {
        let request = machine_request::Request::RemoveImages { images: pulled.into_iter().collect() };
        for (node, reports) in remote.on_nodes(&snapshot.overview, |_, host| host.containers(&request)) {
            if let Err(error) = reports {
                console.note(&format!("warning: unused images stay on {node}: {}", causes(&error)));
            }
        }
    }
    for network in networks {
        let reason =
            match remote.request(&Request::Delete { path: format!("/v1/network/networks/{network}") }) {
                Ok(response) if response.status == 409 => response.body,
                Ok(_) => continue,
                Err(error) => causes(&error),
            };
        console.note(&format!("note: the network {network} stays: {reason}"));
    }
    Ok(())
}

/// Signs the application's units with the operator's key, so that an earlier key can be retired. Nothing restarts.
pub(super) fn sign_again(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let overview = &snapshot.overview;
    let is_allowed =
        |key: &Signer| overview.machines.values().any(|machine| machine.signers.contains(&key.fingerprint()));
    let Ok(key) = own_key(&remote.connection.key_files(), is_allowed) else { return Ok(()) };
    let files = snapshot.files.values().filter(|file| {
        application_of(&file.name) == Some(application)
            && !snapshot.untrusted.contains(&file.name)
            && overview.pins.get(&file.name).is_none_or(|pin| pin.problem.is_none())
            && check_signers(file, &overview.cluster, std::slice::from_ref(&key.public)).is_err()
    });
    let pinned_node = |name: &String| overview.pins.get(name).map(|pin| pin.node.clone());
    let wanted: Vec<Wanted> = files
        .map(|file| Wanted { unit: file.clone(), node: pinned_node(&file.name), is_stored: false })
        .collect();
    let states = wanted.iter().map(|wanted| (wanted, overview.units[&wanted.unit.name].desired));
    Signed::new(remote, overview, states, &Sealer::default(), console)?.store(remote, overview, &wanted)
}
