//! One round of reconciliation: lists the containers, reads the registry, and applies the difference.
//!
//! The state that is kept between rounds avoids repeated requests and log messages. Losing it is harmless.

mod log;
mod refusals;
mod rivals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::acl::SecurityMode;
use corediscover_registration::address::is_loopback;
use corediscover_registration::confinement::{self, RegistryState, Trust};
use corediscover_registration::diff::taken;
use corediscover_registration::service::META_OWNER;
use corediscover_registration::{
    Command, DesiredService, Ownership, Registered, Rules, Service, diff, naming,
};
use tokio::time::Instant;

use self::log::{Failures, ProblemLog, describe, describe_registration};
use self::refusals::Refusals;
use self::rivals::Rivals;
use crate::engine::{Engine, Identity, Listing};
use crate::registry::{CommandError, Registry};
use crate::rules::{machine_address, ownership, rules};
use crate::{Deregister, Settings};

/// Longest interval for reading all containers again, since Docker may drop events under load.
const RESYNC_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// Interval for resending the state of a HEALTHCHECK to the agent, where it expires after five minutes.
const HEALTH_REFRESH_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct Reconciler {
    engine: Arc<dyn Engine>,
    registry: Arc<dyn Registry>,
    rules: Rules,
    trust: Trust,
    deregister: Deregister,
    cleanup: bool,
    resync: Periodic,
    health_refresh: Periodic,
    /// The last successful registration of each service, keyed by service ID.
    sent: BTreeMap<String, Service>,
    /// The value of [`Registry::token_replacements`] when `sent` was last cleared.
    token_replacements: u64,
    refusals: Refusals,
    rivals: Rivals,
    log: ProblemLog,
}

impl Reconciler {
    pub(super) fn new(
        settings: Settings,
        identity: &Identity,
        engine: Arc<dyn Engine>,
        registry: Arc<dyn Registry>,
    ) -> Self {
        let rules = rules(&settings, identity);
        Self {
            engine,
            registry,
            rules,
            trust: settings.trust,
            deregister: settings.deregister,
            cleanup: settings.cleanup,
            resync: Periodic::new(settings.resync.unwrap_or(RESYNC_INTERVAL_MAX).min(RESYNC_INTERVAL_MAX)),
            health_refresh: Periodic::new(HEALTH_REFRESH_INTERVAL),
            sent: BTreeMap::new(),
            token_replacements: 0,
            refusals: Refusals::default(),
            rivals: Rivals::default(),
            log: ProblemLog::default(),
        }
    }

    /// Runs one round and logs its problems. Returns `false` if the round should be retried soon.
    pub(super) async fn reconcile(&mut self) -> bool {
        match self.try_reconcile().await {
            Ok(is_settled) => {
                self.log.round_completed();
                is_settled
            }
            Err(error) => {
                self.log.round_aborted(&error);
                self.refusals.clear();
                false
            }
        }
    }

    async fn try_reconcile(&mut self) -> anyhow::Result<bool> {
        let now = Instant::now();
        let resync = self.resync.is_due(now);
        let refresh_health = self.health_refresh.is_due(now);

        let with_exited = self.deregister == Deregister::OnSuccess;
        let listing = self.engine.list(with_exited, resync).await?;
        if resync {
            tracing::debug!("Syncing services on {} containers", listing.containers.len());
            self.resync.mark_done(now);
        }
        // The registry is read second, so that its state is at least as recent as the list of containers.
        let state = self.registry.state().await?;
        self.reset_if_token_replaced();
        self.update_machine_address(resync).await?;

        let commands = self.plan(&listing, &state, refresh_health);
        let mut outcome = Outcome::of_listing(&listing);
        for command in commands {
            self.apply(command, &state.registered, now, &mut outcome).await;
        }
        self.refusals.keep_only(&outcome.failures);
        self.log.failures(outcome.failures);
        if outcome.needs_retry {
            return Ok(false);
        }
        if refresh_health {
            self.health_refresh.mark_done(now);
        }
        // A token that arrived during this round may reveal another address.
        Ok(self.registry.token_replacements() == self.token_replacements)
    }

    /// Causes all services to be registered again after a change of the ACL token, because the agent syncs a service
    /// and its checks with the token of their registration.
    fn reset_if_token_replaced(&mut self) {
        let replacements = self.registry.token_replacements();
        if replacements == self.token_replacements {
            return;
        }
        tracing::info!("the ACL token was replaced; registering all services again");
        self.token_replacements = replacements;
        self.sent.clear();
        self.refusals.clear();
        // If the previous token could not read the agent's address, the address came from the host name.
        self.rules.machine_address = None;
    }

    /// Looks up this machine's address while it is unknown and at every resync, unless `-ip` overrides it.
    async fn update_machine_address(&mut self, resync: bool) -> anyhow::Result<()> {
        let is_current = self.rules.machine_address.is_some() && !resync;
        if is_current || self.rules.forced_address.is_some() {
            return Ok(());
        }
        let found = machine_address(&*self.registry, &self.rules.hostname).await?;
        if found != self.rules.machine_address
            && let Some(address) = found.as_deref().filter(|address| is_loopback(address))
        {
            tracing::warn!(
                "services are registered at the agent's address {address}, which only this machine can reach; use \
                 --ip to set another address"
            );
        }
        self.rules.machine_address = found;
        Ok(())
    }

    /// Returns the commands that make the registry match the containers.
    fn plan(&mut self, listing: &Listing, state: &RegistryState, refresh_health: bool) -> Vec<Command> {
        let registered = &state.registered;
        self.rivals.detect(registered, &self.rules.hostname);
        if state.mode == SecurityMode::On {
            self.forget_replaced_services(registered);
        }
        let ownership = self.ownership(listing);
        let desired = self.desired_services(listing, state, &ownership);
        self.log.takeovers(taken(registered, &self.sent, &ownership).map(str::to_owned).collect());
        diff(&desired, registered, &self.sent, &ownership, refresh_health)
    }

    /// Forgets the services that have lost their owner ID, so that they are not removed with their containers. An
    /// agent in secure mode always stores metadata, so someone else must have replaced them.
    fn forget_replaced_services(&mut self, registered: &Registered) {
        self.sent.retain(|id, _| {
            registered.services.get(id).is_none_or(|service| service.meta.contains_key(META_OWNER))
        });
    }

    /// Determines which registered services this round may change or remove.
    fn ownership(&self, listing: &Listing) -> Ownership {
        let failed = listing
            .containers
            .iter()
            .filter(|container| self.deregister == Deregister::OnSuccess && container.state.is_failure());
        let running = listing.containers.iter().filter(|container| container.state.offers_services());
        Ownership {
            others: self.rivals.owners().clone(),
            // Cleanup removes services without our owner id if no running container has their name. Skip it
            // while a container cannot be inspected or listed, because that name is then unknown.
            cleanup: self.cleanup && listing.unreadable.is_empty() && listing.unanswered.is_none(),
            only_units: listing.unanswered.is_some(),
            kept_containers: failed
                .map(|container| container.short_id().to_owned())
                .chain(listing.unreadable.keys().cloned())
                .collect(),
            running_names: running.map(|container| container.name.clone()).collect(),
            ..ownership(&self.rules)
        }
    }

    /// Returns the containers' services as far as the registry allows and supports them, and logs the remarks about
    /// the containers.
    fn desired_services(
        &mut self,
        listing: &Listing,
        state: &RegistryState,
        ownership: &Ownership,
    ) -> BTreeMap<String, DesiredService> {
        let confined = || confinement::wanted(&listing.containers, &self.rules, self.trust, state, ownership);
        let (desired, remarks) = if state.mode == SecurityMode::On {
            confined()
        } else {
            naming::wanted(&listing.containers, &self.rules)
        };
        if state.mode == SecurityMode::Audit {
            let (_, confined_remarks) = confined();
            self.log.audit_remarks(&confined_remarks - &remarks);
        }
        self.log.remarks(remarks);
        if self.registry.has_checks() {
            return desired;
        }
        desired.into_iter().filter_map(|(id, service)| Some((id, service.without_checks()?))).collect()
    }

    /// Sends a command to the registry unless it is certain to fail, and adds any failure to `outcome`.
    async fn apply(
        &mut self,
        command: Command,
        registered: &Registered,
        now: Instant,
        outcome: &mut Outcome,
    ) {
        // A service that could not be registered cannot be put into maintenance.
        if let Command::Pause { id, .. } = &command
            && outcome.failures.contains_key(&describe_registration(id))
            && !registered.services.contains_key(id)
        {
            return;
        }
        let operation = describe(&command);
        if let Some(reason) = self.refusals.reason(&operation, &command, now) {
            outcome.failures.insert(operation, reason.to_owned());
            return;
        }
        match self.registry.carry_out(&command).await {
            Ok(()) => self.record_success(command, registered),
            Err(CommandError::Refused(error)) => {
                let reason = format!("{error}; not trying again until the container or the agent changes");
                self.refusals.add(operation.clone(), &command, reason.clone(), now);
                outcome.failures.insert(operation, reason);
            }
            Err(CommandError::Failed(error)) => outcome.add_transient(operation, &error),
        }
    }

    fn record_success(&mut self, command: Command, registered: &Registered) {
        match command {
            Command::Register(desired) => {
                let id = &desired.service.id;
                let verb = if self.sent.contains_key(id) { "refreshed" } else { "added" };
                tracing::info!("{verb}: {} {id}", desired.container);
                self.sent.insert(id.clone(), desired.service);
            }
            Command::Deregister { id, container } => {
                if let Some(container) = container {
                    tracing::info!("removed: {container} {id}");
                } else {
                    tracing::info!("dangling: {id}");
                    tracing::info!("{id} removed");
                }
                self.sent.remove(&id);
                self.rivals.record_removal(id, registered, &self.rules.owner);
            }
            Command::UpdateCheck { id, status, .. } => tracing::debug!("{}: {id}", status.as_str()),
            Command::RemoveCheck { id } => tracing::debug!("removed check: {id}"),
            Command::Pause { id, why } => tracing::info!("hidden: {id}, because {}", why.reason()),
            Command::Resume { id } => tracing::info!("resumed: {id}"),
        }
    }
}

/// The failures of a round that ran to its end.
#[derive(Default)]
struct Outcome {
    failures: Failures,
    needs_retry: bool,
}

impl Outcome {
    /// Collects the failures to list and inspect the containers.
    fn of_listing(listing: &Listing) -> Self {
        let mut outcome = Self::default();
        for (id, error) in &listing.unreadable {
            outcome.add_transient(format!("inspection of {id}"), error);
        }
        if let Some(error) = &listing.unanswered {
            let message = format!("{error}; services are left unchanged until the containers can be listed");
            outcome.failures.insert("listing of the containers".to_owned(), message);
        }
        outcome
    }

    /// Adds a failure that an early retry may resolve.
    fn add_transient(&mut self, operation: String, error: &str) {
        self.failures.insert(operation, format!("{error}; trying again"));
        self.needs_retry = true;
    }
}

/// The schedule of work that is due in the first round, and then one interval after it was last done.
struct Periodic {
    interval: Duration,
    last_done: Option<Instant>,
}

impl Periodic {
    fn new(interval: Duration) -> Self {
        Self { interval, last_done: None }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.last_done.is_none_or(|last| now - last >= self.interval)
    }

    fn mark_done(&mut self, now: Instant) {
        self.last_done = Some(now);
    }
}
