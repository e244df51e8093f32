//! Asks a unit's machine why the unit is not healthy.

use corediscover_catalog::schedule::application::{UnitName, outdated_copy_advice};
use corediscover_catalog::schedule::detail::{self, MISSING_BUNDLES, NO_IMAGE, PULL_FAILED, WAITS_FOR_DATA};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::executor::CLEAN_EXITS;

use super::connection::Host;
use super::remote::Remote;
use crate::model::rollout::Failure;
use crate::model::summary::{SEND_BUNDLES, label};

/// In these states, a replica's healthcheck has not failed yet.
const BEFORE_THE_CHECK: [&str; 4] =
    [detail::NOT_STARTED, detail::PULLING, detail::STARTING, detail::CHECK_PENDING];
const LOG_LINES: usize = 15;

/// The machine of a copy that has the unit's current version, but is not ready.
fn troubled_machine<'a>(remote: &Remote<'a>, overview: &Overview, unit: &str) -> Option<&'a dyn Host> {
    let (node, _) = overview
        .units
        .get(unit)?
        .current()
        .find(|(_, copy)| copy.up_to_date && copy.state.health != Health::Ready)?;
    remote.nodes(overview).remove(node)
}

/// Finds a replica whose healthcheck has used up its `retries`, and gets the check's output from Docker.
pub(super) fn find_unhealthy<'a>(
    remote: &Remote<'_>,
    overview: &Overview,
    mut units: impl Iterator<Item = &'a String>,
) -> Option<Failure> {
    units.find_map(|unit| {
        // A request for each of many starting replicas would hold up the rollout.
        let mut causes =
            overview.units.get(unit)?.current().map(|(_, copy)| detail::cause(&copy.state.detail));
        if causes.all(|cause| BEFORE_THE_CHECK.contains(&cause)) {
            return None;
        }
        let container = UnitName::parse(unit)?.container();
        let state = troubled_machine(remote, overview, unit)?.container_state(&container).ok()?;
        let health = state.health.filter(|health| state.running && health.status == "unhealthy")?;
        let last = health.log.unwrap_or_default().pop().unwrap_or_default();
        let reason = detail::with_log("its healthcheck fails", &last.output);
        Some(Failure { unit: unit.clone(), reason, is_timeout: false })
    })
}

/// The error for a failure, with the last lines that the container has written since `since`.
pub(super) fn explain(
    remote: &Remote<'_>,
    Failure { unit, reason, is_timeout }: &Failure,
    since: i64,
) -> anyhow::Error {
    let overview = remote.cluster.overview().unwrap_or_default();
    let read = || {
        // The machine's clock may differ from this one.
        let seconds = remote.process.timestamp().as_second() - since + 1;
        let journal = troubled_machine(remote, &overview, unit)?.journal(unit, seconds).ok()?;
        Some(detail::journal_messages(unit, &journal))
    };
    let log = read().unwrap_or_default();
    // A crash loop repeats its lines.
    let mut lines: Vec<&str> = Vec::new();
    for line in log.lines().rev() {
        if lines.len() < LOG_LINES && !lines.contains(&line) {
            lines.insert(0, line);
        }
    }
    let message = if lines.is_empty() {
        detail::expanded(reason)
    } else {
        let check = if reason.contains("healthcheck") { detail::log_block(reason) } else { String::new() };
        format!(
            "{}{check}\n  The last lines of its log:\n  | {}",
            detail::cause(reason),
            lines.join("\n  | ")
        )
    };
    let name = UnitName::parse(unit).unwrap_or(UnitName { application: "", service: "", instance: "" });
    let advice = if reason.contains(MISSING_BUNDLES) {
        SEND_BUNDLES.to_owned()
    } else if reason.contains(NO_IMAGE) || reason.contains(PULL_FAILED) {
        "for a private registry, run `docker login`, and then `corediscover deploy --with-registry-auth`"
            .to_owned()
    } else if let Some(advice) = outdated_copy_advice(unit, reason) {
        advice
    } else if reason.contains(WAITS_FOR_DATA) {
        format!(
            "bring the data back. To start with what the machine has, run `corediscover deploy --without-data {}`",
            name.service
        )
    } else if reason.contains("pinned to this machine") {
        format!(
            "bring its machine back. If the data is lost, or restored elsewhere, run `corediscover app -p {} move --without-data {} HOST`",
            name.application, name.service
        )
    } else if reason.contains("no machine can run it") {
        "free memory, add a machine, or set `deploy.update_config.order: stop-first`".to_owned()
    } else if CLEAN_EXITS.iter().any(|cause| detail::cause(reason).contains(cause)) {
        format!(
            "if {} is meant to run once and exit, remove its `restart` and its ports, or give it `x-job: true`",
            name.service
        )
    } else if *is_timeout {
        "check the service's healthcheck and the port of its route. Without either, it must listen where its last version did, or \
         name its new port in `expose`. If it needs more time, raise --wait-timeout"
            .to_owned()
    } else if overview
        .units
        .get(unit)
        .is_some_and(|view| view.global && view.current().any(|(_, copy)| copy.state.health == Health::Ready))
    {
        format!(
            "`corediscover app -p {} logs {}` shows more. To restart only the failed copy, run `systemctl restart {unit}` \
             on its machine",
            name.application, name.service
        )
    } else {
        format!("`corediscover app -p {} logs {}` shows more", name.application, name.service)
    };
    fault(format!("{}: {message}", label(unit)), advice)
}
