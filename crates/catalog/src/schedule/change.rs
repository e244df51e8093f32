//! The changes that operators make to the scheduler's table, and the checks before they are proposed.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use corediscover_base::unit_name::is_template;
use serde::{Deserialize, Serialize};

use super::attachments::{Attachments, check_digest};
use super::cutovers::Cutover;
use super::inventory::{PushedImage, normalize_reference};
use super::rows::{Drain, ParsedUnit, Phase, Placement, SignedUnit, Slot, Unit};
use super::transfers::TransferChange;
use super::validation::parse_unit;
use super::{Schedule, UNITS_MAX};

/// Twice the size of a signature with an RSA key of 8,192 bits.
const SIGNATURE_BYTES_MAX: usize = 6 << 10;
/// Below 10 s, machines that fail together could be declared dead one after the other.
const GRACE_SECONDS: RangeInclusive<u64> = 10..=86_400;
/// Enough for the longest name and tag that Docker accepts, together with a digest.
pub(crate) const REFERENCE_BYTES_MAX: usize = 512;
const IMAGE_IDS_MAX: usize = 16;
/// The length of the id of an image or a transfer.
const ID_BYTES_MAX: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum Change {
    Put(Box<Submission>),
    SetState {
        name: String,
        desired: Phase,
    },
    Restart {
        name: String,
    },
    /// Lets a machine that was held back install the current version.
    Advance {
        name: String,
        node: String,
    },
    Destroy {
        name: String,
    },
    Drain {
        node: String,
        drain: Drain,
    },
    Grace {
        seconds: u64,
    },
    /// Makes the table store the machines' markers. Agents that would ignore `Pinned=` reject this change.
    EnablePins,
    /// Removes a unit's pin, or pins the unit to the node `to`. No data moves.
    Unpin {
        name: String,
        to: Option<String>,
    },
    /// Switches the cluster to [`super::EXTENDED_PROTOCOL`]. Agents that would ignore its rules reject this change.
    Extend,
    /// Stores attachments. They are kept only if a later change of the same request refers to them.
    Attach(Arc<Attachments>),
    /// Records a pushed image, or forgets it.
    SetImage {
        reference: String,
        image: Option<PushedImage>,
    },
    Transfer(TransferChange),
    /// Begins, takes over or ends the cutover of an application. It fails unless the present one has the id `replaces`.
    SetCutover {
        application: String,
        replaces: Option<String>,
        cutover: Option<Cutover>,
    },
}

/// A new unit, or a new version of a unit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Submission {
    pub unit: Arc<SignedUnit>,
    pub desired: Phase,
    /// The version that the table must have; `None` if the unit must be new.
    pub replaces: Option<u64>,
    /// Whether each machine keeps its installed version until [`Change::Advance`].
    pub hold: bool,
    /// The nodes on which a new unit already runs.
    pub adopt: BTreeSet<String>,
    /// Filled in by [`Change::prepare`].
    pub parsed: ParsedUnit,
}

/// A change does not fit the table's current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    #[error("the cluster has no unit {0}")]
    NoUnit(String),
    #[error("the scheduler has no machine {0}")]
    NoMachine(String),
    #[error("{0} was changed by another command meanwhile")]
    Changed(String),
}

impl Change {
    pub(crate) fn uses_pins(&self) -> bool {
        match self {
            Self::Put(submission) => submission.parsed.rules.pinned,
            other => matches!(other, Self::EnablePins | Self::Unpin { .. } | Self::Transfer(_)),
        }
    }

    pub(crate) fn is_extended(&self) -> bool {
        match self {
            Self::Put(submission) => submission.parsed.rules.is_extended(),
            other => {
                matches!(other, Self::Extend | Self::Attach(_) | Self::SetImage { .. } | Self::Transfer(_))
            }
        }
    }

    /// Validates the change, and parses the unit in it.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub fn prepare(&mut self) -> Result<(), String> {
        let check_state = |name: &str, desired| {
            if is_template(name) && desired == Phase::Launched {
                return Err(format!("{name} is a template, so only its instances can be started"));
            }
            Ok(())
        };
        match self {
            Self::Put(submission) => {
                let SignedUnit { name, text, signature, origin, .. } = &*submission.unit;
                submission.parsed = parse_unit(name, text).map_err(|error| format!("{name}: {error}"))?;
                // A template whose attachments depend on the instance has none of its own.
                if !is_template(name) || submission.desired != Phase::Inactive {
                    check_digest(text, submission.parsed.rules.attachments.as_deref())
                        .map_err(|error| format!("{name}: {error}"))?;
                }
                let earlier = origin.as_ref().map_or(0, |origin| origin.name.len() + origin.signature.len());
                if signature.len().max(earlier) > SIGNATURE_BYTES_MAX {
                    return Err(format!("{name}: a signature is limited to {SIGNATURE_BYTES_MAX} bytes"));
                }
                check_state(name, submission.desired)
            }
            Self::SetState { name, desired } => check_state(name, *desired),
            Self::Attach(attachments) => attachments.check(),
            Self::SetImage { reference, image } => {
                if !reference.is_empty() {
                    *reference = normalize_reference(reference);
                }
                check_word("the name of an image", reference, REFERENCE_BYTES_MAX)?;
                image.as_ref().map_or(Ok(()), |image| check_image_ids(reference, &image.ids))
            }
            Self::Transfer(change) => check_transfer(change),
            Self::SetCutover { application, .. } => {
                check_word("the name of an application", application, ID_BYTES_MAX)
            }
            Self::Grace { seconds } if !GRACE_SECONDS.contains(seconds) => {
                Err("the grace period must be between 10s and 24h".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// Checks a value that becomes an argument of commands on the machines.
fn check_word(what: &str, word: &str, limit: usize) -> Result<(), String> {
    let is_plain = word.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[')
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_.:@-[]".contains(&byte));
    if !is_plain || word.len() > limit {
        return Err(format!(
            "{what} must begin with a letter or digit, and is limited to {limit} letters, digits and /_.:@-[]"
        ));
    }
    Ok(())
}

fn check_image_ids(reference: &str, ids: &BTreeSet<String>) -> Result<(), String> {
    if !(1..=IMAGE_IDS_MAX).contains(&ids.len()) {
        return Err(format!("{reference}: a pushed image needs 1 to {IMAGE_IDS_MAX} ids"));
    }
    ids.iter().try_for_each(|id| check_word("the id of an image", id, ID_BYTES_MAX))
}

fn check_transfer(change: &TransferChange) -> Result<(), String> {
    let (TransferChange::Begin { id, .. } | TransferChange::Commit { id } | TransferChange::Cancel { id }) =
        change;
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if !is_plain || !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(format!("the id of a move needs 1 to {ID_BYTES_MAX} letters, digits and dashes"));
    }
    let TransferChange::Begin { transfer, .. } = change else { return Ok(()) };
    if transfer.units.is_empty() || transfer.from == transfer.to {
        return Err("a move needs at least one unit, and two different machines".to_owned());
    }
    Ok(())
}

/// Checks that a table with `count` units has room for the new ones.
///
/// # Errors
/// Returns a message for the operator.
pub fn check_room(count: usize, changes: &[Change]) -> Result<(), String> {
    let added =
        changes.iter().filter(|change| matches!(change, Change::Put(new) if new.replaces.is_none())).count();
    if added > 0 && count + added > UNITS_MAX {
        return Err(format!(
            "a cluster is limited to {UNITS_MAX} units, and this one has {count}: destroy unused units"
        ));
    }
    Ok(())
}

impl Schedule {
    /// Applies one change. After an error, the caller must discard the table.
    pub fn change(&mut self, change: &Change) -> Result<(), ChangeError> {
        match change {
            Change::Put(submission) => self.put(submission)?,
            Change::SetState { name, desired } => self.unit_mut(name)?.desired = *desired,
            Change::Restart { name } => {
                let unit = self.unit_mut(name)?;
                unit.restarts = unit.restarts.wrapping_add(1);
            }
            Change::Advance { name, node } => {
                self.unit_mut(name)?.held.remove(node);
            }
            Change::Destroy { name } => {
                self.units.remove(name).ok_or_else(|| ChangeError::NoUnit(name.clone()))?;
                self.histories.remove(name);
                self.cancel_transfer_of(name);
            }
            Change::Drain { node, drain } => {
                self.machines.get_mut(node).ok_or_else(|| ChangeError::NoMachine(node.clone()))?.drain =
                    *drain;
            }
            Change::Grace { seconds } => self.grace_seconds = Some(*seconds),
            Change::EnablePins | Change::Extend => {}
            Change::Unpin { name, to } => {
                self.cancel_transfer_of(name);
                self.unpin(name, to.as_deref())?;
            }
            Change::Attach(attachments) => {
                self.attachments.insert(attachments.digest(), attachments.clone());
            }
            Change::SetImage { reference, image: Some(image) } => {
                self.pushed.insert(reference.clone(), image.clone());
            }
            Change::SetImage { reference, image: None } => {
                self.pushed.remove(reference);
            }
            Change::Transfer(change) => self.change_transfer(change)?,
            Change::SetCutover { application, replaces, cutover } => {
                self.set_cutover(application, replaces.as_ref(), cutover.as_ref())?;
            }
        }
        self.extended |= change.is_extended();
        self.uses_pins |= change.uses_pins();
        Ok(())
    }

    fn unit_mut(&mut self, name: &str) -> Result<&mut Unit, ChangeError> {
        self.units.get_mut(name).map(Arc::make_mut).ok_or_else(|| ChangeError::NoUnit(name.to_owned()))
    }

    fn put(&mut self, submission: &Submission) -> Result<(), ChangeError> {
        let Submission { unit: signed, desired, replaces, hold, adopt, parsed } = submission.clone();
        let name = signed.name.clone();
        let old = self.units.get(&name);
        let placement = self.placements.get(&name);
        if old.map(|old| old.signed.version) != replaces || (placement.is_some() && !adopt.is_empty()) {
            return Err(ChangeError::Changed(name));
        }
        if let Some(node) = adopt.iter().find(|node| !self.machines.contains_key(*node)) {
            return Err(ChangeError::NoMachine(node.clone()));
        }
        if parsed.rules.attachments.as_ref().is_some_and(|digest| !self.attachments.contains_key(digest)) {
            return Err(ChangeError::Changed(format!("an attachment of {name}")));
        }
        if let Some(old) = old.filter(|old| self.extended && old.signed.text != signed.text) {
            Arc::make_mut(self.histories.entry(name.clone()).or_default()).record(old, &signed);
        }
        let restarts = old.map_or(0, |old| old.restarts);
        let held =
            placement.filter(|_| hold).into_iter().flat_map(|found| found.slots.keys().cloned()).collect();
        if !adopt.is_empty() {
            let slot = Slot { token: self.epoch + 1, ..Slot::default() };
            let slots = adopt.into_iter().map(|node| (node, slot.clone())).collect();
            self.placements.insert(name.clone(), Arc::new(Placement { slots, ..Placement::default() }));
        }
        self.units.insert(name, Arc::new(Unit { signed, parsed, desired, restarts, held }));
        Ok(())
    }
}
