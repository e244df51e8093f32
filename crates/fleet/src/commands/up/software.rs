//! The packages' part of `fleet up`: asks for permission, and then installs what the machines lack.

use std::time::Duration;

use corediscover_host::console::Console;
use corediscover_host::hint::fault;

use super::Consent;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::model::software::{Family, Missing, System, names};
use crate::packages::Installation;

/// A machine that has just booted may install its security updates first.
const LOCK_TIMEOUT: Duration = Duration::from_mins(15);

/// The software that one machine lacks.
pub(super) struct Need<'a> {
    /// The machine's index.
    pub(super) number: usize,
    pub(super) name: String,
    pub(super) is_new: bool,
    pub(super) system: &'a System,
    pub(super) missing: Missing,
}

impl Need<'_> {
    fn can_be_met(&self) -> bool {
        self.system.family == Family::Debian
    }

    fn manual_fix(&self) -> String {
        let Self { name, system, missing, .. } = self;
        match system.command(missing) {
            Some(command) => format!("run this on {name} as root: {command}"),
            None => format!("install and start {} on {name}", names(&missing.all)),
        }
    }
}

/// The installations that the operator has permitted.
pub(super) struct Installations<'a>(Vec<Need<'a>>);

impl<'a> Installations<'a> {
    /// Decides what to install, without changing a machine. It fails if required software would stay missing.
    pub(super) fn choose(
        mut needs: Vec<Need<'a>>,
        consent: Consent,
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        // A member may lack Docker on purpose. It gets it only from a command that has the flag, and adds no machine.
        let completes_members = consent == Consent::Given && !needs.iter().any(|need| need.is_new);
        let is_relevant =
            |need: &Need<'_>| need.is_new || completes_members || !need.missing.required.is_empty();
        needs.retain(|need| !need.missing.all.is_empty() && is_relevant(need));
        let (mut possible, mut unmet): (Vec<_>, Vec<_>) = needs.into_iter().partition(Need::can_be_met);
        // There is no point in asking if another machine makes the command fail anyway.
        let is_hopeless = unmet.iter().any(|need| !need.missing.required.is_empty());
        if !possible.is_empty() && !is_hopeless && !consent.is_obtained(&question(&possible), output) {
            unmet.append(&mut possible);
        }
        if unmet.iter().any(|need| !need.missing.required.is_empty()) {
            return Err(refusal(&unmet));
        }
        for need in &unmet {
            let fix = if need.can_be_met() { "add --install-packages".to_owned() } else { need.manual_fix() };
            output.note(&format!("note: {} lacks {}; {fix}", need.name, names(&need.missing.all)));
        }
        Ok(Self(possible))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn run(&self, fleet: &mut Fleet, output: &mut dyn Console) -> anyhow::Result<()> {
        let need_of = |number: usize| self.0.iter().find(|need| need.number == number);
        let mut pending: Vec<usize> = self.0.iter().map(|need| need.number).collect();
        for need in &self.0 {
            output.note(&format!("{}: installing {}", need.name, names(&need.missing.all)));
        }
        // The first attempt does not wait, so that the operator learns why the second one takes long.
        for lock_timeout in [Duration::ZERO, LOCK_TIMEOUT] {
            let install = |number: usize, machine: &Machine| {
                let Some(need) = need_of(number) else { return Ok(None) };
                match machine.provide(need.system, &need.missing, lock_timeout)? {
                    Installation::Done => Ok(None),
                    Installation::Locked(message) if lock_timeout.is_zero() => Ok(Some(message)),
                    Installation::Locked(message) => Err(fault(
                        format!(
                            "apt is still locked after {} minutes: {message}",
                            lock_timeout.as_secs() / 60
                        ),
                        "let that process finish, or end it, and run the command again",
                    )),
                }
            };
            let describe =
                |lock: &Option<String>| lock.as_ref().map(|message| format!("waiting for apt: {message}"));
            let results = fleet.on(&pending, install, describe, output);
            pending =
                results.into_iter().filter(|(_, lock)| lock.is_some()).map(|(number, _)| number).collect();
        }
        if fleet.failed.is_empty() {
            return Ok(());
        }
        Err(fault(
            format!(
                "corediscover was not installed, because packages are missing on {}",
                fleet.failed.join(", ")
            ),
            "fix the errors above or leave these machines out, then run the command again",
        ))
    }
}

fn question(needs: &[Need<'_>]) -> String {
    let lines: String =
        needs.iter().map(|need| format!("{} lacks {}.\n", need.name, names(&need.missing.all))).collect();
    format!("{lines}Install and start this software, from the distribution's repositories?")
}

fn refusal(unmet: &[Need<'_>]) -> anyhow::Error {
    let blocking: Vec<_> = unmet.iter().filter(|need| !need.missing.required.is_empty()).collect();
    let problems: Vec<String> =
        blocking.iter().map(|need| format!("{} lacks {}", need.name, names(&need.missing.all))).collect();
    let mut fixes: Vec<String> =
        blocking.iter().filter(|need| !need.can_be_met()).map(|need| need.manual_fix()).collect();
    if blocking.iter().any(|need| need.can_be_met()) {
        fixes.push("run the command again with --install-packages".to_owned());
    }
    fault(format!("nothing was changed: {}", problems.join("; ")), fixes.join("\n"))
}
