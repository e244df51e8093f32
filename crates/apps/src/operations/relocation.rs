//! `app move`.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{RUN_PREFIX, UnitName, bundle_receipt};
use corediscover_fleet::commands::scheduled::MoveRequest;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::fault;
use corediscover_scheduler::model::attach::seal::digest_of;
use corediscover_scheduler::operations::interruption::Interruption;

use super::control::Controller;
use super::driver::Driver;
use super::remote::Remote;
use super::stored_record::StoredRecord;
use super::submission::{Signed, update_anchors};
use super::{Reporter, cutover, diagnosis};
use crate::model::pinning::{self, Member};
use crate::model::resources::Resource;
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;
use crate::model::stopping::is_stopped;
use crate::model::unit::application_of;

impl Controller<'_> {
    /// `move_unit` runs `fleet move`, which takes along the units that share the unit's data.
    pub(super) fn move_service(
        &self,
        service: &str,
        index: u32,
        request: &MoveRequest,
        move_unit: impl Fn(&str, &MoveRequest, &mut dyn Console) -> anyhow::Result<u8>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        let remote = Remote::new(self.connection)?;
        let mut stored = StoredRecord::read_idle(&remote, self.application, reporter.console)?;
        let snapshot = remote.existing(self.application, &[service.to_owned()])?;
        cutover::refuse_during_restore(self.application, &snapshot.overview)?;
        let found = snapshot.replicas(self.application).find(|(name, description)| {
            name.service == service
                && description.rules.pinned
                && name.replica().is_some_and(|(_, number)| number == index)
        });
        let (name, description) = found.ok_or_else(|| {
            let advice = "the scheduler places services without data. To choose their machines, set `deploy.placement.constraints`";
            fault(format!("{service} has no pinned replica with the number {index}"), advice)
        })?;
        // An anchor moves with the replica only if both are pinned to the same machine.
        update_anchors(&remote, self.application, &snapshot)?;
        let (members, mut after) = (moving_order(&snapshot, &name), snapshot.clone());
        if let MoveRequest::WithData { host, .. } | MoveRequest::WithoutData { host } = request {
            check_target(&remote, &snapshot, &members, host, reporter.console)?;
            refuse_during_run(&remote, &snapshot, &name, &members)?;
        }
        for (position, Member { unit, description }) in members.iter().enumerate() {
            let node = |unit: &str| after.overview.pins.get(unit).map(|pin| &pin.node);
            if position > 0
                && (matches!(request, MoveRequest::Cancel) || node(&unit.name) == node(&members[0].unit.name))
            {
                continue;
            }
            let code = match request {
                // All data has moved by now, so this cannot take any along without its content.
                MoveRequest::WithData { host, .. } if description.is_stateless => {
                    move_unit(&unit.name, &MoveRequest::WithoutData { host: host.clone() }, reporter.console)
                }
                _ => move_unit(&unit.name, request, reporter.console),
            }?;
            after = remote.snapshot(self.application)?;
            update_anchors(&remote, self.application, &after)?;
            if code != EXIT_SUCCESS {
                return Ok(code);
            }
        }
        if is_stopped(&after.overview, &name.unit()) {
            reporter.line(&format!("{service} stays stopped."));
            return Ok(EXIT_SUCCESS);
        }
        if snapshot.overview.is_image_lost(&description.image.reference) {
            return Ok(EXIT_SUCCESS);
        }
        let (mut rollout, begin) =
            (Rollout::wait_for(&name.unit(), self.timeout), remote.process.timestamp().as_second());
        let mut driver =
            Driver { remote: &remote, stored: &mut stored, interruption: &Interruption::default(), reporter };
        if let Some(failure) = driver.run(&mut rollout, &Signed::default())? {
            return Err(diagnosis::explain(&remote, &failure, begin));
        }
        Ok(EXIT_SUCCESS)
    }
}

/// The services would stop, and then find that a container of `app run` still uses their data.
fn refuse_during_run(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    named: &UnitName<'_>,
    members: &[Member],
) -> anyhow::Result<()> {
    let moved = Vec::from_iter(members.iter().flat_map(|member| member.description.stores(named.instance)));
    for (name, description) in
        snapshot.units(named.application).filter(|(name, _)| name.instance.starts_with(RUN_PREFIX))
    {
        let mut nodes = snapshot.overview.units[&name.unit()].copies.keys();
        let is_running = |node: &String| {
            let state = remote
                .machine(&snapshot.overview, node)
                .and_then(|host| host.container_state(&name.container()));
            state.is_ok_and(|state| state.running)
        };
        if description.stores(named.instance).any(|store| moved.iter().any(|other| store.overlaps(other)))
            && nodes.any(is_running)
        {
            return Err(fault(
                format!("nothing was moved, because `app run {}` is using the data", name.service),
                "wait for that command, or interrupt it",
            ));
        }
    }
    Ok(())
}

/// The services would stop, and then find that they cannot start on the target.
pub(super) fn check_target(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    members: &[Member],
    host: &str,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let nodes = remote.nodes(&snapshot.overview);
    let target =
        nodes.iter().find(|(node, machine)| [node.as_str(), machine.name(), &machine.ip()].contains(&host));
    // The move itself reports an unknown machine.
    let Some((target, _)) = target else { return Ok(()) };
    let receipt = |Member { unit, description }: &Member| {
        let digest = digest_of(&unit.text).filter(|_| description.has_bundles)?;
        Some(Resource::Path(bundle_receipt(application_of(&unit.name)?, &digest)))
    };
    let receipts: BTreeSet<Resource> = members.iter().filter_map(receipt).collect();
    let needed: BTreeSet<Resource> =
        members.iter().flat_map(|member| Resource::all_of(&member.description)).collect();
    let images = Vec::from_iter(members.iter().map(|member| &member.description.image));
    let locations = remote.locations(&snapshot.overview, &receipts | &needed, &images)?;
    if locations.missing_on(target, &receipts).next().is_some() {
        return Err(fault(
            format!("nothing was moved, because {target} lacks the application's files"),
            "first run `corediscover deploy`",
        ));
    }
    for resource in locations.missing_on(target, &needed) {
        let reason = format!("{target} lacks {resource}, which the service uses");
        let advice = match resource {
            Resource::Network(_) => Some("create it there with `docker network create`"),
            Resource::Image(_) => Some("copy the deployed image there with `docker save` and `docker load`"),
            _ => None,
        };
        if let Some(advice) = advice {
            return Err(fault(format!("nothing was moved, because {reason}"), advice));
        }
        console.note(&format!("warning: {reason}. The move copies only the data that is written"));
    }
    Ok(())
}

/// The replicas that have to stay on one machine with `named`. Those with data come first.
pub(super) fn moving_order(snapshot: &Snapshot, named: &UnitName<'_>) -> Vec<Member> {
    let pinned = snapshot.replicas(named.application).filter(|(_, description)| description.rules.pinned);
    let members = pinned.map(|(name, description)| Member {
        unit: snapshot.files[&name.unit()].clone(),
        description: description.clone(),
    });
    let named = named.unit();
    let group =
        pinning::groups(members).into_iter().find(|group| group.unit_names().contains(&named.as_str()));
    let mut members = group.unwrap_or_default().members;
    members.sort_by_key(|Member { unit, description }| {
        (snapshot.overview.transfer_of(&unit.name).is_none(), description.is_stateless, unit.name != named)
    });
    members
}
