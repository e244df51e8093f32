//! Plans `app restart`. The only replica of a stateless service gets a stand-in, which serves while it restarts.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_scheduler::model::progress::{Progress, progress};
use corediscover_scheduler::model::trial::Trial;

use super::plan::Wanted;
use super::snapshot::Snapshot;
use super::stopping::is_stopped;

/// The replica number of a stand-in. No revision has it, so any deployment removes one that was left behind.
pub const STAND_IN: u32 = 0;

/// The restart of one service.
#[derive(Debug, Clone, Default)]
pub struct Restart {
    pub units: Vec<String>,
    pub stand_in: Option<Wanted>,
}

/// Plans these services, or all if there are none. A scheduled job must be named, because a restart ends its run.
pub fn plan(application: &str, services: &[String], snapshot: &Snapshot) -> BTreeMap<String, Restart> {
    let mut restarts: BTreeMap<String, Restart> = BTreeMap::new();
    for (name, _) in snapshot.replicas(application) {
        let is_named = services.iter().any(|service| service == name.service);
        if !is_named && (!services.is_empty() || name.is_scheduled()) {
            continue;
        }
        let restart = restarts.entry(name.service.to_owned()).or_default();
        if name.replica().is_some_and(|(_, number)| number == STAND_IN) {
            let unit = SignedUnit { name: name.unit(), ..SignedUnit::default() };
            restart.stand_in = Some(Wanted { unit, node: None, is_stored: true });
        } else {
            restart.units.push(name.unit());
        }
    }
    let mut trial = Trial::new(&snapshot.overview, &snapshot.files);
    for restart in restarts.values_mut().filter(|restart| restart.stand_in.is_none()) {
        let [only] = &restart.units[..] else { continue };
        let Some(unit) = stand_in(only, snapshot) else { continue };
        trial.launch(&unit, None);
        if trial.misfit(&[&unit.name]).is_some() {
            trial.destroy(&unit.name);
        } else {
            restart.stand_in = Some(Wanted { unit, ..Wanted::default() });
        }
    }
    restarts
}

fn stand_in(unit: &str, snapshot: &Snapshot) -> Option<SignedUnit> {
    let (name, description) = (UnitName::parse(unit)?, snapshot.descriptions.get(unit)?);
    let is_serving = !is_stopped(&snapshot.overview, unit)
        && progress(&snapshot.overview, unit, None, true) == Progress::Done
        && snapshot.overview.units.get(unit)?.current().all(|(_, copy)| !copy.state.has_completed());
    if description.is_in_place || description.rules.global || !is_serving {
        return None;
    }
    snapshot.trusted_text(unit)?;
    let instance = format!("{}-{STAND_IN}", name.replica()?.0);
    let text = snapshot.files.get(unit)?.text.clone();
    Some(SignedUnit { name: UnitName { instance: &instance, ..name }.unit(), text, ..SignedUnit::default() })
}
