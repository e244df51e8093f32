//! Plans `fleet secure`: the steps that take a running cluster to security mode `on`, or back to `off`.
//!
//! A plan depends only on the current state of the machines, so an interrupted run is resumed by planning again.

mod member;
mod refusal;
#[cfg(test)]
mod tests;

use std::time::Duration;

use corediscover_base::duration;
use corediscover_base::key_ring::PlainText;
use corediscover_catalog::acl::SecurityMode;
use corediscover_provision::model::in_force::FILE;
use corediscover_provision::model::tokens::TOKENS;

pub use self::member::{Installation, Member, Peer, SCRIPT};
pub use self::refusal::Refusal;

/// The state that the operator requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Mode `on`, after an audit of this duration.
    On(Duration),
    /// Mode `audit`, until the operator continues.
    Audit,
    /// Mode `off`.
    Off,
}

/// One step of a plan. Numbers are indexes into the list of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Gives machines the cluster key of the machine `from`, or else a new key.
    GiveKey { from: Option<usize>, to: Vec<usize> },
    /// Rejects machines that do not have the key.
    RequireKey,
    /// Installs, enables and starts the tokens unit.
    StartTokensUnit(Vec<usize>),
    /// Changes the cluster's mode, and waits until all agents have applied it.
    SetMode(SecurityMode),
    /// Waits until the units of all machines have their tokens.
    AwaitTokens,
    /// Prints what an earlier audit has recorded, which may end the run.
    ShowAudit,
    /// Empties the audit, which contains our own units' requests from before they had tokens.
    ClearAudit,
    /// Waits, and ends the run if the audit has recorded a request.
    Observe(Duration),
    /// Writes `secure` into the settings file.
    Persist { secure: bool, machines: Vec<usize> },
    /// Restarts an agent that runs with `-secure`, which prevents a weaker mode.
    Restart(usize),
    /// Checks that all agents enforce default deny.
    Verify,
}

impl Step {
    /// Describes the step for `--dry-run` and for progress messages.
    pub fn describe(&self, members: &[Member]) -> String {
        let names = |numbers: &[usize]| {
            numbers.iter().map(|number| members[*number].name.as_str()).collect::<Vec<_>>().join(", ")
        };
        match self {
            Self::GiveKey { from: None, to } => {
                format!("generate a cluster key and give it to {}", names(to))
            }
            Self::GiveKey { from: Some(from), to } => {
                format!("copy the cluster key from {} to {}", members[*from].name, names(to))
            }
            Self::RequireKey => "reject machines that do not have the cluster key".to_owned(),
            Self::StartTokensUnit(machines) => format!("install and start {TOKENS} on {}", names(machines)),
            Self::SetMode(mode) => format!("set the security mode to `{mode}`"),
            Self::AwaitTokens => "wait until the units have their tokens".to_owned(),
            Self::ShowAudit => "list the requests that the audit has recorded so far".to_owned(),
            Self::ClearAudit => "clear the audit".to_owned(),
            Self::Observe(time) => {
                format!("watch for {} for requests that default deny would refuse", duration::format(*time))
            }
            Self::Persist { secure, machines } => {
                format!("write `secure: {secure}` to {FILE} on {}", names(machines))
            }
            Self::Restart(number) => format!("restart the agent of {}", members[*number].name),
            Self::Verify => "check that every agent denies by default".to_owned(),
        }
    }
}

/// The cluster's mode. It is the weakest mode of any member, because an agent with `-secure` always reports `on`.
pub fn mode(members: &[Member]) -> SecurityMode {
    members.iter().map(Member::mode).min().unwrap_or_default()
}

/// Returns the names of the cluster's members that have this gossip status and are not in the list.
pub fn unlisted(members: &[Member], status: &str) -> Vec<String> {
    let peers = members.iter().flat_map(|member| &member.peers);
    let mut names: Vec<String> = peers
        .filter(|peer| peer.status == status && members.iter().all(|member| member.node != peer.name))
        .map(|peer| peer.name.clone())
        .collect();
    names.sort();
    names.dedup();
    names
}

/// Returns the steps that remain until the cluster has reached `goal`.
///
/// # Errors
/// If the steps cannot be completed safely. In that case, no machine may be changed.
pub fn plan(members: &[Member], goal: Goal) -> Result<Vec<Step>, Refusal> {
    check(members, goal)?;
    let now = mode(members);
    let mut steps = Vec::new();
    if goal == Goal::Off {
        let machines = select(members, |member| member.installation.is_secure || member.runs_secure());
        steps.extend(persist(members, false, machines)?);
        steps.extend(select(members, Member::runs_secure).into_iter().map(Step::Restart));
        if members.iter().any(|member| member.mode() != SecurityMode::Off) {
            steps.push(Step::SetMode(SecurityMode::Off));
        }
        return Ok(steps);
    }
    if goal == Goal::Audit && now == SecurityMode::On {
        return Err(Refusal::AlreadyOn);
    }
    let to = select(members, |member| member.keys().is_none());
    if !to.is_empty() {
        steps.push(Step::GiveKey { from: members.iter().position(|member| member.keys().is_some()), to });
    }
    if members.iter().any(|member| member.keys().is_none_or(|keys| keys.plain() != PlainText::Refused)) {
        steps.push(Step::RequireKey);
    }
    let lacking = select(members, |member| !member.installation.passes_tokens);
    if !lacking.is_empty() {
        steps.push(Step::StartTokensUnit(lacking));
    }
    steps.extend(match now {
        SecurityMode::Off => vec![Step::SetMode(SecurityMode::Audit), Step::AwaitTokens, Step::ClearAudit],
        SecurityMode::Audit => vec![Step::AwaitTokens, Step::ShowAudit, Step::ClearAudit],
        SecurityMode::On => vec![Step::AwaitTokens],
    });
    if let Goal::On(time) = goal {
        if now != SecurityMode::On {
            steps.extend([Step::Observe(time), Step::SetMode(SecurityMode::On)]);
        }
        // This comes last, because an agent that restarts with the setting denies by default even during an audit.
        steps.extend(persist(members, true, select(members, |member| !member.installation.is_secure))?);
        steps.push(Step::Verify);
    }
    Ok(steps)
}

fn select(members: &[Member], wanted: impl Fn(&Member) -> bool) -> Vec<usize> {
    (0..members.len()).filter(|number| wanted(&members[*number])).collect()
}

fn persist(members: &[Member], secure: bool, machines: Vec<usize>) -> Result<Option<Step>, Refusal> {
    for Member { name, installation, .. } in machines.iter().map(|number| &members[*number]) {
        installation
            .settings_with(secure)
            .map_err(|reason| Refusal::Settings { name: name.clone(), reason })?;
    }
    Ok((!machines.is_empty()).then_some(Step::Persist { secure, machines }))
}

fn check(members: &[Member], goal: Goal) -> Result<(), Refusal> {
    let refuse = |names: Vec<String>, refusal: fn(String) -> Refusal| {
        if names.is_empty() { Ok(()) } else { Err(refusal(names.join(", "))) }
    };
    let names = |wanted: fn(&Member) -> bool| -> Vec<String> {
        members.iter().filter(|member| wanted(member)).map(|member| member.name.clone()).collect()
    };
    refuse(names(|member| !member.has_leader), Refusal::NoLeader)?;
    for (number, member) in members.iter().enumerate() {
        if member.cluster() != members[0].cluster() {
            return Err(Refusal::Clusters(members[0].name.clone(), member.name.clone()));
        }
        if let Some(other) = members[..number].iter().find(|other| other.node == member.node) {
            return Err(Refusal::Same(other.name.clone(), member.name.clone()));
        }
    }
    refuse(unlisted(members, "alive"), Refusal::Unlisted)?;
    // The way back may be urgent, so a machine that is down blocks it only if the cluster would refuse the last step.
    if goal == Goal::Off {
        let mut down = unlisted(members, "failed");
        let peers = || members.iter().flat_map(|member| &member.peers);
        down.retain(|name| peers().any(|peer| peer.name == *name && peer.runs_secure()));
        return refuse(down, Refusal::FailedSecure);
    }
    refuse(unlisted(members, "failed"), Refusal::Failed)?;
    for member in members {
        if let Some(setting) = member.conflict.clone() {
            return Err(Refusal::Conflict { name: member.name.clone(), setting });
        }
    }
    // An audit stays possible, because tokens can be created only once it has enabled ACLs.
    if matches!(goal, Goal::On(_)) {
        refuse(names(|member| member.installation.template_needs_token), Refusal::TemplateUser)?;
    }
    Ok(())
}
