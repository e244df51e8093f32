//! The services and checks in memory, their sources, and the changes that the catalog does not have yet.
//!
//! Pure data: files, time and tasks are handled by the callers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{ProbeOrder, ProbeOrders};
use corediscover_base::names::hidden_from_dns;
use corediscover_base::secret::Secret;
use corediscover_catalog::api::mesh::{KIND_HAS_NO_EFFECT, is_proxy_kind};
use corediscover_catalog::health::{CheckDefinition, CheckKind, Ttl, maintenance_check};
use corediscover_catalog::state::{Check, Service, SharedTags, Status};
use corediscover_catalog::sync::{CheckRegistration, Owned, check_row};

use super::alias_tokens::AliasTokens;
use super::groups::Groups;
use super::store::{CheckOrigin, CheckRecord, ServiceRecord};

/// The number of times that a new output of a failing check is synchronised at once after the check was registered or
/// changed its status. The cause often changes while a service starts, from a refused connection to an HTTP error.
const PROMPT_OUTPUTS: u8 = 3;

/// Where a registration came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// Registered through the HTTP API, and saved on disk.
    Client,
    /// A configuration file, which is read again at each start.
    Configuration,
}

#[derive(Debug, Clone)]
pub(super) struct LocalCheck {
    pub(super) origin: CheckOrigin,
    pub(super) source: Source,
    pub(super) generation: u64,
    pub(super) ttl: Option<Ttl>,
    /// Time since which the check has been critical without interruption.
    pub(super) critical_since: Option<Duration>,
    /// When a deferred output-only change is due for synchronisation.
    pub(super) output_due: Option<Duration>,
    /// How many of the [`PROMPT_OUTPUTS`] are left.
    prompt_outputs: u8,
}

impl LocalCheck {
    pub(super) fn definition(&self) -> Option<&CheckDefinition> {
        match &self.origin {
            CheckOrigin::Registered(registration) => Some(&registration.definition),
            CheckOrigin::Maintenance { .. } => None,
        }
    }
}

/// Changes that are not in the catalog yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Dirty {
    pub(super) all: bool,
    pub(super) services: BTreeSet<String>,
    pub(super) checks: BTreeSet<String>,
    /// Services that a client registered or whose tags a reload changed. Their tags take precedence over
    /// those in the catalog.
    pub(super) registered: BTreeSet<String>,
}

impl Dirty {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A service and its checks before a change, for rollback.
#[derive(Debug)]
pub(super) struct Rollback {
    service: Option<(Arc<Service>, Source)>,
    token: Secret,
    checks: Vec<(Arc<Check>, LocalCheck)>,
    /// Ids of the checks in the registration, whichever service they belonged to.
    named: Vec<String>,
}

/// The local services and checks. All times are measured from the start of the agent.
#[derive(Debug, Default)]
pub(super) struct State {
    node: String,
    pub(super) owned: Owned,
    sources: BTreeMap<String, Source>,
    /// The configured tags of each service, by service id. The tags in the catalog may differ.
    pub(super) configured_tags: BTreeMap<String, Vec<String>>,
    /// The tags that the checks of each service share, by service id.
    pub(super) shared_tags: BTreeMap<String, SharedTags>,
    /// ACL tokens of services, by service id.
    tokens: BTreeMap<String, Secret>,
    pub(super) checks: BTreeMap<String, LocalCheck>,
    /// Check ids by service id. Node checks are under the empty id.
    pub(super) checks_by_service: Groups,
    /// Service ids by service name.
    pub(super) services_by_name: Groups,
    /// No TTL expires and no deferred output is due before this time.
    pub(super) next_deadline: Option<Duration>,
    /// Maintenance checks of services that were deregistered while in maintenance mode, by service id. If
    /// such a service registers again, it is put back into maintenance mode.
    pub(super) suspended: BTreeMap<String, CheckOrigin>,
    /// The local service that each alias check targets, by check id.
    pub(super) aliases: BTreeMap<String, String>,
    /// Whether the alias checks must be re-evaluated.
    pub(super) aliases_due: bool,
    pub(super) alias_tokens: AliasTokens,
    discards_output: bool,
    pub(super) orders: ProbeOrders,
    pub(super) dirty: Dirty,
    /// Whether changes taken from `dirty` are being written to the catalog.
    pub(super) is_syncing: bool,
    /// Whether the check states differ from those on disk.
    pub(super) unsaved: bool,
    generations: u64,
}

impl State {
    pub(super) fn new(node: &str, discards_output: bool) -> Self {
        Self { node: node.to_owned(), discards_output, ..Self::default() }
    }

    /// Takes the changes that the next round of a sync has to write.
    pub(super) fn take_dirty(&mut self) -> Dirty {
        self.is_syncing = !self.dirty.is_empty();
        std::mem::take(&mut self.dirty)
    }

    pub(super) fn service_source(&self, service_id: &str) -> Option<Source> {
        self.sources.get(service_id).copied()
    }

    pub(super) fn check(&self, check_id: &str) -> Option<&LocalCheck> {
        self.checks.get(check_id)
    }

    /// The ids of a service's checks, or of the node's checks if `service_id` is empty.
    pub(super) fn checks_of(&self, service_id: &str) -> Vec<String> {
        self.checks_by_service.members(service_id).cloned().collect()
    }

    /// The rows of the checks that [`State::checks_of`] lists.
    pub(super) fn check_rows_of<'a>(&'a self, service_id: &str) -> impl Iterator<Item = &'a Arc<Check>> {
        self.checks_by_service.members(service_id).filter_map(|id| self.owned.checks.get(id))
    }

    /// The content of a service's file.
    pub(super) fn present_service_record(&self, service_id: &str) -> ServiceRecord {
        let on_disk = self.service_source(service_id) == Some(Source::Client);
        let service = self.owned.services.get(service_id).filter(|_| on_disk);
        let checks = self.checks_of(service_id);
        let checks = checks.iter().filter_map(|id| self.checks.get(id));
        let checks = checks.filter(|check| check.source == Source::Client).map(|check| &check.origin);
        ServiceRecord {
            service_id: service_id.to_owned(),
            service: service.map(|service| Service::clone(service)),
            checks: checks.chain(self.suspended.get(service_id)).cloned().collect(),
            token: self.tokens.get(service_id).filter(|_| on_disk).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn present_check_record(&self, check_id: &str) -> Option<CheckRecord> {
        let check = self.checks.get(check_id).filter(|check| check.source == Source::Client)?;
        Some(CheckRecord { check: check.origin.clone() })
    }

    /// The token with which a service is written to the catalog. It may be empty.
    pub(super) fn token_of_service(&self, service_id: &str) -> (Secret, Source) {
        let source = self.service_source(service_id).unwrap_or(Source::Client);
        (self.tokens.get(service_id).cloned().unwrap_or_default(), source)
    }

    /// Like [`State::token_of_service`], for a check. `None` for a maintenance check, which needs no token.
    pub(super) fn token_of_check(&self, check_id: &str) -> Option<(Secret, Source)> {
        let check = self.checks.get(check_id)?;
        let CheckOrigin::Registered(registration) = &check.origin else { return None };
        if registration.token.is_empty() && !registration.service_id.is_empty() {
            return Some(self.token_of_service(&registration.service_id));
        }
        Some((registration.token.clone(), check.source))
    }

    /// Like [`State::token_of_check`], but a check from the API does not inherit from a configured service.
    pub(super) fn own_token_of_check(&self, check_id: &str) -> Option<(Secret, Source)> {
        let source = self.checks.get(check_id)?.source;
        self.token_of_check(check_id)
            .map(|token| if token.1 == source { token } else { (Secret::default(), source) })
    }

    /// Saves a service with its checks, and the checks in `named`, for [`State::put_back`].
    pub(super) fn capture(&self, service_id: &str, named: &BTreeSet<&str>) -> Rollback {
        let mut ids: BTreeSet<String> = self.checks_of(service_id).into_iter().collect();
        ids.extend(named.iter().map(|id| (*id).to_owned()));
        let check = |id: &String| Some((self.owned.checks.get(id)?.clone(), self.checks.get(id)?.clone()));
        Rollback {
            service: self.owned.services.get(service_id).cloned().zip(self.service_source(service_id)),
            token: self.tokens.get(service_id).cloned().unwrap_or_default(),
            checks: ids.iter().filter_map(check).collect(),
            named: named.iter().map(|id| (*id).to_owned()).collect(),
        }
    }

    /// Restores a service to an earlier state.
    pub(super) fn put_back(&mut self, service_id: &str, before: Rollback) {
        let Rollback { service, token, checks, named } = before;
        for check_id in &named {
            self.remove_check(check_id);
        }
        if service.is_none() {
            self.suspend_maintenance(service_id);
        }
        self.remove_service(service_id);
        if let Some((service, source)) = service {
            self.put_service(Arc::unwrap_or_clone(service), token, source);
        }
        for (row, check) in checks {
            if let Some(definition) = check.definition().filter(|definition| definition.kind.is_probed()) {
                let order =
                    ProbeOrder { generation: check.generation, definition: definition.clone(), soon: true };
                Arc::make_mut(&mut self.orders).insert(row.check_id.clone(), Arc::new(order));
            }
            self.insert(Arc::unwrap_or_clone(row), check);
        }
    }

    pub(super) fn put_service(&mut self, service: Service, token: Secret, source: Source) {
        let id = service.id.clone();
        let is_new = self.owned.services.get(&id).is_none_or(|known| known.name != service.name);
        if let (true, Some(reason)) = (is_new, hidden_from_dns(&service.name)) {
            tracing::warn!(
                service = service.name,
                "Service name will not be discoverable via DNS due to {reason}"
            );
        }
        if is_proxy_kind(&service.kind)
            && self.owned.services.get(&id).is_none_or(|old| old.kind != service.kind)
        {
            tracing::warn!(service = service.name, kind = service.kind, "{KIND_HAS_NO_EFFECT}");
        }
        self.sources.insert(id.clone(), source);
        if token.is_empty() {
            self.tokens.remove(&id);
        } else {
            self.tokens.insert(id.clone(), token);
        }
        self.aliases_due = true;
        self.dirty.services.insert(id.clone());
        if let Some(old) = self.owned.services.get(&id) {
            self.services_by_name.remove(&old.name, &id);
        }
        self.services_by_name.insert(&service.name, &id);
        self.owned.services.insert(id.clone(), Arc::new(service));
        self.share_with_checks(&id);
        self.resume_maintenance(&id);
    }

    pub(super) fn remove_service(&mut self, service_id: &str) {
        for check_id in self.checks_of(service_id) {
            self.remove_check(&check_id);
        }
        if let Some(old) = self.owned.services.remove(service_id) {
            self.services_by_name.remove(&old.name, service_id);
        }
        self.shared_tags.remove(service_id);
        self.sources.remove(service_id);
        self.tokens.remove(service_id);
        self.aliases_due = true;
        self.dirty.services.insert(service_id.to_owned());
    }

    pub(super) fn put_check(
        &mut self,
        mut registration: CheckRegistration,
        source: Source,
        soon: bool,
        now: Duration,
    ) {
        // Treat an alias of this node as local. Resolved through the catalog, it would depend on itself and
        // never pass.
        if let CheckKind::Alias { node, .. } = &mut registration.definition.kind
            && node.eq_ignore_ascii_case(&self.node)
        {
            node.clear();
        }
        let id = registration.check_id.clone();
        let known = self.owned.checks.get(&id).cloned();
        let row = check_row(&registration, None, &self.node, known.as_deref());
        let before = self.checks.get(&id);
        let is_same = before.and_then(LocalCheck::definition) == Some(&registration.definition);
        let generation = match before {
            Some(before) if is_same => before.generation,
            _ => {
                self.generations += 1;
                self.generations
            }
        };
        let ttl = match registration.definition.kind {
            CheckKind::Ttl { ttl } => Some(Ttl::start(ttl, row.status, now)),
            _ => None,
        };
        let orders = Arc::make_mut(&mut self.orders);
        if !registration.definition.kind.is_probed() {
            orders.remove(&id);
        } else if !is_same {
            let definition = registration.definition.clone();
            orders.insert(id.clone(), Arc::new(ProbeOrder { generation, definition, soon }));
        }
        let check = LocalCheck {
            // As in Consul, restart the critical timer: a service that registers again has usually just been
            // started.
            critical_since: before.and_then(|before| before.critical_since).map(|_| now),
            output_due: before.and_then(|before| before.output_due),
            prompt_outputs: before.filter(|_| is_same).map_or(PROMPT_OUTPUTS, |before| before.prompt_outputs),
            origin: CheckOrigin::Registered(Box::new(registration)),
            source,
            generation,
            ttl,
        };
        self.insert(row, check);
    }

    pub(super) fn put_maintenance(&mut self, service_id: &str, reason: &str) {
        let mut row = maintenance_check(service_id, reason);
        row.node.clone_from(&self.node);
        self.generations += 1;
        let check = LocalCheck {
            origin: CheckOrigin::Maintenance { service_id: service_id.to_owned(), reason: reason.to_owned() },
            source: Source::Client,
            generation: self.generations,
            ttl: None,
            critical_since: None,
            output_due: None,
            prompt_outputs: 0,
        };
        self.insert(row, check);
    }

    fn insert(&mut self, mut row: Check, check: LocalCheck) {
        if let Some(service) = self.owned.services.get(&row.service_id) {
            row.service_name.clone_from(&service.name);
            row.service_tags = self.shared_tags.get(&service.id).cloned().unwrap_or_default();
        }
        let id = row.check_id.clone();
        match check.definition().and_then(|definition| definition.kind.own_alias()) {
            Some(service) => _ = self.aliases.insert(id.clone(), service.to_owned()),
            None => _ = self.aliases.remove(&id),
        }
        self.aliases_due = true;
        self.dirty.checks.insert(id.clone());
        if let Some(old) = self.owned.checks.get(&id) {
            self.checks_by_service.remove(&old.service_id, &id);
        }
        self.checks_by_service.insert(&row.service_id, &id);
        self.owned.checks.insert(id.clone(), Arc::new(row));
        self.checks.insert(id.clone(), check);
        self.note_deadlines(&id);
        self.unsaved = true;
    }

    pub(super) fn remove_check(&mut self, check_id: &str) {
        if self.checks.remove(check_id).is_none() {
            return;
        }
        if let Some(old) = self.owned.checks.remove(check_id) {
            self.checks_by_service.remove(&old.service_id, check_id);
        }
        self.aliases.remove(check_id);
        self.aliases_due = true;
        Arc::make_mut(&mut self.orders).remove(check_id);
        self.dirty.checks.insert(check_id.to_owned());
        self.unsaved = true;
    }

    /// Sets a check's status. An output-only change is deferred by `output_delay`, except for the
    /// [`PROMPT_OUTPUTS`].
    pub(super) fn update(
        &mut self,
        check_id: &str,
        status: Status,
        output: String,
        output_delay: Duration,
        now: Duration,
    ) {
        let output = if self.discards_output { String::new() } else { output };
        let (Some(row), Some(check)) = (self.owned.checks.get_mut(check_id), self.checks.get_mut(check_id))
        else {
            return;
        };
        match status {
            Status::Critical => _ = check.critical_since.get_or_insert(now),
            Status::Passing | Status::Warning => check.critical_since = None,
        }
        if row.status == status && row.output == output {
            return;
        }
        let is_prompt = status != Status::Passing && check.prompt_outputs > 0;
        let is_deferred = row.status == status && !is_prompt && !output_delay.is_zero();
        check.prompt_outputs =
            if row.status == status { check.prompt_outputs.saturating_sub(1) } else { PROMPT_OUTPUTS };
        // An alias of a passing check has a fixed output, so output changes of a passing check do not affect
        // aliases.
        self.aliases_due |= row.status != status || status != Status::Passing;
        let row = Arc::make_mut(row);
        row.status = status;
        row.output = output;
        if is_deferred {
            // Do not save the output until it is due: the output of thousands of checks may change on every
            // run.
            check.output_due.get_or_insert(now.saturating_add(output_delay));
            self.note_deadlines(check_id);
        } else {
            check.output_due = None;
            self.unsaved = true;
            self.dirty.checks.insert(check_id.to_owned());
        }
    }

    /// Applies a client's update of a TTL check. Returns whether the check had expired, or `None` if there is
    /// no such TTL check.
    pub(super) fn report_ttl(
        &mut self,
        check_id: &str,
        status: Status,
        output: &str,
        output_max: usize,
        output_delay: Duration,
        now: Duration,
    ) -> Option<bool> {
        let check = self.checks.get_mut(check_id)?;
        let output_max = check.definition().map_or(output_max, |own| own.output_max(output_max));
        let ttl = check.ttl.as_mut()?;
        let had_expired = ttl.expires().is_none();
        let output = ttl.report(status, output, output_max, now);
        self.update(check_id, status, output, output_delay, now);
        self.note_deadlines(check_id);
        self.unsaved = true;
        Some(had_expired)
    }

    /// Restores a check's status after a restart.
    pub(super) fn restore(&mut self, check_id: &str, status: Status, output: &str, now: Duration) {
        let (Some(row), Some(check)) = (self.owned.checks.get_mut(check_id), self.checks.get_mut(check_id))
        else {
            return;
        };
        if matches!(check.origin, CheckOrigin::Maintenance { .. }) {
            return;
        }
        let row = Arc::make_mut(row);
        row.status = status;
        output.clone_into(&mut row.output);
        if let Some(ttl) = &mut check.ttl {
            ttl.report(status, output, usize::MAX, now);
        }
        self.note_deadlines(check_id);
    }
}
