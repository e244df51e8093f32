//! Checks that this machine's systemd units are installed, enabled, running and not in a restart loop.

use std::collections::BTreeMap;

use corediscover_provision::model::units::{AGENT, ALL, CONTAINERS, INSTALL, REGISTRATOR, RESOLVED};

use super::missing_units::UnitSettings;
use super::{Check, Finding, unreadable};

pub const NAME: &str = "units";
/// Number of restarts by systemd at which a unit counts as being in a restart loop.
const RESTARTS_MAX: u32 = 3;
/// A unit that has run for this many seconds has left its restart loop.
const RUNS_SECONDS: u64 = 60;
/// The properties to request from systemd.
pub const PROPERTIES: &str = "Id,LoadState,ActiveState,SubState,UnitFileState,Result,NRestarts,NeedDaemonReload,\
     ConditionResult,ConditionTimestampMonotonic,Job,ActiveEnterTimestampMonotonic,FragmentPath,UpheldBy";

/// A unit, as `systemctl show` reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unit {
    properties: BTreeMap<String, String>,
    /// The last error in its journal.
    pub said: Option<String>,
}

impl Unit {
    fn get(&self, name: &str) -> &str {
        self.properties.get(name).map_or("", String::as_str)
    }

    pub fn name(&self) -> &str {
        self.get("Id")
    }

    /// Whether systemd has found its unit file.
    pub fn is_installed(&self) -> bool {
        !matches!(self.get("LoadState"), "" | "not-found")
    }

    /// Whether this is one of the units that machines get by default.
    fn is_usual(&self) -> bool {
        ALL.contains(&self.name())
    }

    /// Whether the unit runs or starts at boot. Packages also install units that nobody uses.
    pub fn is_in_use(&self) -> bool {
        self.get("ActiveState") != "inactive"
            || self.get("UnitFileState") == "enabled" && !self.is_not_meant_for_here()
    }

    /// Whether to look for an error in its journal.
    pub fn is_troubled(&self) -> bool {
        self.get("ActiveState") != "active" || self.restarts() > 0
    }

    /// Whether systemd skipped the unit because a condition was not met. `ConditionResult` is also `no` for a
    /// unit that was never started, but then the timestamp is 0.
    fn is_not_meant_for_here(&self) -> bool {
        let never = matches!(self.get("ConditionTimestampMonotonic"), "" | "0");
        self.get("ConditionResult") == "no" && !never
    }

    /// Whether systemd is about to start or stop it.
    fn has_job(&self) -> bool {
        !matches!(self.get("Job"), "" | "0")
    }

    fn restarts(&self) -> u32 {
        self.get("NRestarts").parse().unwrap_or(0)
    }
}

/// Parses the output of `systemctl show`: one block per unit.
pub fn read(text: &str) -> Vec<Unit> {
    let blocks = text.split("\n\n").filter(|block| !block.trim().is_empty());
    let properties = |block: &str| {
        let pairs = block.lines().filter_map(|line| line.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    };
    blocks.map(|block| Unit { properties: properties(block), said: None }).collect()
}

/// Inputs to the check of the systemd units.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The units that systemd reports.
    pub units: Vec<Unit>,
    /// Whether an agent responds, even if no unit started it.
    pub agent_answers: bool,
    /// Seconds since boot.
    pub uptime_seconds: u64,
    /// Names of the unit files on disk, including those that systemd has not loaded yet.
    pub files: Vec<&'static str>,
    /// The units that this machine should have.
    pub wanted: Vec<&'static str>,
    /// The settings for writing missing units.
    pub known: UnitSettings,
}

impl Facts {
    /// The command that installs and starts these units. It does not overwrite existing files.
    fn install(&self, names: &[&str]) -> String {
        let absent: Vec<&str> = names.iter().copied().filter(|name| !self.files.contains(name)).collect();
        let write = (!absent.is_empty()).then(|| format!("{} && ", self.known.command(&absent)));
        let write = write.unwrap_or_default();
        format!("{write}systemctl daemon-reload && systemctl enable --now {}", names.join(" "))
    }
}

/// Describes the consequence of this unit being missing.
fn lack(name: &str) -> &'static str {
    match name {
        AGENT => {
            "without it, this machine is not in the cluster; add the options of the cluster's other machines to the command, \
             such as --etcd"
        }
        REGISTRATOR => "without it, Docker containers are not registered as services",
        RESOLVED => "without it, programs on this machine cannot resolve names in the cluster's domain",
        CONTAINERS => "without it, containers that start at boot cannot resolve names at first",
        _ => "without it, the binary is not downloaded",
    }
}

/// Reports missing units and the first problem of each installed unit.
pub fn judge(facts: &Facts) -> Check {
    let installed = |name: &str| facts.units.iter().any(|unit| unit.name() == name && unit.is_installed());
    if !facts.units.iter().any(|unit| unit.is_installed() && unit.is_usual() && unit.name() != INSTALL) {
        if facts.agent_answers {
            let why = "none are installed; the running agent was started in another way";
            return Check::not_checked(NAME, why);
        }
        let cause = "this machine was never provisioned, or its units were removed";
        let fix = facts.install(&facts.wanted);
        return Check::of(NAME, vec![Finding::error("no corediscover units are installed", cause, fix)]);
    }
    let missing = facts.wanted.iter().filter(|name| !installed(name));
    let mut findings: Vec<Finding> = missing
        .map(|name| Finding::warning(format!("{name} is not installed"), lack(name), facts.install(&[name])))
        .collect();
    // Packages also install optional units, such as the proxy's. Those are only checked if they are enabled.
    let counts = |unit: &&Unit| unit.is_usual() || unit.get("UnitFileState") == "enabled";
    for unit in facts.units.iter().filter(|unit| unit.is_installed()).filter(counts) {
        findings.extend(judge_one(unit, facts.uptime_seconds));
    }
    Check::of(NAME, findings)
}

fn judge_one(unit: &Unit, uptime_seconds: u64) -> Option<Finding> {
    let name = unit.name();
    let last_error = || unit.said.clone().unwrap_or_else(|| format!("see `journalctl -u {name}`"));
    let grant = unit.said.as_deref().filter(|_| name == AGENT).and_then(unreadable::fix);
    let again = grant.unwrap_or_else(|| format!("systemctl reset-failed {name}; systemctl restart {name}"));
    let enabled = unit.get("UnitFileState");
    if unit.get("LoadState") == "masked" || enabled.starts_with("masked") {
        let fix = format!("systemctl unmask {name} && systemctl enable --now {name}");
        return Some(Finding::error(format!("{name} is masked"), "a masked unit cannot be started", fix));
    }
    if unit.get("LoadState") != "loaded" {
        let cause = format!("systemd reports `{}`: the file has an error", unit.get("LoadState"));
        let fix = format!("systemd-analyze verify {}", unit.get("FragmentPath"));
        return Some(Finding::error(format!("{name} cannot be loaded"), cause, fix));
    }
    let state = unit.get("ActiveState");
    if state == "failed" {
        let symptom = format!("{name} has failed ({})", unit.get("Result"));
        return Some(Finding::error(symptom, last_error(), again));
    }
    let since = unit.get("ActiveEnterTimestampMonotonic").parse::<u64>().unwrap_or(0) / 1_000_000;
    let is_young = state != "active" || uptime_seconds.saturating_sub(since) < RUNS_SECONDS;
    let waits = unit.get("SubState") == "auto-restart";
    if waits || (unit.restarts() >= RESTARTS_MAX && is_young) {
        let symptom = match unit.restarts() {
            0 | 1 => format!("{name} keeps restarting"),
            count => format!("{name} keeps restarting ({count} times so far)"),
        };
        let cause = if state == "active" {
            format!(
                "{}. It is running now; if you have fixed the cause, check again in {RUNS_SECONDS} s",
                last_error()
            )
        } else {
            last_error()
        };
        return Some(Finding::error(symptom, cause, again));
    }
    let is_idle = state == "inactive" && !unit.has_job() && !unit.is_not_meant_for_here();
    if is_idle && name != INSTALL {
        let (cause, fix) = match enabled {
            "disabled" => ("it is not enabled, so it does not start at boot", "enable --now"),
            _ => ("it was stopped, or never started", "start"),
        };
        return Some(Finding::error(
            format!("{name} is not running"),
            cause,
            format!("systemctl {fix} {name}"),
        ));
    }
    if unit.get("NeedDaemonReload") == "yes" {
        let fix = format!("systemctl daemon-reload && systemctl restart {name}");
        return Some(Finding::warning(
            format!("{name} is still running with the old version of its unit file"),
            "systemd has not reloaded the changed file",
            fix,
        ));
    }
    // A system extension cannot enable units. Its units are started by `Upholds=` of a target instead. The
    // install unit is started by `Requires=` of the agent.
    (enabled == "disabled" && name != INSTALL && unit.get("UpheldBy").is_empty()).then(|| {
        let cause = "it was started by hand, and will not start at the next boot";
        Finding::warning(format!("{name} is not enabled"), cause, format!("systemctl enable {name}"))
    })
}

#[cfg(test)]
mod tests {
    use corediscover_provision::model::Spec;
    use corediscover_provision::model::units::{Manager, UnitFile, unit_files};

    use super::{AGENT, Facts, INSTALL, REGISTRATOR, Unit, UnitSettings, judge, read};
    use crate::model::{Finding, Level};

    fn text(name: &str, more: &str) -> String {
        format!(
            "Id={name}\nLoadState=loaded\nActiveState=active\nSubState=running\nUnitFileState=enabled\nNRestarts=0\n{more}\n"
        )
    }

    fn facts(units: Vec<Unit>) -> Facts {
        let known = UnitSettings {
            docker: true,
            resolver: true,
            domain: "consul".to_owned(),
            ..UnitSettings::default()
        };
        let wanted = known.wanted().unwrap();
        Facts { units, uptime_seconds: 1000, wanted, known, ..Facts::default() }
    }

    /// `systemctl show` output in which all units are running. `agent` adds properties to the agent's unit.
    fn shown(agent: &str) -> String {
        let all = unit_files(&Spec::default(), Manager::Systemd).unwrap().into_iter();
        let text = |file: UnitFile| text(file.name, if file.name == AGENT { agent } else { "" });
        all.map(text).collect::<Vec<_>>().join("\n")
    }

    fn units(agent: &str) -> Vec<Unit> {
        read(&shown(agent))
    }

    #[track_caller]
    fn found(agent: &str) -> Finding {
        let mut units = units(agent);
        units[0].said = Some("error: no disk".to_owned());
        let check = judge(&facts(units));
        let [finding] = &check.findings[..] else { panic!("{check:?}") };
        finding.clone()
    }

    #[test]
    fn passes_when_units_are_running_and_enabled() {
        assert!(judge(&facts(units(""))).is_fine());
        assert!(judge(&facts(units("NRestarts=9\nActiveEnterTimestampMonotonic=1000000"))).is_fine());
    }

    #[test]
    fn distinguishes_never_started_unit_from_unmet_condition() {
        let idle = "ActiveState=inactive\nSubState=dead\nConditionResult=no\nConditionTimestampMonotonic=";
        assert!(judge(&facts(units(&format!("{idle}5000000")))).is_fine());
        // As after `systemctl disable` and a reboot: the condition was never evaluated.
        let never = found(&format!("{idle}0\nUnitFileState=disabled"));
        assert_eq!(never.symptom, "corediscover-agent.service is not running");
        assert_eq!(never.level, Level::Error);
        assert_eq!(never.fix, "systemctl enable --now corediscover-agent.service");
        // Enabled, but its start was cancelled.
        let dropped = found(&format!("{idle}0"));
        assert_eq!(
            (dropped.level, dropped.fix.as_str()),
            (Level::Error, "systemctl start corediscover-agent.service")
        );
        assert!(judge(&facts(units(&format!("{idle}0\nJob=217")))).is_fine(), "it is about to start");
    }

    #[test]
    fn a_unit_that_a_target_upholds_need_not_be_enabled() {
        assert!(judge(&facts(units("UnitFileState=disabled\nUpheldBy=multi-user.target"))).is_fine());
    }

    #[test]
    fn a_broken_unit_is_reported_with_its_error_and_a_fix() {
        let failed = found("ActiveState=failed\nResult=exit-code");
        assert_eq!(failed.symptom, "corediscover-agent.service has failed (exit-code)");
        assert_eq!(failed.cause, "error: no disk");
        assert!(failed.fix.ends_with("; systemctl restart corediscover-agent.service"));
        let looping = found("ActiveState=activating\nSubState=auto-restart\nNRestarts=7");
        assert_eq!(looping.symptom, "corediscover-agent.service keeps restarting (7 times so far)");
        assert_eq!(found("SubState=auto-restart").symptom, "corediscover-agent.service keeps restarting");
        let young = found("NRestarts=7\nActiveEnterTimestampMonotonic=990000000");
        assert!(young.symptom.contains("keeps restarting") && young.cause.contains("is running now"));
        for (state, fix) in [
            ("ActiveState=inactive", "systemctl start corediscover-agent.service"),
            ("UnitFileState=disabled", "systemctl enable corediscover-agent.service"),
            (
                "LoadState=masked",
                "systemctl unmask corediscover-agent.service && systemctl enable --now corediscover-agent.service",
            ),
            (
                "NeedDaemonReload=yes",
                "systemctl daemon-reload && systemctl restart corediscover-agent.service",
            ),
            ("LoadState=bad-setting\nFragmentPath=/u", "systemd-analyze verify /u"),
        ] {
            assert_eq!(found(state).fix, fix);
        }
    }

    fn absent(name: &str) -> String {
        format!("Id={name}\nLoadState=not-found\nActiveState=inactive\n")
    }

    #[test]
    fn missing_units_are_reported_unless_an_agent_runs_without_them() {
        let missing = read(&absent(AGENT));
        let all = unit_files(&Spec::default(), Manager::Systemd).unwrap();
        let names: Vec<&str> = all.iter().map(|file| file.name).collect();
        let fix = judge(&facts(missing.clone())).findings[0].fix.clone();
        let enable = format!(" && systemctl daemon-reload && systemctl enable --now {}", names.join(" "));
        assert!(fix.ends_with(&enable), "{fix}");
        std::assert_matches!(judge(&Facts { agent_answers: true, ..facts(missing) }).findings[..], []);
        let one = judge(&facts(read(&text(AGENT, ""))));
        assert_eq!(one.findings.len(), 3, "{one:?}");
    }

    #[test]
    fn the_fix_writes_missing_units_only() {
        let mut units = units("");
        units[1] = read(&absent(REGISTRATOR)).remove(0);
        let before = Facts { files: vec![AGENT], ..facts(units) };
        let check = judge(&before);
        let [finding] = &check.findings[..] else { panic!("{check:?}") };
        assert_eq!(
            finding.fix,
            format!(
                " units --systemd --only {REGISTRATOR} --out /etc/systemd/system && systemctl daemon-reload && systemctl \
                 enable --now {REGISTRATOR}"
            )
        );
        // A file that systemd has not loaded yet is not written again.
        let check = judge(&Facts { files: vec![AGENT, REGISTRATOR], ..before });
        assert_eq!(
            check.findings[0].fix,
            format!("systemctl daemon-reload && systemctl enable --now {REGISTRATOR}")
        );
    }

    #[test]
    fn skips_units_for_docker_and_resolver_if_those_are_not_installed() {
        let alone = UnitSettings { domain: "consul".to_owned(), ..UnitSettings::default() };
        for (docker, resolver, wanted) in
            [(false, false, 1), (false, true, 2), (true, false, 2), (true, true, 4)]
        {
            let known = UnitSettings { docker, resolver, ..alone.clone() };
            let facts = Facts { wanted: known.wanted().unwrap(), ..facts(read(&text(AGENT, ""))) };
            assert_eq!(judge(&facts).findings.len(), wanted - 1, "{docker} {resolver}");
        }
        let by_fleet = UnitSettings { docker: true, resolver: true, fleet: true, ..alone };
        assert_eq!(by_fleet.wanted().unwrap().len(), 3, "fleet starts its units after Docker");
    }

    #[test]
    fn proxy_must_be_running_if_it_is_enabled() {
        let with = |more: &str| {
            judge(&facts(read(&format!("{}\n{}", shown(""), text("corediscover-proxy.service", more)))))
        };
        let check = with("ActiveState=failed\nResult=exit-code");
        assert_eq!(check.findings[0].symptom, "corediscover-proxy.service has failed (exit-code)");
        assert!(with("").is_fine() && with("ActiveState=inactive\nUnitFileState=disabled").is_fine());
    }

    #[test]
    fn the_unit_that_downloads_the_binary_may_be_inactive() {
        let rest = text(INSTALL, "ActiveState=inactive\nSubState=dead");
        let all = read(&format!("{}\n{rest}", shown("")));
        assert!(judge(&facts(all)).is_fine());
    }
}
