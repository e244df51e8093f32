//! Requests certificates for an application's routes, and reports the names that have none.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_catalog::acme::{self, HostName, Report, SettingsChange, State};
use corediscover_host::hint::causes;

use super::Reporter;
use super::remote::Remote;
use crate::model::exposure::Exposure;
use crate::model::schemes::Schemes;
use crate::model::target::Target;
use crate::relay::Request;

/// The first order for a name usually ends within ten seconds.
const WAIT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the host names that are served over HTTPS. A problem is only a warning, because the application is running,
/// and the cluster keeps trying.
pub(super) fn secure(
    remote: &Remote<'_>,
    target: &Target,
    reporter: &mut Reporter<'_>,
) -> BTreeSet<HostName> {
    let running = target.services.values().filter(|service| service.state.replicas > 0);
    let names: BTreeSet<HostName> =
        running.flat_map(|service| &service.description.exposures).filter_map(Exposure::host_name).collect();
    if names.is_empty() {
        return names;
    }
    request(remote, names, reporter).unwrap_or_else(|error| {
        reporter
            .console
            .note(&format!("warning: cannot request certificates for the routes: {}", causes(&error)));
        BTreeSet::new()
    })
}

pub(super) fn schemes(remote: &Remote<'_>) -> Schemes {
    // The schemes only affect the printed URLs, so an error must not make the command fail.
    Schemes::new(remote.get(acme::PATH, &[]).unwrap_or_default())
}

fn request(
    remote: &Remote<'_>,
    mut names: BTreeSet<HostName>,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<BTreeSet<HostName>> {
    let mut report: Report = remote.get(acme::PATH, &[])?;
    let settings = report.settings.clone();
    let schemes = Schemes::new(report.clone());
    let mut secured: BTreeSet<_> = names.extract_if(.., |name| schemes.has_own_certificate(name)).collect();
    if !settings.is_on() {
        return Ok(secured);
    }
    for name in names.extract_if(.., |name| schemes.is_private(name)) {
        reporter.console.note(&format!("note: {name} is not a public name, so it gets no certificate"));
    }
    let change = SettingsChange {
        names: names.iter().filter(|name| !settings.covers(name)).cloned().collect(),
        ..SettingsChange::default()
    };
    if !change.is_empty() {
        remote
            .request(&Request::Put { path: acme::PATH.to_owned(), body: serde_json::to_string(&change)? })?;
    }
    anyhow::ensure!(report.has_proxy, "no proxy uses ACME; run `corediscover fleet doctor`");
    // The operator may have removed the cause of a failure, so the backoff ends now.
    let has_failed = |name: &&HostName| {
        report
            .certificates
            .get(*name)
            .is_some_and(|view| view.state != State::Valid && view.last_error.is_some() && !view.rate_limited)
    };
    let failed: Vec<&HostName> = names.iter().filter(has_failed).collect();
    for name in &failed {
        remote
            .request(&Request::Put { path: format!("{}/{name}", acme::RENEW_PATH), body: String::new() })?;
    }
    if !failed.is_empty() {
        report = remote.get(acme::PATH, &[])?;
    }
    let is_awaited = |report: &Report, name: &HostName| {
        let view = report.certificates.get(name);
        report.error.is_none()
            && view.is_none_or(|view| view.state != State::Valid && view.last_error.is_none())
    };
    for name in names.iter().filter(|name| is_awaited(&report, name)) {
        reporter.line(&format!("waiting for the certificate of {name}"));
    }
    let end = remote.process.now() + WAIT;
    while names.iter().any(|name| is_awaited(&report, name)) && remote.process.now() < end {
        remote.process.sleep(POLL_INTERVAL);
        report = remote.get(acme::PATH, &[])?;
    }
    for name in names {
        match problem(&report, &name) {
            Some(problem) => reporter.console.note(&format!("warning: {problem}")),
            None => drop(secured.insert(name)),
        }
    }
    Ok(secured)
}

fn problem(report: &Report, name: &HostName) -> Option<String> {
    let view = report.certificates.get(name).cloned().unwrap_or_default();
    let error =
        view.last_error.as_deref().or(report.error.as_deref()).unwrap_or("its order has not finished yet");
    (view.state != State::Valid).then(|| match &view.unreachable {
        Some(reason) => format!(
            "{name} does not point at the cluster yet: {reason}. Point its DNS record at the machines, and open their ports 80 \
             and 443; the cluster keeps trying, and `corediscover acme renew {name}` or another deployment tries at once.\n  Last error: {error}"
        ),
        None => format!("{name} has no valid certificate: {error}. The cluster keeps trying; `corediscover acme status` shows when, and `corediscover acme renew {name}` tries at once"),
    })
}
