//! Registers and removes services and checks on disk and in memory. A rejected registration leaves nothing
//! behind.
//!
//! A new service is published while its file is being written, and withdrawn if the write fails. This makes
//! it discoverable two fsyncs earlier. Everything else is written to disk first.

use std::collections::BTreeSet;
use std::sync::Arc;

use corediscover_agent_core::handle::{LocalError, Maintenance};
use corediscover_base::secret::Secret;
use corediscover_catalog::health::maintenance_id;
use corediscover_catalog::state::{Check, Service};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_registration::service::META_OWNER;

use super::state::{Source, State};
use super::store::{CheckOrigin, CheckRecord, Loaded, ServiceRecord};
use super::{Shared, check_id_of};

/// API registrations that the configuration has replaced. They must be removed from disk, or they would
/// reappear when the configuration drops them.
#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// The services whose files contain replaced registrations.
    pub(super) services: BTreeSet<String>,
    /// Node checks, which have their own files.
    checks: BTreeSet<String>,
}

impl Replaced {
    /// Records a check that the configuration is about to replace.
    pub(super) fn note_check(&mut self, state: &State, check_id: &str) {
        let is_of_client = state
            .check(check_id)
            .is_some_and(|check| check.source == Source::Client && check.origin.is_registered());
        let Some(row) = state.owned.checks.get(check_id).filter(|_| is_of_client) else { return };
        if row.is_node_level() {
            self.checks.insert(check_id.to_owned());
        } else {
            self.services.insert(row.service_id.clone());
        }
    }
}

impl Shared {
    pub(super) fn register_service(&self, registration: ServiceRegistration) -> Result<(), LocalError> {
        let ServiceRegistration { service, mut checks, replace_existing_checks, token } = registration;
        self.refuse_commands(&checks)?;
        for check in &mut checks {
            check.service_id.clone_from(&service.id);
        }
        let listed: BTreeSet<&str> = checks.iter().map(|check| check.check_id.as_str()).collect();
        let moved = self.checks_elsewhere(&service.id, &checks);
        let service_id = service.id.clone();
        let now = self.now();
        let (before, record_before, record) = {
            let mut state = self.state.lock();
            let before = state.capture(&service_id, &listed);
            let record_before = state.present_service_record(&service_id);
            let mut surplus = state.checks_of(&service_id);
            // A container's checks must not judge a service that has taken over its id. Nobody would remove them.
            let is_of_registrator = |service: &Service| service.meta.contains_key(META_OWNER);
            let is_takeover = !is_of_registrator(&service)
                && state.owned.services.get(&service_id).is_some_and(|old| is_of_registrator(old));
            // Keep the maintenance check: maintenance ends only when it is explicitly disabled.
            surplus.retain(|id| {
                (replace_existing_checks || is_takeover)
                    && !listed.contains(id.as_str())
                    && *id != maintenance_id(&service_id)
            });
            for check_id in surplus.iter().chain(moved.iter().map(|row| &row.check_id)) {
                state.remove_check(check_id);
            }
            state.put_service(service, token, Source::Client);
            state.dirty.registered.insert(service_id.clone());
            for check in checks {
                state.put_check(check, Source::Client, false, now);
            }
            (before, record_before, state.present_service_record(&service_id))
        };
        // Sync the catalog concurrently with the disk write: both are slow, and failures are rare.
        self.publish();
        if record != record_before
            && let Err(error) = self.write_service_record(&record)
        {
            self.state.lock().put_back(&service_id, before);
            self.publish();
            self.undo_service_record(&service_id);
            return Err(error);
        }
        // The moved checks are already gone from memory, so one write per service file removes all of them.
        let mut rewritten = BTreeSet::new();
        for row in moved.iter().filter(|row| row.is_node_level() || rewritten.insert(row.service_id.clone()))
        {
            self.forget_elsewhere(row);
        }
        Ok(())
    }

    /// Returns the checks with these ids that currently belong to another service or to the node. As in
    /// Consul, the new registration takes them over. Logs a warning, because the other service then appears
    /// healthy without them.
    fn checks_elsewhere(&self, service_id: &str, checks: &[CheckRegistration]) -> Vec<Arc<Check>> {
        let state = self.state.lock();
        let present = checks.iter().filter_map(|check| state.owned.checks.get(&check.check_id));
        let moved: Vec<Arc<Check>> = present.filter(|row| row.service_id != service_id).cloned().collect();
        for row in &moved {
            warn_of_shared_id(&row.check_id, &row.service_id, service_id);
        }
        moved
    }

    /// Removes a check that has moved from the file of its old service. If that fails, the check is in two files, and
    /// the next start still loads it only once.
    fn forget_elsewhere(&self, row: &Check) {
        if let Err(error) = self.put_without(row) {
            tracing::warn!("check {} has moved, but is still in its old file: {error}", row.check_id);
        }
    }

    pub(super) fn deregister_service(&self, service_id: &str) -> Result<(), LocalError> {
        if !self.state.lock().owned.services.contains_key(service_id) {
            return Err(LocalError::UnknownService(service_id.to_owned()));
        }
        let nothing = ServiceRecord {
            service_id: service_id.to_owned(),
            service: None,
            checks: Vec::new(),
            token: Secret::default(),
        };
        self.put_service_record(&nothing)?;
        self.state.lock().remove_service(service_id);
        Ok(())
    }

    /// Removes the replaced registrations from disk.
    pub(super) fn forget_replaced(&self, replaced: &Replaced) {
        for service_id in &replaced.services {
            let present = self.state.lock().present_service_record(service_id);
            warn_if_kept(service_id, self.write_service_record(&present));
        }
        for check_id in &replaced.checks {
            warn_if_kept(check_id, self.put_check_record(check_id, None));
        }
    }

    /// Like [`Shared::forget_replaced`], at startup before the checks are loaded. Also removes checks whose
    /// service is gone. The maintenance mode of missing services and currently disallowed script checks stay
    /// on disk, although they are not loaded.
    pub(super) fn forget_loaded(&self, loaded: &mut Loaded) {
        let is_replaced = |check: &CheckOrigin| {
            let id = check_id_of(check);
            check.is_registered() && self.state.lock().check(&id).is_some()
        };
        for record in &mut loaded.services {
            let before = record.clone();
            let source = self.state.lock().service_source(&record.service_id);
            if source == Some(Source::Configuration) {
                (record.service, record.token) = (None, Secret::default());
            }
            record.checks.retain(|check| {
                let is_lost = source.is_none() && check.is_registered();
                if is_lost {
                    let (id, service_id) = (check_id_of(check), &before.service_id);
                    tracing::warn!("removing check {id}: its service {service_id} no longer exists");
                }
                !is_lost && !is_replaced(check)
            });
            if *record != before {
                warn_if_kept(&record.service_id, self.write_service_record(record));
            }
        }
        loaded.checks.retain(|record| {
            let is_replaced = is_replaced(&record.check);
            if is_replaced {
                let id = check_id_of(&record.check);
                warn_if_kept(&id, self.put_check_record(&id, None));
            }
            !is_replaced
        });
    }

    /// Rejects script checks unless the local configuration allows them, because they let any API client run
    /// arbitrary commands.
    fn refuse_commands(&self, checks: &[CheckRegistration]) -> Result<(), LocalError> {
        let runs_command = |check: &CheckRegistration| check.definition.kind.runs_command();
        if !self.remote_commands && checks.iter().any(runs_command) {
            return Err(LocalError::ScriptsDisabled);
        }
        Ok(())
    }

    pub(super) fn register_check(&self, check: CheckRegistration) -> Result<(), LocalError> {
        self.refuse_commands(std::slice::from_ref(&check))?;
        let has_home =
            check.service_id.is_empty() || self.state.lock().owned.services.contains_key(&check.service_id);
        if !has_home {
            return Err(LocalError::UnknownServiceOfCheck(check.service_id));
        }
        let moved = self.checks_elsewhere(&check.service_id, std::slice::from_ref(&check));
        self.put_origin(
            &check.check_id,
            &check.service_id,
            CheckOrigin::Registered(Box::new(check.clone())),
        )?;
        for row in &moved {
            self.forget_elsewhere(row);
        }
        let now = self.now();
        let mut state = self.state.lock();
        for row in &moved {
            state.remove_check(&row.check_id);
        }
        state.put_check(check, Source::Client, false, now);
        Ok(())
    }

    pub(super) fn deregister_check(&self, check_id: &str) -> Result<(), LocalError> {
        let row = self.state.lock().owned.checks.get(check_id).cloned();
        let Some(row) = row else { return Err(LocalError::UnknownCheck(check_id.to_owned())) };
        self.put_without(&row)?;
        self.state.lock().remove_check(check_id);
        Ok(())
    }

    pub(super) fn maintain(&self, maintenance: &Maintenance) -> Result<(), LocalError> {
        let service_id = maintenance.service_id.as_deref().unwrap_or_default();
        let check_id = maintenance_id(service_id);
        let is_on = {
            let state = self.state.lock();
            if maintenance.service_id.is_some() && !state.owned.services.contains_key(service_id) {
                return Err(LocalError::UnknownService(service_id.to_owned()));
            }
            state.owned.checks.contains_key(&check_id)
        };
        if is_on == maintenance.enable {
            return Ok(());
        }
        if !maintenance.enable {
            return self.deregister_check(&check_id);
        }
        let reason = maintenance.reason.clone();
        let origin = CheckOrigin::Maintenance { service_id: service_id.to_owned(), reason };
        self.put_origin(&check_id, service_id, origin)?;
        self.state.lock().put_maintenance(service_id, &maintenance.reason);
        Ok(())
    }

    /// Writes a check to its service's file, or to a file of its own.
    fn put_origin(&self, check_id: &str, service_id: &str, origin: CheckOrigin) -> Result<(), LocalError> {
        if service_id.is_empty() {
            return self.put_check_record(check_id, Some(&CheckRecord { check: origin }));
        }
        let record = {
            let mut record = self.state.lock().present_service_record(service_id);
            record.checks.retain(|check| check_id_of(check) != check_id);
            record.checks.push(origin);
            record
        };
        self.put_service_record(&record)
    }

    /// Removes a check from its service's file, or removes its own file.
    fn put_without(&self, row: &Check) -> Result<(), LocalError> {
        if row.is_node_level() {
            return self.put_check_record(&row.check_id, None);
        }
        let mut record = self.state.lock().present_service_record(&row.service_id);
        record.checks.retain(|check| check_id_of(check) != row.check_id);
        self.put_service_record(&record)
    }

    fn put_service_record(&self, record: &ServiceRecord) -> Result<(), LocalError> {
        self.write_service_record(record).inspect_err(|_| self.undo_service_record(&record.service_id))
    }

    fn write_service_record(&self, record: &ServiceRecord) -> Result<(), LocalError> {
        let Some(store) = &self.store else { return Ok(()) };
        store.put_service(record).map_err(|error| LocalError::Persist(format!("{error:#}")))
    }

    /// Rewrites a service's file from memory after a failed write, which may still have replaced the file.
    fn undo_service_record(&self, service_id: &str) {
        let Some(store) = &self.store else { return };
        let present = self.state.lock().present_service_record(service_id);
        undo(store.put_service(&present), service_id);
    }

    fn put_check_record(&self, check_id: &str, record: Option<&CheckRecord>) -> Result<(), LocalError> {
        let Some(store) = &self.store else { return Ok(()) };
        store.put_check(check_id, record).map_err(|error| {
            let present = self.state.lock().present_check_record(check_id);
            undo(store.put_check(check_id, present.as_ref()), check_id);
            LocalError::Persist(format!("{error:#}"))
        })
    }
}

/// Warns that two services, or one and the node, have a check with the same id.
pub(super) fn warn_of_shared_id(check_id: &str, before: &str, now: &str) {
    let owner = |id: &str| if id.is_empty() { "the node".to_owned() } else { format!("the service {id:?}") };
    tracing::warn!(
        "the check id {check_id:?} is used twice: it belonged to {} and now belongs to {}. Use unique check ids",
        owner(before),
        owner(now)
    );
}

fn warn_if_kept(id: &str, removed: Result<(), LocalError>) {
    if let Err(error) = removed {
        tracing::warn!("cannot remove an old registration of {id} from disk, so it may reappear: {error}");
    }
}

fn undo(undone: anyhow::Result<()>, id: &str) {
    if let Err(error) = undone {
        tracing::error!("the file of {id} may still contain a rejected registration: {error:#}");
    }
}
