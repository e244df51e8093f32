//! Runs systemctl. Only options that systemd 219 has are used.
//!
//! The name of a scheduled job stands for its service and its timer together ([`crate::model::timers`]).

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::jobs::timer_of;
use corediscover_host::program;

use crate::model::executor::Observed;
use crate::model::timers::combine;

const TIMEOUT: Duration = Duration::from_mins(1);
/// Longer than the timeouts of `ExecStop=` and SIGTERM together, with systemd's defaults.
const STOP_TIMEOUT: Duration = Duration::from_mins(5);
const PROPERTIES: &str =
    "--property=Id,LoadState,ActiveState,SubState,Result,Job,ActiveEnterTimestampMonotonic";

async fn systemctl(words: &[&str], units: &[String], timeout: Duration) -> anyhow::Result<String> {
    // systemctl rejects the name of a template, which is only a file.
    let units: Vec<&str> = units.iter().map(String::as_str).filter(|name| !is_template(name)).collect();
    if units.is_empty() {
        return Ok(String::new());
    }
    let line: Vec<&str> = words.iter().copied().chain(["--"]).chain(units).collect();
    program::run("systemctl", &line, timeout).await
}

/// The timers come first, so that they start no service that has just been stopped.
fn with_timers(units: &[String]) -> Vec<String> {
    units.iter().filter_map(|name| timer_of(name)).chain(units.iter().cloned()).collect()
}

pub(super) async fn observe(units: &[String]) -> anyhow::Result<BTreeMap<String, Observed>> {
    let parse = |block: &str| {
        let fields: BTreeMap<&str, &str> = block.lines().filter_map(|line| line.split_once('=')).collect();
        let field = |name| fields.get(name).copied().unwrap_or_default().to_owned();
        let observed = Observed {
            load: field("LoadState"),
            active: field("ActiveState"),
            sub: field("SubState"),
            result: field("Result"),
            has_job: !["", "0"].contains(&field("Job").as_str()),
            activation: field("ActiveEnterTimestampMonotonic"),
        };
        (field("Id"), observed)
    };
    let template = Observed {
        load: "loaded".to_owned(),
        active: "inactive".to_owned(),
        sub: "dead".to_owned(),
        ..Observed::default()
    };
    let output = systemctl(&["show", PROPERTIES], &with_timers(units), TIMEOUT).await?;
    let templates =
        units.iter().filter(|name| is_template(name)).map(|name| (name.clone(), template.clone()));
    let mut states: BTreeMap<_, _> = output.split_terminator("\n\n").map(parse).chain(templates).collect();
    for name in units {
        if let Some(timer) = timer_of(name).and_then(|timer| states.remove(&timer))
            && let Some(state) = states.get_mut(name)
        {
            *state = combine(std::mem::take(state), &timer);
        }
    }
    Ok(states)
}

/// Lists those of the units that are not inactive. Unlike [`observe`], it needs only one request to systemd.
pub(super) async fn list(units: &[String]) -> anyhow::Result<String> {
    systemctl(&["list-units", "--plain", "--full", "--no-legend"], units, TIMEOUT).await
}

pub(super) async fn reload() -> anyhow::Result<()> {
    program::run("systemctl", &["daemon-reload"], TIMEOUT).await.map(drop)
}

/// Clears the failed state and the start rate limit.
pub(super) async fn reset(units: &[String]) {
    // This fails for units that systemd does not have in memory, which need no reset.
    drop(systemctl(&["reset-failed"], &with_timers(units), TIMEOUT).await);
}

pub(super) async fn start(units: &[String]) -> anyhow::Result<()> {
    let units: Vec<String> =
        units.iter().map(|name| timer_of(name).unwrap_or_else(|| name.clone())).collect();
    systemctl(&["--no-block", "start"], &units, TIMEOUT).await.map(drop)
}

pub(super) async fn stop(units: &[String]) -> anyhow::Result<()> {
    systemctl(&["--no-block", "stop"], &with_timers(units), TIMEOUT).await.map(drop)
}

/// Stops units without waiting for those that are ordered after them, which have no bound on their stop time.
pub(super) async fn stop_at_once(units: &[String]) -> anyhow::Result<()> {
    systemctl(&["--no-block", "--job-mode=ignore-dependencies", "stop"], &with_timers(units), TIMEOUT)
        .await
        .map(drop)
}

pub(super) async fn stop_and_wait(units: &[String]) -> anyhow::Result<()> {
    let mut running = observe(units).await?;
    running.retain(|_, observed| !observed.is_down());
    systemctl(&["stop"], &with_timers(&running.into_keys().collect::<Vec<_>>()), STOP_TIMEOUT).await.map(drop)
}
