//! Keeps one HAProxy process running and in sync with the catalog.

mod ports;
mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use corediscover_catalog::acme::Bundle;
use corediscover_host::{descriptors, interfaces};
use rustix::process::{getegid, geteuid};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Settings;
use super::certificates::CertificateStore;
use super::follow::Catalog;
use super::process::{Files, Launch, Process};
use super::program::Program;
use crate::model::{
    self as proxy, Build, DesiredRouting, Extras, Grace, Groups, Kind, Limits, Listeners, Preferences, Site,
    with_placeholders,
};

/// Minimum interval between reloads. It doubles after each failure, up to the maximum.
const RENEW_DELAY: Duration = Duration::from_secs(1);
const RENEW_DELAY_MAX: Duration = Duration::from_mins(1);
/// How long unused backends are kept, since services often come back. Ports that were in use are retried at
/// the same interval.
const TIDY_INTERVAL: Duration = Duration::from_mins(1);
/// How long an old process may still hold a port after the reload that has closed it.
const CLOSE_TIME: Duration = Duration::from_mins(1);

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Supervisor {
    /// Without `--certificate`, `site.certificate` is the directory of the ACME certificates while there are any.
    settings: Settings,
    has_own_certificate: bool,
    has_ipv6_flag: bool,
    certificates: CertificateStore,
    program: Program,
    /// The process that accepts new connections.
    current: Option<Process>,
    /// Old processes that are finishing their requests.
    retired: Vec<Process>,
    /// The state of the current process.
    site: Site,
    limits: Limits,
    preferences: Preferences,
    /// The addresses of the current process.
    listening: BTreeSet<SocketAddr>,
    /// Sequence number of the most recent configuration.
    number: u64,
    /// Whether HAProxy has ever listened.
    has_served: bool,
    /// Whether the current process needs a new configuration regardless of the catalog.
    is_stale: bool,
    /// Service ports that are in use by other programs.
    busy: BTreeSet<u16>,
    /// The ports that recent reloads have closed, with the time of each reload.
    closing: BTreeMap<u16, Instant>,
    /// The addresses of this machine, as last read.
    local: Vec<IpAddr>,
    /// The routing problems that have already been logged.
    faults: BTreeSet<String>,
    /// Time of the last reload attempt.
    renewed: Option<Instant>,
    /// Number of consecutive failed reloads.
    failures: u32,
    /// Wake-up times for the next reload and the next cleanup.
    renew_at: Option<Instant>,
    tidy_at: Option<Instant>,
    grace: Grace,
    /// The end of the next grace period.
    grace_ends: Option<Instant>,
    /// The origin of the times in `grace`.
    started: Instant,
}

impl Supervisor {
    pub(super) fn new(settings: Settings, program: Program, has_ipv6_flag: bool) -> Self {
        Self {
            has_ipv6_flag,
            has_own_certificate: settings.site.certificate.is_some(),
            certificates: CertificateStore::new(&settings.folder),
            settings,
            program,
            current: None,
            retired: Vec::new(),
            site: Site::default(),
            limits: Limits::default(),
            preferences: Preferences::default(),
            listening: BTreeSet::new(),
            number: 0,
            has_served: false,
            is_stale: false,
            busy: BTreeSet::new(),
            closing: BTreeMap::new(),
            local: Vec::new(),
            faults: BTreeSet::new(),
            renewed: None,
            failures: 0,
            renew_at: None,
            tidy_at: None,
            grace: Grace::default(),
            grace_ends: None,
            started: Instant::now(),
        }
    }

    /// Follows the catalog until `stop` is cancelled.
    ///
    /// # Errors
    /// If HAProxy fails to start the first time.
    pub(super) async fn keep(
        &mut self,
        mut updates: watch::Receiver<Option<Catalog>>,
        mut bundles: watch::Receiver<Option<Bundle>>,
        reread: &Notify,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        loop {
            let wake = [self.renew_at, self.tidy_at, self.grace_ends].into_iter().flatten().min();
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                changed = updates.changed() => if changed.is_err() {
                    // The sender is only dropped at shutdown.
                    return Ok(());
                },
                Ok(()) = bundles.changed() => {}
                () = reread.notified() => (self.is_stale, self.failures) = (true, 0),
                () = until(wake) => {}
                () = ended(&mut self.current) => if let Some(process) = self.current.take() {
                    tracing::warn!("restarting HAProxy, which has exited: {}", process.messages());
                    self.retired.push(process);
                },
            }
            let catalog = updates.borrow_and_update().clone();
            let bundle = bundles.borrow_and_update().clone();
            if let (Some(catalog), Some(bundle)) = (catalog, bundle) {
                self.choose_certificates(bundle);
                self.follow(&catalog).await?;
            }
        }
    }

    /// Selects the ACME certificates to serve. If another program has the HTTPS port, the proxy continues without them,
    /// because every reload would otherwise fail.
    fn choose_certificates(&mut self, mut bundle: Bundle) {
        let (port, was_open) = (self.settings.site.https_port, self.settings.site.certificate.is_some());
        let is_ours = was_open || self.site.ports().contains(&port) || self.closing.contains_key(&port);
        if !is_ours
            && bundle.hosts.values().any(Option::is_some)
            && let Some(error) = self.in_use(port)
        {
            if self.busy.insert(port) {
                tracing::warn!(
                    "HTTPS is not served on port {port}: {error}; free that port, or use another --https-port"
                );
            }
            bundle.hosts.values_mut().for_each(|pem| *pem = None);
        }
        self.certificates.wanted = bundle;
        if !self.has_own_certificate {
            self.settings.site.certificate = self.certificates.rules().and_then(|rules| rules.directory);
            if was_open && self.settings.site.certificate.is_none() {
                self.closing.insert(port, Instant::now());
            }
        }
    }

    async fn follow(&mut self, catalog: &Catalog) -> anyhow::Result<()> {
        let now = Instant::now();
        let is_tidying = self.tidy_at.take_if(|at| *at <= now).is_some();
        if is_tidying {
            let still = self.busy.iter().copied().filter(|port| self.in_use(*port).is_some());
            self.busy = still.collect();
            self.tidy_retired();
        }
        let (mut wanted, must_close_port) = self.plan(catalog);
        let ipv6_ports = if self.wants_ipv6(&catalog.preferences) {
            self.ipv6_ports(&mut wanted)
        } else {
            BTreeSet::new()
        };
        let lacks_ipv6 =
            ipv6_ports.iter().any(|port| !self.listening.contains(&(Ipv6Addr::UNSPECIFIED, *port).into()));
        let DesiredRouting { groups, mut faults } = wanted;
        faults.extend(catalog.faults.iter().cloned());
        for fault in faults.difference(&self.faults) {
            tracing::warn!("{fault}");
        }
        self.faults = faults;
        let mut is_needed = self.is_stale
            || must_close_port
            || lacks_ipv6
            || self.limits != catalog.limits
            || self.preferences != catalog.preferences;
        if let Some(current) = &self.current {
            let enforceable = (self.failures > 0).then(|| self.site.enforceable(&groups));
            let change = self.site.change(enforceable.as_ref().unwrap_or(&groups));
            is_needed |= change.is_partial || (is_tidying && change.has_leftovers);
            if let Err(error) = current.order(&change.commands).await {
                tracing::warn!("{error:#}; reloading HAProxy with a new configuration");
                (self.is_stale, is_needed) = (true, true);
            }
            let updated = self.certificates.update(current).await;
            if !updated.inspect_err(|error| tracing::warn!("{error:#}; reloading HAProxy")).unwrap_or(false) {
                (self.is_stale, is_needed) = (true, true);
            }
            // Schedule this even without unused backends, because the machine may gain an address that makes
            // an instance point back at the proxy.
            self.tidy_at.get_or_insert(now + TIDY_INTERVAL);
        } else {
            is_needed = true;
        }
        let delay = RENEW_DELAY.saturating_mul(1 << self.failures.min(16)).min(RENEW_DELAY_MAX);
        let earliest = self.renewed.map_or(now, |renewed| renewed + delay);
        self.renew_at = is_needed.then_some(earliest);
        if is_needed && earliest <= now {
            self.renew_at = None;
            self.renew(groups, catalog, ipv6_ports).await?;
        }
        Ok(())
    }

    /// Computes the desired routing. The flag is true if HAProxy holds a port that an instance on this
    /// machine needs.
    fn plan(&mut self, catalog: &Catalog) -> (DesiredRouting, bool) {
        match interfaces::addresses() {
            Ok(addresses) => self.local = addresses.into_iter().map(|(_, address)| address).collect(),
            Err(error) => tracing::warn!("{error:#}; the proxy uses the last known addresses"),
        }
        let mut bound = self.settings.site.clone();
        bound.bind.extend(self.wants_ipv6(&catalog.preferences).then_some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)));
        let listeners = Listeners { settings: &bound, local: &self.local };
        let open = if self.current.is_some() { self.site.ports() } else { BTreeSet::new() };
        let mut wanted = proxy::groups(
            &with_placeholders(catalog.services.clone(), &catalog.routes.services),
            &self.settings.site,
        );
        // After a crash of HAProxy's master process, its worker holds the ports for a moment. The new process
        // can bind them all the same, so they are checked only if it fails to start.
        if self.current.is_none() && self.failures > 0 {
            self.listening.clear();
        }
        let own =
            if self.current.is_some() || self.failures == 0 { self.site.ports() } else { BTreeSet::new() };
        // The same applies to an old process, if a service returns right after a reload has closed its port.
        self.closing.retain(|_, since| self.failures == 0 && since.elapsed() < CLOSE_TIME);
        let left = listeners.leave_ports_to_instances(&mut wanted);
        for (name, group) in &wanted.groups {
            if let Kind::Tcp(port) = group.kind
                && !own.contains(&port)
                && !self.closing.contains_key(&port)
                && !self.busy.contains(&port)
                && let Some(error) = self.in_use(port)
            {
                tracing::warn!("port {port} for the backend {name} is not served: {error}; will retry");
                self.busy.insert(port);
            }
        }
        wanted.groups.retain(|_, group| !matches!(group.kind, Kind::Tcp(port) if self.busy.contains(&port)));
        listeners.remove_loops(&mut wanted, &open);
        let grace_ends = self.grace.apply(&catalog.services, &mut wanted.groups, self.started.elapsed());
        self.grace_ends = grace_ends.map(|end| self.started + end);
        wanted.faults.extend(self.sources().apply(&mut wanted.groups, &catalog.routes));
        (wanted, !left.is_disjoint(&open))
    }

    /// Generates a new configuration and starts a process for it.
    ///
    /// # Errors
    /// If this fails, and no HAProxy has been started or adopted.
    async fn renew(
        &mut self,
        groups: Groups,
        catalog: &Catalog,
        ipv6_ports: BTreeSet<u16>,
    ) -> anyhow::Result<()> {
        if !self.has_served {
            self.check_own_ports()?;
        }
        let site = Site::new(&groups);
        let extras =
            Extras { acme: self.certificates.rules(), preferences: catalog.preferences.clone(), ipv6_ports };
        let started = self.start(&site, &catalog.limits, &extras).await;
        self.renewed = Some(Instant::now());
        match started {
            Ok(process) => {
                self.succeed(process);
                tracing::info!("HAProxy serves configuration {} (backends: {})", self.number, groups.len());
                for port in self.site.ports().difference(&site.ports()) {
                    self.closing.insert(*port, Instant::now());
                    // Instances at a port that is now closed can be served again.
                    self.renew_at = Some(Instant::now());
                }
                (self.site, self.limits, self.preferences) =
                    (site, catalog.limits.clone(), extras.preferences);
                self.certificates.mark_loaded();
                (self.has_served, self.is_stale, self.failures) = (true, false, 0);
                self.tidy_at.get_or_insert(Instant::now() + TIDY_INTERVAL);
            }
            Err(error) if !self.has_served && self.current.is_none() => return Err(error),
            Err(error) => {
                tracing::warn!(
                    "{error:#}; keeping the previous configuration, and closing any route whose restrictions it lacks"
                );
                self.failures = self.failures.saturating_add(1);
                self.is_stale = true;
                self.renew_at = Some(Instant::now() + RENEW_DELAY);
            }
        }
        Ok(())
    }

    async fn start(&mut self, site: &Site, limits: &Limits, extras: &Extras) -> anyhow::Result<Process> {
        self.number += 1;
        let files = Files::new(&self.settings.folder, self.number);
        // In a container, HAProxy runs as root even if this process does not.
        let is_other = self.program.is_root && !geteuid().is_root();
        let process = proxy::Process {
            socket: files.socket.display().to_string(),
            map: files.map.display().to_string(),
            is_root: self.program.is_root,
            files_max: descriptors::raise_limit(),
            owner: is_other.then(|| (geteuid().as_raw(), getegid().as_raw())),
        };
        self.certificates.write()?;
        let map = proxy::map(site);
        loop {
            let build = self.program.build;
            let config = proxy::config_with(site, &self.settings.site, limits, &process, build, extras);
            match files.check(&config, &map, &self.program).await {
                Ok(()) => break,
                Err(error) if build.has_idle_close && Build::rejects_idle_close(&error.to_string()) => {
                    tracing::warn!(
                        "this HAProxy lacks `option idle-close-on-response`, so a request on an idle connection \
                         can fail during a reload; upgrade HAProxy to a release from 2022 or later"
                    );
                    self.program.build.has_idle_close = false;
                }
                Err(error) => return Err(error),
            }
        }
        let launch = Launch {
            program: &self.program,
            launcher: &self.settings.launcher,
            old: self.current.as_ref(),
            logs_requests: extras.preferences.logs_requests,
        };
        Process::start(files, launch).await
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Waits until the process exits unexpectedly.
async fn ended(process: &mut Option<Process>) {
    match process {
        Some(process) => process.wait().await,
        None => std::future::pending().await,
    }
}
