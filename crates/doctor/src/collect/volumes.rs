//! Reads the files of the scheduler's units, to find those that would lose their data in a move.

use corediscover_catalog::schedule::UNITS_PATH;
use corediscover_catalog::schedule::overview::{NAMES_MAX, Overview};
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};

use super::machine::INSPECTION_TIMEOUT;
use crate::access::AgentAccess;
use crate::gaps::gap;
use crate::installation::Installation;
use crate::model::coverage::Gap;
use crate::model::{Finding, scheduler};

pub(super) async fn examine(
    settings: &Installation,
    access: &dyn AgentAccess,
    overview: Option<&Overview>,
) -> Result<Vec<Finding>, Gap> {
    let Some(overview) = overview else { return Ok(Vec::new()) };
    let found = tokio::time::timeout(INSPECTION_TIMEOUT, read(settings, access, overview))
        .await
        .map_err(gap)
        .flatten();
    found
        .map_err(|gap| gap.reason.gap(format!("whether units with local volumes are pinned: {}", gap.detail)))
}

async fn read(
    settings: &Installation,
    access: &dyn AgentAccess,
    overview: &Overview,
) -> Result<Vec<Finding>, Gap> {
    let names: Vec<(&str, &str)> = overview
        .units
        .iter()
        .filter(|(name, unit)| {
            unit.desired > Phase::Inactive && !unit.global && !overview.pins.contains_key(*name)
        })
        .map(|(name, _)| ("name", name.as_str()))
        .collect();
    let client = settings.client(access).map_err(gap)?;
    let mut findings = Vec::new();
    for query in names.chunks(NAMES_MAX) {
        let units: Vec<SignedUnit> = client.get_json(UNITS_PATH, query).await.map_err(gap)?;
        findings.extend(units.iter().filter_map(scheduler::unpinned_data));
    }
    Ok(findings)
}
