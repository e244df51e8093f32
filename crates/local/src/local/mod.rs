//! Services and checks that are registered at this agent: kept on disk and synchronised to the catalog.
//!
//! [`LocalState`] owns them. [`crate::checks`] runs the checks through `ProbeBoard`, and `model::sync` decides what
//! to write to the catalog.

mod alias_tokens;
mod aliases;
mod changes;
mod deadlines;
mod from_consul;
mod groups;
mod handles;
mod maintenance;
mod permitted;
mod registrations;
mod state;
mod store;
mod sync;
mod tags;
#[cfg(test)]
mod tests;
mod timers;
mod unchecked;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use corediscover_agent_core::acl::Acl;
use corediscover_agent_core::handle::{Consensus, LocalError, ProbeOrders, Replica};
use corediscover_catalog::health::{OUTPUT_BYTES_MAX, maintenance_id};
use corediscover_catalog::state::{NodeRegistration, Status};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_host::hint::WithHint as _;
use corediscover_host::runtime;
use corediscover_host::tasks::Spawner;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::from_consul::import_from_consul;
use self::registrations::{Replaced, warn_of_shared_id};
use self::state::{Source, State};
pub use self::store::{CHECKS_DIR, SERVICES_DIR};
use self::store::{CheckOrigin, Loaded, Store};

/// How long an output-only change of a check may be deferred (Consul's `check_update_interval`).
pub const CHECK_UPDATE_INTERVAL: Duration = Duration::from_mins(5);

/// Settings of the local state.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The agent's data directory; `None` keeps nothing on disk (`-dev`).
    pub data_dir: Option<PathBuf>,
    /// This agent's node in the catalog ([`corediscover_catalog::sync::agent_node`]).
    pub node: NodeRegistration,
    /// See [`CHECK_UPDATE_INTERVAL`]. Zero synchronises every change immediately.
    pub check_update_interval: Duration,
    /// Maximum bytes of output kept for a check, unless the check sets a lower limit.
    pub output_max: usize,
    /// Whether check output is discarded.
    pub discards_output: bool,
    /// Whether API clients may register checks that run commands on this machine.
    pub remote_commands: bool,
    /// Services from configuration files.
    pub services: Vec<ServiceRegistration>,
    /// Checks from configuration files.
    pub checks: Vec<ConfiguredCheck>,
}

/// A check from a configuration file.
#[derive(Debug, Clone)]
pub struct ConfiguredCheck {
    /// The file's name, for error messages.
    pub file: String,
    pub check: CheckRegistration,
}

impl Settings {
    /// The defaults for a node.
    pub fn new(node: NodeRegistration, data_dir: Option<PathBuf>) -> Self {
        Self {
            data_dir,
            node,
            check_update_interval: CHECK_UPDATE_INTERVAL,
            output_max: OUTPUT_BYTES_MAX,
            discards_output: false,
            remote_commands: false,
            services: Vec::new(),
            checks: Vec::new(),
        }
    }
}

/// The agent's own services and checks.
pub struct LocalState {
    shared: Arc<Shared>,
}

struct Shared {
    node: NodeRegistration,
    check_update_interval: Duration,
    output_max: usize,
    remote_commands: bool,
    started: Instant,
    store: Option<Store>,
    /// Held during a registration, so that disk and memory change in the same order.
    registration_lock: Mutex<()>,
    state: Mutex<State>,
    orders: watch::Sender<ProbeOrders>,
    /// Wakes the task that writes to the catalog.
    changed: Notify,
    /// Wakes the timers after a deadline has changed.
    timers: Notify,
    /// Cancelled to stop all further catalog writes.
    quiet: CancellationToken,
}

impl LocalState {
    /// Loads the registrations from disk, then adds the services and checks from the configuration.
    ///
    /// # Errors
    /// If the data directory cannot be used, or a check in the configuration belongs to an unknown service.
    pub fn open(settings: Settings) -> anyhow::Result<Arc<Self>> {
        let (store, mut loaded) = match &settings.data_dir {
            Some(data_dir) => {
                let (store, loaded) = Store::open(data_dir)
                    .with_context(|| format!("cannot use the data directory {}", data_dir.display()))
                    .hint("set --data-dir to a directory that the agent can write to")?;
                (Some(store), loaded)
            }
            None => (None, Loaded::default()),
        };
        let shared = Shared {
            state: Mutex::new(State::new(&settings.node.node, settings.discards_output)),
            node: settings.node,
            check_update_interval: settings.check_update_interval,
            output_max: settings.output_max,
            remote_commands: settings.remote_commands,
            started: Instant::now(),
            store,
            registration_lock: Mutex::default(),
            orders: watch::channel(ProbeOrders::default()).0,
            changed: Notify::new(),
            timers: Notify::new(),
            quiet: CancellationToken::new(),
        };
        // Services first: a check in the configuration may belong to a service that a client registered, as after a
        // reload.
        shared.load_services(&loaded);
        shared.configure(&settings.services, &settings.checks, false)?;
        shared.forget_loaded(&mut loaded);
        shared.load_checks(loaded);
        shared.publish();
        Ok(Arc::new(Self { shared: Arc::new(shared) }))
    }

    /// Starts the tasks that synchronise the catalog, expire TTL checks, and save the states of checks.
    pub fn start(&self, replica: Arc<Replica>, consensus: Arc<dyn Consensus>, acl: Acl, spawner: &Spawner) {
        let stop = spawner.stop_token();
        alias_tokens::start(self.shared.clone(), acl.clone(), spawner);
        spawner.start("anti-entropy", sync::run(self.shared.clone(), replica, consensus, acl, stop.clone()));
        spawner.start("check timers", timers::run(self.shared.clone(), stop));
    }

    /// Stops writing to the catalog. Call this before the agent leaves; otherwise the sync would register the
    /// node again after the leader removes it.
    pub fn stop_sync(&self) {
        self.shared.quiet.cancel();
    }

    /// Replaces the services and checks from the configuration after a reload. Unchanged checks keep their status.
    ///
    /// # Errors
    /// If a check belongs to an unknown service. Nothing is changed in that case.
    pub async fn reload(
        &self,
        services: Vec<ServiceRegistration>,
        checks: Vec<ConfiguredCheck>,
    ) -> anyhow::Result<()> {
        let shared = self.shared.clone();
        runtime::spawn_blocking(move || {
            let _lock = shared.registration_lock.lock();
            let replaced = shared.configure(&services, &checks, true)?;
            shared.forget_replaced(&replaced);
            shared.publish();
            Ok(())
        })
        .await
        .context("the reload of services was interrupted")?
    }

    /// Runs an operation that writes to disk. It completes even if the caller stops waiting, so that disk and memory
    /// stay consistent.
    async fn run_to_completion<E: From<LocalError> + Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<(), E> + Send + 'static,
    ) -> Result<(), E> {
        let shared = self.shared.clone();
        let done = runtime::spawn_blocking(move || {
            let _lock = shared.registration_lock.lock();
            work(&shared)?;
            shared.publish();
            Ok(())
        });
        done.await.map_err(|error| LocalError::Persist(error.to_string()))?
    }
}

impl Shared {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// The delay before an output-only change is synchronised: 0.5 to 1.5 times the interval, as in Consul.
    fn output_delay(&self) -> Duration {
        if self.check_update_interval.is_zero() {
            return Duration::ZERO;
        }
        self.check_update_interval / 2 + rand::random_range(Duration::ZERO..self.check_update_interval)
    }

    /// Notifies the tasks that are affected by a change.
    fn publish(&self) {
        let orders = {
            let mut state = self.state.lock();
            state.follow_aliases(self.output_delay(), self.now());
            state.orders.clone()
        };
        self.orders.send_if_modified(|present| {
            let is_new = !Arc::ptr_eq(present, &orders);
            if is_new {
                *present = orders;
            }
            is_new
        });
        self.changed.notify_one();
        self.timers.notify_one();
    }

    /// Wakes the tasks after a check's status was set.
    fn wake(&self, deadline_is_new: bool) {
        let is_dirty = {
            let mut state = self.state.lock();
            state.follow_aliases(self.output_delay(), self.now());
            !state.dirty.is_empty()
        };
        if is_dirty {
            self.changed.notify_one();
        }
        if deadline_is_new {
            self.timers.notify_one();
        }
    }

    /// Applies the configured services and checks, and removes those that have left the configuration.
    /// Returns the API registrations that were replaced.
    fn configure(
        &self,
        services: &[ServiceRegistration],
        checks: &[ConfiguredCheck],
        again: bool,
    ) -> anyhow::Result<Replaced> {
        let now = self.now();
        let mut state = self.state.lock();
        let named: BTreeSet<&str> =
            services.iter().map(|registration| registration.service.id.as_str()).collect();
        for ConfiguredCheck { file, check } in checks {
            if check.service_id.is_empty() {
                continue;
            }
            let id = check.service_id.as_str();
            let is_there = named.contains(id) || state.service_source(id) == Some(Source::Client);
            if !is_there {
                let error = LocalError::UnknownServiceOfCheck(id.to_owned());
                return Err(error)
                    .with_context(|| format!("failed to parse {file}: check {:?}", check.check_id))
                    .hint("define the service in a configuration file too, or remove the service's id from the check");
            }
        }
        let named_checks: BTreeSet<&str> = services
            .iter()
            .flat_map(|registration| &registration.checks)
            .chain(checks.iter().map(|configured| &configured.check))
            .map(|check| check.check_id.as_str())
            .collect();
        let surplus: Vec<String> = state
            .owned
            .services
            .keys()
            .filter(|id| {
                state.service_source(id) == Some(Source::Configuration) && !named.contains(id.as_str())
            })
            .cloned()
            .collect();
        for id in &surplus {
            state.suspend_maintenance(id);
            state.remove_service(id);
        }
        let surplus: Vec<String> = state
            .owned
            .checks
            .keys()
            .filter(|id| {
                state.check(id).is_some_and(|check| check.source == Source::Configuration)
                    && !named_checks.contains(id.as_str())
            })
            .cloned()
            .collect();
        for id in &surplus {
            state.remove_check(id);
        }
        let mut replaced = Replaced::default();
        let tags = services.iter().map(|one| (one.service.id.clone(), one.service.tags.clone()));
        let tags_before = std::mem::replace(&mut state.configured_tags, tags.collect());
        for registration in services {
            let (service, token) = (registration.service.clone(), registration.token.clone());
            // Tags changed in a reloaded file are the latest write, so they take precedence over the
            // catalog's tags.
            if again && tags_before.get(&service.id) != Some(&service.tags) {
                state.dirty.registered.insert(service.id.clone());
            }
            if state.service_source(&service.id) == Some(Source::Client) {
                replaced.services.insert(service.id.clone());
            }
            state.put_service(service, token, Source::Configuration);
        }
        let checks = checks.iter().map(|configured| &configured.check);
        let mut owners = BTreeMap::new();
        for check in services.iter().flat_map(|registration| &registration.checks).chain(checks) {
            let owner = check.service_id.as_str();
            if let Some(before) =
                owners.insert(check.check_id.as_str(), owner).filter(|before| *before != owner)
            {
                warn_of_shared_id(&check.check_id, before, owner);
            }
            replaced.note_check(&state, &check.check_id);
            state.put_check(check.clone(), Source::Configuration, !again, now);
        }
        Ok(replaced)
    }

    /// Loads the services that clients registered. A configured service with the same id replaces its
    /// counterpart later.
    fn load_services(&self, loaded: &Loaded) {
        let mut state = self.state.lock();
        for record in &loaded.services {
            if let Some(service) = &record.service {
                state.put_service(service.clone(), record.token.clone(), Source::Client);
            }
        }
    }

    /// Loads the checks that clients registered, including those of the configuration's services.
    fn load_checks(&self, loaded: Loaded) {
        let now = self.now();
        let mut state = self.state.lock();
        let of_services = loaded.services.into_iter().flat_map(|record| record.checks);
        for check in of_services.chain(loaded.checks.into_iter().map(|record| record.check)) {
            if !self.remote_commands && check.runs_command() {
                tracing::warn!(
                    "skipping check {}: it runs a command, and 'enable_script_checks' is now disabled",
                    check_id_of(&check)
                );
                continue;
            }
            load_check(&mut state, check, now);
        }
        let unix_now = unix_milliseconds();
        for record in loaded.states {
            if record.expires.is_none_or(|expires| expires > unix_now) {
                state.restore(&record.check_id, record.status, &record.output, now);
            } else if state.check(&record.check_id).is_some_and(|check| check.source == Source::Client) {
                // The TTL has expired, so the check is critical regardless of its registered initial status.
                state.restore(&record.check_id, Status::Critical, "", now);
            }
        }
        state.dirty.all = true;
    }
}

fn check_id_of(origin: &CheckOrigin) -> String {
    match origin {
        CheckOrigin::Registered(registration) => registration.check_id.clone(),
        CheckOrigin::Maintenance { service_id, .. } => maintenance_id(service_id),
    }
}

fn load_check(state: &mut State, origin: CheckOrigin, now: Duration) {
    let id = check_id_of(&origin);
    let service_id = match &origin {
        CheckOrigin::Registered(registration) => registration.service_id.clone(),
        CheckOrigin::Maintenance { service_id, .. } => service_id.clone(),
    };
    if !service_id.is_empty() && !state.owned.services.contains_key(&service_id) {
        // Only maintenance checks reach this point: `forget_loaded` has removed the missing service's other
        // checks.
        tracing::info!(
            "service {service_id} is not registered; its maintenance mode resumes when it returns"
        );
        state.suspended.insert(service_id, origin);
        return;
    }
    if state.check(&id).is_some_and(|check| check.source == Source::Configuration) {
        return;
    }
    match origin {
        CheckOrigin::Registered(registration) => {
            state.put_check(*registration, Source::Client, true, now);
        }
        CheckOrigin::Maintenance { service_id, reason } => state.put_maintenance(&service_id, &reason),
    }
}

fn unix_milliseconds() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
