//! Signs units, and turns orders into changes of the scheduler's table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::schedule::application::{ANCHOR_PREFIX, UnitName};
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::deploy::next_version_at;
use corediscover_scheduler::operations::sealing::Sealer;
use corediscover_scheduler::operations::signers;

use super::remote::Remote;
use super::stored_record::RETRY_TIME;
use crate::model::plan::Wanted;
use crate::model::rollout::Order;
use crate::model::snapshot::Snapshot;
use crate::model::stopping::is_stopped;
use crate::model::unit::{anchor_name, application_of};

/// So few orders fit into one request, in which a unit and its pin arrive together.
const ORDERS_PER_REQUEST: usize = 24;

struct SignedSubmission {
    submission: Submission,
    /// The machine of a pinned unit.
    node: Option<String>,
}

/// Signed units that are ready to be stored.
#[derive(Default)]
pub(super) struct Signed {
    units: BTreeMap<String, SignedSubmission>,
    /// The attachments that the table may lack, by unit.
    attachments: BTreeMap<String, Change>,
    /// The machines to which the application's units were pinned when the plan was made.
    pins: BTreeMap<String, String>,
}

impl Signed {
    /// Signs all units at once, so that the key's passphrase is needed only once.
    pub(super) fn new<'a>(
        remote: &Remote<'_>,
        overview: &Overview,
        wanted: impl Iterator<Item = (&'a Wanted, Phase)>,
        sealer: &Sealer,
        console: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let mut signed = Self::default();
        for (Wanted { unit, node, .. }, desired) in wanted {
            let replaces = overview.units.get(&unit.name).map(|stored| stored.version);
            let (name, text) = (unit.name.clone(), unit.text.clone());
            // A replica shares the attachments of its version, which is stored first.
            if let Some(attachments) = sealer.attachments(&text).filter(|_| desired == Phase::Inactive) {
                signed.attachments.insert(name.clone(), Change::Attach(attachments));
            }
            let unit = Arc::new(SignedUnit {
                name: name.clone(),
                text,
                version: next_version_at(replaces, remote.process.timestamp()),
                ..SignedUnit::default()
            });
            signed.units.insert(
                name,
                SignedSubmission {
                    submission: Submission { unit, desired, replaces, ..Submission::default() },
                    node: node.clone(),
                },
            );
        }
        let application = signed.units.keys().find_map(|name| application_of(name));
        let pins = overview.pins.iter().filter(|(name, _)| {
            UnitName::parse(name).is_some_and(|name| Some(name.application) == application)
        });
        signed.pins = pins.map(|(name, pin)| (name.clone(), pin.node.clone())).collect();
        let submissions = signed.units.values_mut().map(|one| &mut one.submission);
        signers::sign(&remote.connection.key_files(), overview, submissions, console)?;
        Ok(signed)
    }

    pub(super) fn store(
        &self,
        remote: &Remote<'_>,
        overview: &Overview,
        units: &[Wanted],
    ) -> anyhow::Result<()> {
        let orders: Vec<Order> = units
            .iter()
            .map(|wanted| Order::Launch { unit: wanted.unit.name.clone(), hold: false })
            .collect();
        self.send(remote, overview, &orders)
    }

    /// Repeats a failed request for a while, without the orders that have taken effect.
    pub(super) fn send(
        &self,
        remote: &Remote<'_>,
        overview: &Overview,
        orders: &[Order],
    ) -> anyhow::Result<()> {
        for orders in orders.chunks(ORDERS_PER_REQUEST) {
            self.check_pins(overview)?;
            let attempt = |overview: &Overview| {
                remote.cluster.change(orders.iter().flat_map(|order| self.changes(order, overview)).collect())
            };
            let (begin, mut result, mut failures) = (remote.process.now(), attempt(overview), 0);
            // A refusal by a cluster that responds is final after a few attempts.
            while result.is_err() && remote.process.since(begin) < RETRY_TIME && failures < 3 {
                remote.process.sleep(Duration::from_secs(1));
                if let Ok(overview) = remote.cluster.overview() {
                    (result, failures) = (attempt(&overview), failures + 1);
                }
            }
            result?;
        }
        Ok(())
    }

    /// `fleet move` does not take the lease, and the plan would start the unit on the old copy of its data.
    fn check_pins(&self, overview: &Overview) -> anyhow::Result<()> {
        for (name, planned) in &self.pins {
            let node = self.units.get(name).and_then(|one| one.node.as_ref());
            let has_moved =
                overview.pins.get(name).is_some_and(|pin| pin.node != *planned && node != Some(&pin.node));
            if has_moved || overview.transfer_of(name).is_some() {
                return Err(fault(
                    format!("another command has moved {name} meanwhile"),
                    "wait for the move, and repeat this command",
                ));
            }
        }
        Ok(())
    }

    fn changes(&self, order: &Order, overview: &Overview) -> Vec<Change> {
        let mut changes = Vec::new();
        match order {
            Order::Launch { unit: name, hold } => {
                let SignedSubmission { submission, node } = &self.units[name];
                if overview.units.get(name).is_none_or(|stored| stored.version != submission.unit.version) {
                    changes.extend(self.attachments.get(name).cloned());
                    changes.push(Change::Put(Box::new(Submission { hold: *hold, ..submission.clone() })));
                }
                // The pin of a replica must never accept a machine that was wiped since the plan was made.
                let pin = overview.pins.get(name);
                let is_stale = pin.is_some_and(|pin| pin.problem.is_some())
                    && (submission.desired == Phase::Inactive || !overview.units.contains_key(name));
                if pin.map(|pin| &pin.node) != node.as_ref() || is_stale {
                    changes.push(Change::Unpin { name: name.clone(), to: node.clone() });
                }
            }
            Order::Advance { unit, node } => {
                changes.push(Change::Advance { name: unit.clone(), node: node.clone() });
            }
            Order::Restart(name) => changes.push(Change::Restart { name: name.clone() }),
            Order::Suspend(name) => {
                changes.push(Change::SetState { name: name.clone(), desired: Phase::Loaded });
            }
            Order::Resume(name) if is_stopped(overview, name) => changes.extend([
                // Otherwise a container that had finished would not run again.
                Change::Restart { name: name.clone() },
                Change::SetState { name: name.clone(), desired: Phase::Launched },
            ]),
            Order::Resume(_) => {}
            Order::Destroy(name) => {
                changes.extend(
                    overview.units.contains_key(name).then(|| Change::Destroy { name: name.clone() }),
                );
                // The pin of an anchor stays, because it shows that all other copies of the data are outdated.
                changes.extend(
                    (overview.pins.contains_key(name) && !name.starts_with(ANCHOR_PREFIX))
                        .then(|| Change::Unpin { name: name.clone(), to: None }),
                );
            }
        }
        changes
    }
}

pub(super) fn destroy(
    remote: &Remote<'_>,
    overview: &Overview,
    units: impl IntoIterator<Item = String>,
) -> anyhow::Result<()> {
    Signed::default().send(remote, overview, &units.into_iter().map(Order::Destroy).collect::<Vec<_>>())
}

/// `fleet unpin` and `fleet move --without-data` may have changed only the pin of a replica.
pub(super) fn update_anchors(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
) -> anyhow::Result<()> {
    let (pins, mut changes) = (&snapshot.overview.pins, Vec::new());
    for (name, description) in snapshot.replicas(application) {
        let has_data = !snapshot.waits_for_data(&name.unit());
        let Some(pin) = pins.get(&name.unit()).filter(|pin| pin.problem.is_none() && has_data) else {
            continue;
        };
        let anchors = description.stores(name.instance).map(|store| anchor_name(application, &store));
        let stale = anchors.filter(|name| snapshot.files.contains_key(name) && pins.get(name) != Some(pin));
        changes.extend(stale.map(|name| Change::Unpin { name, to: Some(pin.node.clone()) }));
    }
    remote.cluster.change(changes)
}
