//! The reads that agents send to the servers, which alone have the scheduler's table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use super::Schedule;
use super::attachments::Attachments;
use super::images::images;
use super::inventory::{WantedImages, normalize_reference};
use super::overview::Overview;
use super::rows::SignedUnit;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ScheduleQuery {
    Overview,
    /// The unit files with these names, as far as they exist.
    Units(BTreeSet<String>),
    Count,
    /// The previous versions of these units, as far as they have one.
    Previous(BTreeSet<String>),
    /// The salts of these units' attachments, with which `fleet` recognises unchanged files.
    Salts(BTreeSet<String>),
    /// The attachments of a unit, if it is assigned to the node.
    Attachments {
        node: String,
        unit: String,
    },
    Images,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ScheduleRows {
    Overview(Box<Overview>),
    Units(Vec<Arc<SignedUnit>>),
    Count(usize),
    /// By unit name.
    Salts(BTreeMap<String, Secret>),
    Attachments(Option<Arc<Attachments>>),
    Images(WantedImages),
}

impl Schedule {
    pub fn query(&self, query: &ScheduleQuery) -> ScheduleRows {
        match query {
            ScheduleQuery::Overview => ScheduleRows::Overview(Box::new(self.overview())),
            ScheduleQuery::Units(names) => ScheduleRows::Units(
                names.iter().filter_map(|name| Some(self.units.get(name)?.signed.clone())).collect(),
            ),
            ScheduleQuery::Count => ScheduleRows::Count(self.units.len()),
            ScheduleQuery::Previous(names) => ScheduleRows::Units(
                names.iter().filter_map(|name| self.histories.get(name)?.previous().cloned()).collect(),
            ),
            ScheduleQuery::Salts(names) => ScheduleRows::Salts(
                names
                    .iter()
                    .filter_map(|name| Some((name.clone(), self.attachments_of(name)?.salt.clone())))
                    .collect(),
            ),
            ScheduleQuery::Attachments { node, unit } => {
                ScheduleRows::Attachments(self.attachments_for(node, unit).cloned())
            }
            ScheduleQuery::Images => ScheduleRows::Images(self.wanted_images()),
        }
    }

    fn wanted_images(&self) -> WantedImages {
        let used = self.units.iter().filter_map(|(name, unit)| images(name, &unit.signed.text)).flatten();
        let mut wanted: WantedImages =
            used.map(|image| (normalize_reference(&image.reference), None)).collect();
        wanted.extend(self.pushed.iter().map(|(reference, image)| (reference.clone(), Some(image.clone()))));
        wanted
    }
}
