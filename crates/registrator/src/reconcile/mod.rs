//! One round of the registrator: compares containers with registered services, corrects the difference, and logs
//! changes.
//!
//! Remembers what it has sent and logged, to avoid repetition. Losing this state is harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_model::acl::SecurityMode;
use corediscover_model::registration::address::is_loopback;
use corediscover_model::registration::confinement::{self, RegistryState, Trust};
use corediscover_model::registration::diff::taken;
use corediscover_model::registration::service::META_OWNER;
use corediscover_model::registration::{
    Command, DesiredService, Ownership, Registered, Remark, Rules, Service, diff, naming,
};
use tokio::time::Instant;

use super::engine::{Engine, Identity, Listing};
use super::refusals::Refusals;
use super::registry::{CommandError, Registry};
use super::rules::{machine_address, ownership, rules};
use super::{Deregister, READ_AFRESH_INTERVAL, Settings, told};

/// Interval for resending the state of a HEALTHCHECK to the agent, where it expires after five minutes.
const HEALTH_REPEAT_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct Reconciler {
    engine: Arc<dyn Engine>,
    registry: Arc<dyn Registry>,
    rules: Rules,
    trust: Trust,
    deregister: Deregister,
    cleanup: bool,
    afresh_interval: Duration,
    sent: BTreeMap<String, Service>,
    /// The value of [`Registry::token_replacements`] when `sent` was last cleared.
    token_replacements: u64,
    refusals: Refusals,
    /// Services that this registrator removed although they had another owner id, mapped to that id.
    evicted: BTreeMap<String, String>,
    /// Owner ids of other registrators with our hostname, detected because they re-registered an evicted
    /// service.
    others: BTreeSet<String>,
    said: Logged,
    last_afresh: Option<Instant>,
    last_repeat: Option<Instant>,
}

/// Messages that have been logged and are not repeated until they change.
#[derive(Default)]
struct Logged {
    remarks: BTreeSet<(String, Remark)>,
    /// The remarks that secure mode would add after the audit.
    audited: BTreeSet<(String, Remark)>,
    failure: Option<String>,
    failures: BTreeMap<String, String>,
    taken: BTreeSet<String>,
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
            afresh_interval: settings.resync.unwrap_or(READ_AFRESH_INTERVAL).min(READ_AFRESH_INTERVAL),
            sent: BTreeMap::new(),
            token_replacements: 0,
            refusals: Refusals::default(),
            evicted: BTreeMap::new(),
            others: BTreeSet::new(),
            said: Logged::default(),
            last_afresh: None,
            last_repeat: None,
        }
    }

    /// Runs one round. Returns whether everything is as desired; problems are logged and retried in the next round.
    pub(super) async fn look(&mut self) -> bool {
        match self.try_look().await {
            Ok(is_equal) => {
                if self.said.failure.take().is_some() {
                    tracing::info!("Docker and the registry are responding again");
                }
                is_equal
            }
            Err(error) => {
                let text = told(&error);
                if self.said.failure.as_ref() != Some(&text) {
                    tracing::warn!("{text}; trying again");
                }
                self.said.failure = Some(text);
                self.refusals.clear();
                false
            }
        }
    }

    async fn try_look(&mut self) -> anyhow::Result<bool> {
        let now = Instant::now();
        let is_due = |last: Option<Instant>, interval| last.is_none_or(|last| now - last >= interval);
        let afresh = is_due(self.last_afresh, self.afresh_interval);
        let refresh = is_due(self.last_repeat, HEALTH_REPEAT_INTERVAL);

        let listing = self.engine.list(self.deregister == Deregister::OnSuccess, afresh).await?;
        if afresh {
            tracing::debug!("Syncing services on {} containers", listing.containers.len());
            self.last_afresh = Some(now);
        }
        // Read the registered services after the containers, so that the service list is at least as recent
        // as the container list.
        let state = self.registry.state().await?;
        let replacements = self.registry.token_replacements();
        if std::mem::replace(&mut self.token_replacements, replacements) != replacements {
            // The agent syncs a service and its checks with the token of their registration.
            tracing::info!("the ACL token was replaced; registering all services again");
            self.sent.clear();
            self.refusals.clear();
            // If the previous token could not read the agent's address, this one came from the host name.
            self.rules.machine_address = None;
        }
        if self.rules.forced_address.is_none() && (afresh || self.rules.machine_address.is_none()) {
            let found = machine_address(&*self.registry, &self.rules.hostname).await?;
            if found != self.rules.machine_address
                && let Some(address) = found.as_deref().filter(|address| is_loopback(address))
            {
                tracing::warn!(
                    "services are registered at the agent's address {address}, which only this machine can reach; use \
                     -ip to set another address"
                );
            }
            self.rules.machine_address = found;
        }
        self.notice_others(&state.registered);
        let ownership = self.ownership(&listing);
        let mut wanted = self.wanted(&listing, &state, &ownership);
        let registered = state.registered;
        if !self.registry.has_checks() {
            let bare = |(id, wanted): (String, DesiredService)| Some((id, wanted.without_checks()?));
            wanted = wanted.into_iter().filter_map(bare).collect();
        }
        self.say_taken(&registered, &ownership);
        let commands = diff(&wanted, &registered, &self.sent, &ownership, refresh);
        let mut is_equal = listing.unreadable.is_empty();
        let mut failed: BTreeMap<String, String> = listing
            .unreadable
            .iter()
            .map(|(id, why)| (format!("inspection of {id}"), format!("{why}; trying again")))
            .collect();
        if let Some(why) = &listing.unanswered {
            let why = format!("{why}; services are left unchanged until the containers can be listed");
            failed.insert("listing of the containers".to_owned(), why);
        }
        for command in commands {
            // A service that could not be registered cannot be put into maintenance.
            if let Command::Pause { id, .. } = &command
                && failed.contains_key(&register(id))
                && !registered.services.contains_key(id)
            {
                continue;
            }
            let what = describe(&command);
            if let Some(why) = self.refusals.reason(&what, &command, now) {
                failed.insert(what, why.to_owned());
                continue;
            }
            match self.registry.carry_out(&command).await {
                Ok(()) => self.remember(command, &registered),
                Err(CommandError::Refused(why)) => {
                    let why = format!("{why}; not trying again until the container or the agent changes");
                    self.refusals.add(what.clone(), &command, why.clone(), now);
                    failed.insert(what, why);
                }
                Err(CommandError::Failed(why)) => {
                    failed.insert(what, format!("{why}; trying again"));
                    is_equal = false;
                }
            }
        }
        self.refusals.keep_only(&failed);
        self.say_failures(failed);
        if refresh && is_equal {
            self.last_repeat = Some(now);
        }
        // A token that arrived during this round may reveal another address.
        Ok(is_equal && self.registry.token_replacements() == replacements)
    }

    /// Returns the services that the registry's security mode allows, and logs why others are missing.
    fn wanted(
        &mut self,
        listing: &Listing,
        state: &RegistryState,
        ownership: &Ownership,
    ) -> BTreeMap<String, DesiredService> {
        let confined = || confinement::wanted(&listing.containers, &self.rules, self.trust, state, ownership);
        let (wanted, remarks) = if state.mode == SecurityMode::On {
            // This agent stores metadata, so someone else has replaced a service that lacks ours. It must not be
            // removed with the container.
            let services = &state.registered.services;
            self.sent.retain(|id, _| services.get(id).is_none_or(|held| held.meta.contains_key(META_OWNER)));
            confined()
        } else {
            naming::wanted(&listing.containers, &self.rules)
        };
        if state.mode == SecurityMode::Audit {
            let audited = &confined().1 - &remarks;
            for (container, remark) in audited.difference(&self.said.audited) {
                tracing::warn!("after the audit: {container} {remark}");
            }
            self.said.audited = audited;
        }
        self.say_remarks(remarks);
        wanted
    }

    fn ownership(&self, listing: &Listing) -> Ownership {
        let failed = listing
            .containers
            .iter()
            .filter(|facts| self.deregister == Deregister::OnSuccess && facts.state.is_failure());
        let running = listing.containers.iter().filter(|facts| facts.state.offers_services());
        Ownership {
            others: self.others.clone(),
            // Cleanup removes services without our owner id if no running container has their name. Skip it
            // while a container cannot be inspected or listed, because that name is then unknown.
            cleanup: self.cleanup && listing.unreadable.is_empty() && listing.unanswered.is_none(),
            only_units: listing.unanswered.is_some(),
            kept_containers: failed
                .map(|facts| facts.short_id().to_owned())
                .chain(listing.unreadable.keys().cloned())
                .collect(),
            running_names: running.map(|facts| facts.name.clone()).collect(),
            ..ownership(&self.rules)
        }
    }

    /// Detects another registrator with our hostname, such as one for a second engine on this machine. If its
    /// services were removed as leftovers of an earlier engine, it will have registered them again.
    fn notice_others(&mut self, registered: &Registered) {
        for (id, owner) in &self.evicted {
            let held = registered.services.get(id).and_then(|held| held.meta.get(META_OWNER));
            if held == Some(owner) && self.others.insert(owner.clone()) {
                tracing::warn!(
                    "another registrator with the hostname {} uses this agent, and has registered {id}; its services are left \
                     alone. Give one of the two a different -hostname",
                    self.rules.hostname
                );
            }
        }
    }

    fn remember(&mut self, command: Command, registered: &Registered) {
        match command {
            Command::Register(wanted) => {
                let id = &wanted.service.id;
                let word = if self.sent.contains_key(id) { "refreshed" } else { "added" };
                tracing::info!("{word}: {} {id}", wanted.container);
                self.sent.insert(id.clone(), wanted.service);
            }
            Command::Deregister { id, container } => {
                if let Some(container) = container {
                    tracing::info!("removed: {container} {id}");
                } else {
                    tracing::info!("dangling: {id}");
                    tracing::info!("{id} removed");
                }
                self.sent.remove(&id);
                let owner = registered.services.get(&id).and_then(|held| held.meta.get(META_OWNER));
                if let Some(owner) = owner.filter(|owner| **owner != self.rules.owner) {
                    self.evicted.insert(id, owner.clone());
                }
            }
            Command::UpdateCheck { id, status, .. } => tracing::debug!("{}: {id}", status.as_str()),
            Command::RemoveCheck { id } => tracing::debug!("removed check: {id}"),
            Command::Pause { id, why } => tracing::info!("hidden: {id}, because {}", why.reason()),
            Command::Resume { id } => tracing::info!("resumed: {id}"),
        }
    }

    fn say_remarks(&mut self, remarks: BTreeSet<(String, Remark)>) {
        for (container, remark) in remarks.difference(&self.said.remarks) {
            if remark.is_ignored() && !matches!(remark, Remark::Confined { .. }) {
                tracing::info!("ignored: {container} {remark}");
            } else {
                tracing::warn!("{container} {remark}");
            }
        }
        self.said.remarks = remarks;
    }

    fn say_failures(&mut self, failed: BTreeMap<String, String>) {
        for (what, why) in &failed {
            if self.said.failures.get(what) != Some(why) {
                tracing::warn!("{what} failed: {why}");
            }
        }
        self.said.failures = failed;
    }

    fn say_taken(&mut self, registered: &Registered, ownership: &Ownership) {
        let taken: BTreeSet<String> = taken(registered, &self.sent, ownership).map(str::to_owned).collect();
        for id in taken.difference(&self.said.taken) {
            tracing::warn!(
                "another registrator has taken over {id}; to run two registrators, give one of them a different -hostname"
            );
        }
        self.said.taken = taken;
    }
}

fn register(id: &str) -> String {
    format!("register {id}")
}

/// Describes the command for the log, in the wording of gliderlabs/registrator.
fn describe(command: &Command) -> String {
    match command {
        Command::Register(wanted) => register(&wanted.service.id),
        Command::Deregister { id, .. } => format!("deregister {id}"),
        Command::UpdateCheck { id, .. } => format!("update of check {id}"),
        Command::RemoveCheck { id } => format!("removal of check {id}"),
        Command::Pause { id, .. } => format!("enabling maintenance for {id}"),
        Command::Resume { id } => format!("disabling maintenance for {id}"),
    }
}
