//! Reloads the configuration while the agent runs (SIGHUP, `PUT /v1/agent/reload`). A reload either applies
//! completely, or changes nothing and reports the error. Reloads run one at a time and complete even if the
//! requester disconnects.

use std::sync::Arc;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use corediscover_agent_config::Source;
use corediscover_agent_core::handle::ReloadRequest;
use corediscover_agent_core::protection::{Inspector, LoadedFiles};
use corediscover_host::{hint, runtime};
use corediscover_local::checks::Connectors;
use corediscover_local::local::LocalState;
use corediscover_raft::rpc::Encryption;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::assembly;
use crate::keys::https::Https;
use crate::keys::{check_certificates, rpc_certificates};
use crate::watches::{self, Watches};

/// Capacity of the reload queue. Further requests are rejected at once.
const REQUESTS_WAITING_MAX: usize = 16;

/// A channel for reload requests.
pub(crate) fn channel() -> (mpsc::Sender<ReloadRequest>, mpsc::Receiver<ReloadRequest>) {
    mpsc::channel(REQUESTS_WAITING_MAX)
}

/// The parts of the agent that a reload changes.
pub(crate) struct Parts {
    pub(crate) local: Arc<LocalState>,
    pub(crate) https: Option<Https>,
    /// TLS for connections to other agents.
    pub(crate) encryption: Encryption,
    pub(crate) inspector: Inspector,
    /// TLS for checks.
    pub(crate) connectors: Arc<ArcSwap<Connectors>>,
    /// Absent in tests.
    pub(crate) watches: Option<Watches>,
}

/// Handles requests until `stop` is cancelled.
pub(crate) async fn run(
    source: Arc<Source>,
    parts: Parts,
    mut requests: mpsc::Receiver<ReloadRequest>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    loop {
        let request = tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            Some(request) = requests.recv() => Some(request),
            () = source.asked() => None,
        };
        let done = reload(&source, &parts).await.map_err(|error| {
            let text = hint::answer(&error);
            let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
            tracing::error!("configuration not reloaded: {line}");
            text
        });
        if let Some(request) = request {
            // The requester may have disconnected.
            drop(request.send(done));
        }
    }
}

async fn reload(source: &Arc<Source>, parts: &Parts) -> anyhow::Result<()> {
    let Parts { local, https, encryption, inspector, connectors, watches } = parts;
    let serves_https = https.is_some();
    let (reader, automatic) = (source.clone(), encryption.automatic().clone());
    let read = runtime::spawn_blocking(move || {
        let settings = reader.read()?;
        let definitions = assembly::definitions(&settings)?;
        // If the new settings disable HTTPS, the listener keeps its certificate until the next restart.
        let renewed = serves_https && settings.ports.https.is_some();
        anyhow::ensure!(
            settings.connect.requests_certificate == reader.settings().connect.requests_certificate,
            "auto_encrypt.tls cannot change while the agent runs; restart the agent"
        );
        let tls = renewed.then(|| Https::read(&settings, &automatic)).transpose()?;
        let certificates = rpc_certificates::read(&settings, &automatic)?;
        let of_checks = check_certificates::read(&settings)?;
        let watches = watches::prepare(&settings.watches)?;
        let loaded = LoadedFiles::read(&settings.tls_files());
        anyhow::Ok((settings, definitions, (tls, certificates, of_checks, loaded), watches))
    });
    let (settings, (services, checks), (tls, certificates, of_checks, loaded), prepared) =
        read.await.context("reading the configuration was interrupted")??;
    let (services_count, checks_count) = (services.len(), checks.len());
    local.reload(services, checks).await?;
    if let (Some(https), Some(tls)) = (https, tls) {
        https.served.replace(tls);
    }
    certificates.install(encryption);
    inspector.set_loaded(loaded);
    connectors.store(Arc::new(of_checks));
    if let Some(watches) = watches {
        watches.set(prepared);
    }
    settings.log_notes();
    let others = source.take(settings);
    if !others.is_empty() {
        tracing::warn!(
            "these changed settings take effect only after the agent restarts: {}",
            others.join(", ")
        );
    }
    tracing::info!("configuration reloaded: {services_count} services, {checks_count} checks");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use arc_swap::ArcSwap;
    use corediscover_agent_config::{Fragment, Settings, Source, read_paths};
    use corediscover_agent_core::handle::{Local as _, ReloadRequest};
    use corediscover_host::files::{MODE_PRIVATE, write_atomic};
    use corediscover_host::hint::advise_if_none;
    use corediscover_local::local::LocalState;
    use corediscover_raft::rpc::Encryption;
    use tokio::sync::{oneshot, watch};
    use tokio_util::sync::CancellationToken;

    use super::{Inspector, Parts, channel, run};
    use crate::keys::check_certificates;
    use crate::startup::assembly::local_settings;

    fn read(file: &Path) -> anyhow::Result<Settings> {
        let flags = Fragment { dev: Some(true), ..Fragment::default() };
        let read = || Settings::check(read_paths(&[file.to_owned()], None)?.merge(flags), "m1");
        read().map_err(|error| advise_if_none(error, "see `--help`"))
    }

    /// A local state whose configuration is in a file.
    struct Subject {
        file: std::path::PathBuf,
        source: Arc<Source>,
        local: Arc<LocalState>,
        /// The log level, set by each successful reload.
        level: watch::Receiver<Option<String>>,
        requests: tokio::sync::mpsc::Sender<ReloadRequest>,
        stop: CancellationToken,
        running: tokio::task::JoinHandle<anyhow::Result<()>>,
        _dir: tempfile::TempDir,
    }

    impl Subject {
        #[allow(clippy::disallowed_methods, reason = "the test owns this task")]
        fn start(text: &str) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("agent.json");
            write_atomic(&file, text.as_bytes(), MODE_PRIVATE).unwrap();
            let settings = read(&file).unwrap();
            let connectors = Arc::new(ArcSwap::from_pointee(check_certificates::read(&settings).unwrap()));
            let local = LocalState::open(local_settings(&settings, "id").unwrap()).unwrap();
            let (heard, level) = watch::channel(None);
            let path = file.clone();
            let source = Arc::new(Source::new(
                settings,
                move || read(&path),
                move |settings| _ = heard.send_replace(Some(settings.log_level.clone())),
            ));
            let (requests, receiver) = channel();
            let stop = CancellationToken::new();
            let encryption = Encryption::default();
            let parts = Parts {
                local: local.clone(),
                https: None,
                encryption,
                inspector: Inspector::default(),
                connectors,
                watches: None,
            };
            let running = tokio::spawn(run(source.clone(), parts, receiver, stop.clone()));
            Self { file, source, local, level, requests, stop, running, _dir: dir }
        }

        fn write(&self, text: &str) {
            write_atomic(&self.file, text.as_bytes(), MODE_PRIVATE).unwrap();
        }

        async fn reload(&self) -> Result<(), String> {
            let (request, done) = oneshot::channel();
            self.requests.send(request).await.unwrap();
            done.await.unwrap()
        }

        fn services(&self) -> Vec<String> {
            self.local.services().into_keys().collect()
        }
    }

    #[tokio::test]
    async fn a_reload_applies_changes_and_names_settings_that_need_a_restart() {
        let subject = Subject::start(r#"{"services": [{"name": "a"}, {"name": "b"}]}"#);
        let text = r#"{"services": [{"name": "b"}, {"name": "c"}], "log_level": "warn", "domain": "other"}"#;
        subject.write(text);
        subject.reload().await.unwrap();
        assert_eq!(subject.services(), ["b", "c"]);
        assert_eq!(subject.level.borrow().as_deref(), Some("warn"));
        let in_force = subject.source.settings();
        assert_eq!((in_force.services.len(), in_force.domain.as_str()), (2, "consul"));
        let again = subject.source.take(subject.source.read().unwrap());
        assert_eq!(again, ["domain"]);
        subject.stop.cancel();
        subject.running.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn reload_reads_the_check_certificates_again() {
        let subject = Subject::start("{}");
        subject.write(r#"{"enable_agent_tls_for_checks": true, "ca_file": "/none/ca.pem"}"#);
        let message = subject.reload().await.unwrap_err();
        assert!(
            message.contains("enable_agent_tls_for_checks") && message.contains("/none/ca.pem"),
            "{message}"
        );
    }

    #[tokio::test]
    async fn invalid_file_changes_nothing_and_is_named_in_the_error() {
        let mut subject = Subject::start(r#"{"service": {"name": "a"}}"#);
        for (text, reason) in [
            (r#"{"service": {"name": "b"}"#, "EOF while parsing"),
            (r#"{"service": {"name": "b"}, "nonsense": 1}"#, "invalid config key nonsense"),
            (r#"{"service": {"name": "b", "port": "x"}}"#, "line 1: service \"b\": service.port"),
            (
                r#"{"service": {"name": "b"}, "check": {"name": "up", "ttl": "1s", "service_id": "zz"}}"#,
                "ServiceID \"zz\" does not exist",
            ),
        ] {
            subject.write(text);
            let message = subject.reload().await.unwrap_err();
            let file = subject.file.display().to_string();
            assert!(
                message.contains(&file) && message.contains(reason) && message.contains("\nhint: "),
                "{message}"
            );
            assert_eq!(subject.services(), ["a"], "{text}");
        }
        assert!(!subject.level.has_changed().unwrap());
        subject.write(r#"{"service": {"name": "b"}}"#);
        subject.source.ask();
        subject.level.changed().await.unwrap();
        assert_eq!(subject.services(), ["b"]);
    }
}
