//! Decides which service gets an ID that several services claim.
//!
//! Outside secure mode the newest container gets the ID, so any image could take over the ID of a running service.
//! In secure mode, the first of these rules that distinguishes two services decides:
//!
//! 1. An ID from the operator takes precedence over an ID from an image. A label therefore cannot reserve another
//!    container's default ID in advance.
//! 2. The container that holds the ID in the registry keeps it. A label therefore cannot take an ID from its holder.
//! 3. The container that started first gets the ID.
//!
//! An ID from an image is also refused if it differs only in case from an ID that takes precedence, because Consul's
//! clients may ignore case.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::container::facts::Port;

use crate::service::META_CONTAINER;
use crate::{DesiredService, Registered};

/// A service that has passed the restrictions, and claims its ID.
pub(super) struct Candidate {
    pub(super) id_source: IdSource,
    pub(super) port: Port,
    pub(super) desired: DesiredService,
}

/// The party that has chosen a service's ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdSource {
    /// The ID belongs to a unit or an application, or it is the default ID, which contains the container's name.
    Operator,
    /// The ID comes from `SERVICE_ID`. Docker does not report whether the operator or the image has set that key.
    Image,
}

#[derive(Clone, Copy)]
pub(super) enum Precedence<'a> {
    /// The rules of secure mode, with the registry's current content.
    StrongestClaim(&'a Registered),
    /// With `-trust services`, the newest container gets the ID and case matters, as outside secure mode.
    Newest,
}

#[derive(Default)]
pub(super) struct Assignment {
    /// The services to register, by ID.
    pub(super) services: BTreeMap<String, DesiredService>,
    /// The candidates that have lost their ID to another service.
    pub(super) displaced: Vec<Candidate>,
}

impl Precedence<'_> {
    pub(super) fn assign_ids(self, mut candidates: Vec<Candidate>) -> Assignment {
        // The sort is stable, so within one container the first port takes precedence.
        candidates.sort_by(|a, b| self.compare(a, b));
        let mut assignment = Assignment::default();
        let mut lowercase_ids = BTreeSet::new();
        for candidate in candidates {
            let id = &candidate.desired.service.id;
            let is_taken = if self.ignores_case(&candidate) {
                lowercase_ids.contains(&id.to_lowercase())
            } else {
                assignment.services.contains_key(id)
            };
            if is_taken {
                assignment.displaced.push(candidate);
            } else {
                lowercase_ids.insert(id.to_lowercase());
                assignment.services.insert(id.clone(), candidate.desired);
            }
        }
        assignment
    }

    /// Returns `Less` if `a` takes precedence over `b`.
    fn compare(self, a: &Candidate, b: &Candidate) -> Ordering {
        match self {
            Self::StrongestClaim(registered) => {
                prefer(a, b, |candidate| candidate.id_source == IdSource::Operator)
                    .then_with(|| prefer(a, b, |candidate| holds_its_id(&candidate.desired, registered)))
                    .then_with(|| oldest_first(&a.desired, &b.desired))
            }
            Self::Newest => oldest_first(&a.desired, &b.desired).reverse(),
        }
    }

    fn ignores_case(self, candidate: &Candidate) -> bool {
        match self {
            Self::StrongestClaim(_) => candidate.id_source == IdSource::Image,
            Self::Newest => false,
        }
    }
}

/// Orders a candidate that meets the condition before one that does not.
fn prefer(a: &Candidate, b: &Candidate, condition: impl Fn(&Candidate) -> bool) -> Ordering {
    condition(b).cmp(&condition(a))
}

fn holds_its_id(desired: &DesiredService, registered: &Registered) -> bool {
    let held = registered.services.get(&desired.service.id);
    held.and_then(|held| held.meta.get(META_CONTAINER)) == Some(&desired.container)
}

/// The container ID breaks a tie, so that the result does not depend on the order in which Docker lists containers.
fn oldest_first(a: &DesiredService, b: &DesiredService) -> Ordering {
    a.started_at.cmp(&b.started_at).then_with(|| a.container.cmp(&b.container))
}
