//! The reads that agents send to the servers, which alone have the scheduler's table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover_base::secret::Secret;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::attachments::Attachments;
use super::change::REFERENCE_BYTES_MAX;
use super::images::images;
use super::inventory::{IMAGES_MAX, PushedImage, WantedImages, normalize_reference};
use super::overview::Overview;
use super::rows::SignedUnit;
use super::{EXTENDED_PROTOCOL, PROTOCOL, Schedule};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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

impl ScheduleQuery {
    /// The protocol version that a server needs to decode the query.
    pub fn protocol(&self) -> u32 {
        match self {
            Self::Overview | Self::Units(_) | Self::Count => PROTOCOL,
            Self::Previous(_) | Self::Salts(_) | Self::Attachments { .. } | Self::Images => EXTENDED_PROTOCOL,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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

    /// Parses all units. Pushed images take precedence at the limit, because placement depends on them.
    fn wanted_images(&self) -> WantedImages {
        let pushed = self.pushed.iter().map(|(reference, image)| (reference.clone(), Some(image.clone())));
        let mut wanted: WantedImages = pushed.take(IMAGES_MAX).collect();
        for image in self.units.iter().filter_map(|(name, unit)| images(name, &unit.signed.text)).flatten() {
            if wanted.len() == IMAGES_MAX {
                break;
            }
            let reference = normalize_reference(&image.reference);
            if reference.len() <= REFERENCE_BYTES_MAX {
                wanted.entry(reference).or_default();
            }
        }
        wanted
    }
}

/// The last result of [`ScheduleQuery::Images`], which every machine requests after each change of the table.
#[derive(Default)]
pub struct ImageCache {
    units: Vec<Arc<SignedUnit>>,
    pushed: OrdMap<String, PushedImage>,
    wanted: WantedImages,
}

impl ImageCache {
    /// Parses the units again only if a unit file or a pushed image has changed.
    pub fn get(&mut self, table: &Schedule) -> WantedImages {
        let units = || table.units.values().map(|unit| &unit.signed);
        if !units().eq(&self.units) || table.pushed != self.pushed {
            *self = Self {
                units: units().cloned().collect(),
                pushed: table.pushed.clone(),
                wanted: table.wanted_images(),
            };
        }
        self.wanted.clone()
    }
}
