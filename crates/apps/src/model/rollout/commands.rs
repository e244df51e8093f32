//! The rollouts of the commands that have no plan, because they change no version.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::application::UnitName;

use super::steps::{Step, dependencies};
use super::{RECOVERY_TIME_WITH_NEW_DEPENDENCIES, Rollout, Sequence};
use crate::model::record::{Condition, Revision};
use crate::model::restart::Restart;
use crate::model::stopping::with_dependencies;

fn by_service(units: impl Iterator<Item = String>) -> BTreeMap<String, Vec<String>> {
    let mut services: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for unit in units {
        let service = UnitName::parse(&unit).map_or("", |name| name.service).to_owned();
        services.entry(service).or_default().push(unit);
    }
    services
}

impl Rollout {
    pub fn wait_for(unit: &str, timeout: Duration) -> Self {
        let is_job = UnitName::parse(unit).is_some_and(|name| name.replica().is_none());
        let recovery_time = if is_job { Duration::ZERO } else { RECOVERY_TIME_WITH_NEW_DEPENDENCIES };
        let sequence = Sequence {
            steps: [Step::Wait(vec![unit.to_owned()])].into(),
            recovery_time,
            ..Sequence::default()
        };
        Self::with_sequences([(String::new(), sequence)].into(), BTreeSet::new(), timeout)
    }

    /// Restarts the units of each service, one at a time.
    pub fn restart(services: &BTreeMap<String, Restart>, timeout: Duration) -> Self {
        let sequence = |Restart { units, stand_in }: &Restart| {
            let stand_in = stand_in.iter().map(|wanted| vec![wanted.unit.name.clone()]);
            let restarts = units.iter().cloned().map(Step::Restart);
            let steps = stand_in.clone().map(Step::Start).chain(restarts).chain(stand_in.map(Step::Stop));
            Sequence {
                steps: steps.collect(),
                recovery_time: RECOVERY_TIME_WITH_NEW_DEPENDENCIES,
                ..Sequence::default()
            }
        };
        let stand_ins = services.values().flat_map(|service| &service.stand_in);
        Self::with_sequences(
            services.iter().map(|(name, service)| (name.clone(), sequence(service))).collect(),
            stand_ins.filter(|wanted| !wanted.is_stored).map(|wanted| wanted.unit.name.clone()).collect(),
            timeout,
        )
    }

    /// Destroys units, each service before those on which it depends.
    pub fn stop(units: impl Iterator<Item = String>, revision: Option<&Revision>, timeout: Duration) -> Self {
        Self::dependents_first(units, Step::Stop, revision, timeout)
    }

    /// Like [`Rollout::stop`], but the units stay on their machines.
    pub fn suspend(
        units: impl Iterator<Item = String>,
        revision: Option<&Revision>,
        timeout: Duration,
    ) -> Self {
        Self::dependents_first(units, Step::Suspend, revision, timeout)
    }

    /// Starts units that the table already has, each service after those on which it depends.
    pub fn resume(
        units: impl Iterator<Item = String>,
        revision: Option<&Revision>,
        timeout: Duration,
    ) -> Self {
        let states = revision.map_or_default(|revision| revision.services.clone());
        let sequences = by_service(units).into_iter().map(|(name, units)| {
            let sequence = Sequence {
                steps: [Step::Resume(units)].into(),
                depends_on: dependencies(&states, &name),
                is_new: true,
                recovery_time: RECOVERY_TIME_WITH_NEW_DEPENDENCIES,
                ..Sequence::default()
            };
            (name, sequence)
        });
        Self::with_sequences(sequences.collect(), BTreeSet::new(), timeout)
    }

    fn dependents_first(
        units: impl Iterator<Item = String>,
        step: fn(Vec<String>) -> Step,
        revision: Option<&Revision>,
        timeout: Duration,
    ) -> Self {
        let states = revision.map_or_default(|revision| revision.services.clone());
        let sequences = by_service(units).into_iter().map(|(name, units)| {
            // The service between two others may have no units here.
            let dependents = states.keys().filter(|other| {
                **other != name && with_dependencies(std::slice::from_ref(*other), &states).contains(&name)
            });
            let depends_on = dependents.map(|other| (other.clone(), Condition::Ready)).collect();
            (name, Sequence { steps: [step(units)].into(), depends_on, ..Sequence::default() })
        });
        Self::with_sequences(sequences.collect(), BTreeSet::new(), timeout)
    }
}
