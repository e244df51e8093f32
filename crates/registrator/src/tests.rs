//! Tests of the registrator with an in-memory engine and an in-memory registry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_base::container::facts::{Binding, Facts};
use corediscover_registration::service::{META_HOSTNAME, META_OWNER};
use corediscover_registration::{Command, Registered, RegisteredService};
use parking_lot::Mutex;

use super::reconcile::Reconciler;
use super::{CommandError, FakeEngine, Identity, Registry, Settings, connect, survey};

/// A registry that supports registration and deregistration.
#[derive(Default)]
struct Memory(Mutex<State>);

#[derive(Default)]
struct State {
    registered: Registered,
    /// Number of registration requests so far, including rejected ones.
    registrations: usize,
    is_refusing: bool,
    /// Requests that fail before the registry is reachable.
    silent_for: usize,
    address: Option<&'static str>,
    token_replacements: u64,
}

impl Memory {
    fn put(&self, id: &str, owner: &str, hostname: &str) {
        let meta = [(META_OWNER, owner), (META_HOSTNAME, hostname)];
        let meta = meta.into_iter().filter(|(_, value)| !value.is_empty());
        let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let service = RegisteredService { meta, ..RegisteredService::default() };
        self.0.lock().registered.services.insert(id.to_owned(), service);
    }

    fn ids(&self) -> String {
        let state = self.0.lock();
        state.registered.services.keys().map(String::as_str).collect::<Vec<_>>().join(" ")
    }

    fn ensure_available(&self) -> anyhow::Result<()> {
        let mut state = self.0.lock();
        if state.silent_for > 0 {
            state.silent_for -= 1;
            anyhow::bail!("connection refused");
        }
        Ok(())
    }
}

#[async_trait]
impl Registry for Memory {
    async fn ping(&self) -> anyhow::Result<String> {
        self.ensure_available()?;
        Ok("here".to_owned())
    }

    async fn machine_address(&self) -> anyhow::Result<Option<String>> {
        Ok(Some(self.0.lock().address.unwrap_or("10.0.0.1").to_owned()))
    }

    fn token_replacements(&self) -> u64 {
        self.0.lock().token_replacements
    }

    async fn registered(&self) -> anyhow::Result<Registered> {
        self.ensure_available()?;
        Ok(self.0.lock().registered.clone())
    }

    async fn carry_out(&self, command: &Command) -> Result<(), CommandError> {
        let mut state = self.0.lock();
        match command {
            Command::Register(wanted) => {
                state.registrations += 1;
                if state.is_refusing {
                    return Err(CommandError::Refused("Invalid check".to_owned()));
                }
                let service = wanted.service.clone();
                let held = RegisteredService {
                    name: service.name,
                    tags: service.tags,
                    address: service.address,
                    port: service.port,
                    meta: service.meta,
                };
                state.registered.services.insert(service.id, held);
            }
            Command::Deregister { id, .. } => {
                state.registered.services.remove(id);
            }
            other => panic!("{other:?}"),
        }
        Ok(())
    }
}

fn web(port: u16) -> Facts {
    let binding = Binding { address: String::new(), port };
    Facts {
        id: "container".to_owned(),
        name: "web".to_owned(),
        image: "nginx".to_owned(),
        published: BTreeMap::from([("80/tcp".parse().unwrap(), vec![binding])]),
        ..Facts::default()
    }
}

fn start() -> (Arc<FakeEngine>, Arc<Memory>, Reconciler) {
    let (engine, registry) = (Arc::new(FakeEngine::default()), Arc::new(Memory::default()));
    let identity = Identity { id: "NEW".to_owned(), hostname: "vm".to_owned() };
    let reconciler = Reconciler::new(
        Settings::default(),
        &identity,
        Arc::clone(&engine) as Arc<dyn super::Engine>,
        Arc::clone(&registry) as Arc<dyn Registry>,
    );
    (engine, registry, reconciler)
}

#[tokio::test]
async fn removes_dead_services_of_earlier_engine_id_but_not_foreign_ones() {
    let (engine, registry, mut reconciler) = start();
    engine.put(web(8000));
    registry.put("vm:dead:80", "OLD", "");
    registry.put("dead-with-own-id", "OLD", "vm");
    registry.put("vm:web:80", "OLD", "");
    registry.put("other:web:80", "THEIRS", "other");
    registry.put("by-hand", "", "");
    assert!(reconciler.reconcile().await);
    assert_eq!(registry.ids(), "by-hand other:web:80 vm:web:80");
}

#[tokio::test]
async fn looks_up_the_address_again_when_its_token_arrives() {
    let (engine, registry, mut reconciler) = start();
    reconciler.reconcile().await;
    *registry.0.lock() = State { address: Some("10.0.0.2"), token_replacements: 1, ..State::default() };
    engine.put(web(8000));
    reconciler.reconcile().await;
    assert_eq!(registry.0.lock().registered.services["vm:web:80"].address, "10.0.0.2");
}

#[tokio::test]
async fn keeps_services_that_a_second_registrator_registers_again() {
    let (_engine, registry, mut reconciler) = start();
    registry.put("vm:theirs:80", "PODMAN", "vm");
    reconciler.reconcile().await;
    assert_eq!(registry.ids(), "");
    registry.put("vm:theirs:80", "PODMAN", "vm");
    registry.put("vm:more:80", "PODMAN", "vm");
    reconciler.reconcile().await;
    assert_eq!(registry.ids(), "vm:more:80 vm:theirs:80");
}

#[tokio::test]
async fn resends_rejected_registration_only_after_a_change() {
    let (engine, registry, mut reconciler) = start();
    let registrations = || registry.0.lock().registrations;
    engine.put(web(8000));
    registry.0.lock().is_refusing = true;
    for _ in 0..3 {
        assert!(reconciler.reconcile().await, "nothing is left to try");
    }
    assert_eq!(registrations(), 1);
    engine.put(web(8001));
    reconciler.reconcile().await;
    reconciler.reconcile().await;
    assert_eq!(registrations(), 2);
    // The agent is restarted, and now accepts the service.
    registry.0.lock().silent_for = 1;
    registry.0.lock().is_refusing = false;
    assert!(!reconciler.reconcile().await);
    assert!(reconciler.reconcile().await);
    assert_eq!(registry.ids(), "vm:web:80");
}

#[tokio::test]
async fn survey_matches_the_registrator_and_changes_nothing() {
    let (engine, registry, mut reconciler) = start();
    engine.put(web(8000));
    let before = survey(&Settings::default(), &*engine, &*registry).await.unwrap();
    assert_eq!(before.wanted.keys().collect::<Vec<_>>(), ["vm:web:80"]);
    assert_eq!(registry.ids(), "");
    assert!(reconciler.reconcile().await);
    let after = survey(&Settings::default(), &*engine, &*registry).await.unwrap();
    assert!(after.registered.services.keys().eq(after.wanted.keys()));
}

#[tokio::test]
async fn startup_waits_for_the_registry_unless_attempts_are_limited() {
    for (attempts, connects) in [(None, true), (Some(3), true), (Some(2), false), (Some(0), false)] {
        let registry = Memory::default();
        registry.0.lock().silent_for = 3;
        let settings = Settings {
            retry_attempts: attempts,
            retry_interval: Duration::from_millis(1),
            ..Settings::default()
        };
        assert_eq!(connect(&settings, &registry).await.is_ok(), connects, "{attempts:?}");
    }
}
