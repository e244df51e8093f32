//! `app move`.

use corediscover_catalog::schedule::application::UnitName;
use corediscover_fleet::commands::scheduled::MoveRequest;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::interruption::Interruption;

use super::control::Controller;
use super::driver::Driver;
use super::remote::Remote;
use super::stored_record::StoredRecord;
use super::submission::{Signed, update_anchors};
use super::{Reporter, diagnosis};
use crate::model::pinning::{self, Member};
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;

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

/// The replicas that have to stay on one machine with `named`. Those with data come first.
fn moving_order(snapshot: &Snapshot, named: &UnitName<'_>) -> Vec<Member> {
    let pinned = snapshot.replicas(named.application).filter(|(_, description)| description.rules.pinned);
    let members = pinned.map(|(name, description)| Member {
        unit: snapshot.files[&name.unit()].clone(),
        description: description.clone(),
    });
    let named = named.unit();
    let group =
        pinning::groups(members).into_iter().find(|group| group.unit_names().contains(&named.as_str()));
    let mut members = group.unwrap_or_default().members;
    // Without a colocation, the move of the named replica takes along all the others.
    if members.iter().all(|member| member.description.colocations.is_empty()) {
        members.retain(|member| member.unit.name == named);
    }
    members.sort_by_key(|Member { unit, description }| {
        (snapshot.overview.transfer_of(&unit.name).is_none(), description.is_stateless, unit.name != named)
    });
    members
}
