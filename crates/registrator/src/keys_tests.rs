//! Tests of the registrator with an in-memory engine and an in-memory key-value store.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_base::container::facts::{Binding, Facts, State};
use corediscover_registration::{Drain, Layout};
use parking_lot::Mutex;

use super::reconcile::Reconciler;
use super::{FakeEngine, Identity, KeyRegistry, KeyStore, Registry, Settings};

/// The entries, and whether responses to writes are lost.
#[derive(Default)]
struct Store(Mutex<BTreeMap<String, String>>, Mutex<bool>);

impl Store {
    fn set(&self, key: &str, value: &str) {
        self.0.lock().insert(key.to_owned(), value.to_owned());
    }

    /// Formats the entries as `KEY VALUE, KEY VALUE`.
    fn content(&self) -> String {
        let pairs = self.0.lock();
        pairs.iter().map(|(key, value)| format!("{key} {value}")).collect::<Vec<_>>().join(", ")
    }
}

#[async_trait]
impl KeyStore for Store {
    async fn ping(&self) -> anyhow::Result<String> {
        Ok("here".to_owned())
    }

    async fn below(&self, root: &str) -> anyhow::Result<Vec<(String, String)>> {
        let pairs = self.0.lock();
        let below = pairs.iter().filter(|(key, _)| key.starts_with(root));
        Ok(below.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    async fn put(&self, key: &str, value: &str) -> anyhow::Result<()> {
        self.set(key, value);
        anyhow::ensure!(!*self.1.lock(), "no response");
        Ok(())
    }

    async fn delete(&self, key: &str) -> anyhow::Result<()> {
        self.0.lock().remove(key);
        Ok(())
    }
}

fn web(name: &str, port: u16) -> Facts {
    let binding = Binding { address: String::new(), port };
    Facts {
        id: name.to_owned(),
        name: name.to_owned(),
        image: "nginx".to_owned(),
        published: [("80/tcp".parse().unwrap(), vec![binding])].into(),
        ..Facts::default()
    }
}

/// A registrator at 10.0.0.1, which has just started.
fn registrator(engine: &Arc<FakeEngine>, store: &Arc<Store>) -> Reconciler {
    let settings = Settings {
        address: Some("10.0.0.1".to_owned()),
        drain: Some(Drain::Maintenance),
        ..Settings::default()
    };
    let identity = Identity { id: "ENGINE".to_owned(), hostname: "vm".to_owned() };
    let registry = KeyRegistry::new(Arc::clone(store) as Arc<dyn KeyStore>, Layout::addresses("/s"));
    Reconciler::new(
        settings,
        &identity,
        Arc::clone(engine) as Arc<dyn super::Engine>,
        Arc::new(registry) as Arc<dyn Registry>,
    )
}

#[tokio::test]
async fn startup_removes_only_the_dead_services_of_this_machine() {
    let (engine, store) = (Arc::new(FakeEngine::default()), Arc::new(Store::default()));
    engine.put(web("lives", 8000));
    for (key, value) in [
        ("/s/nginx/vm:dead:80", "10.0.0.1:8001"),
        ("/s/nginx/vm:elsewhere:80", "10.0.0.2:8001"),
        ("/s/db/by-hand", "10.0.0.1:5432"),
        ("/s/note", "text"),
        ("/s/old-name/vm:lives:80", "10.0.0.1:8000"),
    ] {
        store.set(key, value);
    }
    assert!(registrator(&engine, &store).reconcile().await);
    assert_eq!(
        store.content(),
        "/s/db/by-hand 10.0.0.1:5432, /s/nginx/vm:elsewhere:80 10.0.0.2:8001, /s/nginx/vm:lives:80 10.0.0.1:8000, \
         /s/note text"
    );
}

#[tokio::test]
async fn keys_follow_the_containers() {
    let (engine, store) = (Arc::new(FakeEngine::default()), Arc::new(Store::default()));
    let mut registrator = registrator(&engine, &store);
    engine.put(web("a", 8000));
    engine.put(web("b", 8001));
    registrator.reconcile().await;
    assert_eq!(store.content(), "/s/nginx/vm:a:80 10.0.0.1:8000, /s/nginx/vm:b:80 10.0.0.1:8001");
    // An expired key is written again.
    store.0.lock().clear();
    engine.change("a", |facts| facts.state = State::Paused);
    engine.change("b", |facts| facts.state = State::Stopping);
    registrator.reconcile().await;
    assert_eq!(
        store.content(),
        "/s/nginx/vm:a:80 10.0.0.1:8000",
        "a KV store has no maintenance mode, so b is removed"
    );
    engine.change("a", |facts| facts.environment.push("SERVICE_NAME=site".to_owned()));
    registrator.reconcile().await;
    assert_eq!(store.content(), "/s/site/vm:a:80 10.0.0.1:8000");
    engine.remove("a");
    registrator.reconcile().await;
    assert_eq!(store.content(), "");
}

#[tokio::test]
async fn leaves_key_that_another_machine_has_taken_over() {
    let (engine, store) = (Arc::new(FakeEngine::default()), Arc::new(Store::default()));
    let mut registrator = registrator(&engine, &store);
    engine.put(web("a", 8000));
    registrator.reconcile().await;
    store.set("/s/nginx/vm:a:80", "10.0.0.2:8000");
    registrator.reconcile().await;
    engine.remove("a");
    registrator.reconcile().await;
    assert_eq!(store.content(), "/s/nginx/vm:a:80 10.0.0.2:8000");
}

#[tokio::test]
async fn keeps_updating_key_after_writes_without_a_response() {
    let (engine, store) = (Arc::new(FakeEngine::default()), Arc::new(Store::default()));
    let mut registrator = registrator(&engine, &store);
    engine.put(web("a", 8000));
    assert!(registrator.reconcile().await);
    *store.1.lock() = true;
    for port in [8001, 8002] {
        engine.put(web("a", port));
        assert!(!registrator.reconcile().await);
    }
    *store.1.lock() = false;
    engine.put(web("a", 8003));
    assert!(registrator.reconcile().await);
    assert_eq!(store.content(), "/s/nginx/vm:a:80 10.0.0.1:8003");
}
