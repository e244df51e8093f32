//! The log messages for autopilot's actions.

use corediscover_catalog::state::{Departure, Purpose, ServersCommand, Settlement};
use corediscover_catalog::sync::servers::{Action, ServerChange};

use super::DecisionInput;

/// The name of the server with this Raft id, for the log.
fn name_of(id: u64, facts: &DecisionInput) -> &str {
    facts.configured.iter().find(|server| server.id == id).map_or("a former server", |server| &server.name)
}

/// Describes an action for the log.
pub(super) fn describe(action: &Action, facts: &DecisionInput) -> String {
    let name = |id: u64| name_of(id, facts);
    match action {
        Action::Change(ServerChange::AddLearner(member)) => format!("add {} as a learner", member.name),
        Action::Change(ServerChange::Promote(id)) => format!("promote {} to voter", name(*id)),
        Action::Change(ServerChange::Replace { old, new }) => {
            format!("replace {} with {}", name(*old), name(*new))
        }
        Action::Change(ServerChange::Remove(id)) => format!("remove {}", name(*id)),
        Action::Change(ServerChange::Update(member)) => {
            format!("update the server {} at {}", member.name, member.address)
        }
        Action::Change(ServerChange::HandOver) => "transfer leadership".to_owned(),
        Action::Change(ServerChange::Finish) => "finish an interrupted membership change".to_owned(),
        Action::Write(command) => command.to_string(),
        Action::RaiseProtocol(number) => format!("raise the protocol version to {number}"),
    }
}

/// Logs which server was added, removed or replaced, and why.
pub(super) fn audit(action: &Action, facts: &DecisionInput) {
    let name = |id: u64| name_of(id, facts);
    match action {
        Action::Change(ServerChange::Replace { old, new }) => {
            tracing::info!(
                old = name(*old),
                new = name(*new),
                "audit: replaced a voter in the Raft configuration"
            );
        }
        Action::Change(ServerChange::Remove(id)) => {
            tracing::info!(server = name(*id), "audit: removed a server from the Raft configuration");
        }
        Action::Change(_) => {
            tracing::info!(change = describe(action, facts), "autopilot changed the Raft configuration");
        }
        Action::Write(ServersCommand::Nominate { node, purpose, .. }) => {
            tracing::info!(node, why = %purpose, "audit: a client was nominated as a server");
        }
        Action::Write(ServersCommand::Retire { id }) => {
            tracing::info!(server = name(*id), "audit: a server is retired and will be removed");
        }
        Action::Write(ServersCommand::Settle { outcome, .. }) => {
            let nomination = facts.catalog.servers().nomination.as_ref();
            let node = nomination.map_or("", |nomination| nomination.node.as_str());
            match (outcome, nomination.map(|nomination| &nomination.purpose)) {
                (Settlement::Withdrawn { why }, _) => {
                    tracing::warn!(node, why, "audit: a client did not become a server");
                }
                (_, Some(Purpose::Replace { node: old, why, .. })) => {
                    let why: &Departure = why;
                    tracing::info!(old, new = node, %why, "audit: a server was replaced");
                }
                _ => tracing::info!(node, "audit: a server was added"),
            }
        }
        Action::Write(command) => tracing::info!(%command, "autopilot recorded a change to the servers"),
        Action::RaiseProtocol(number) => {
            tracing::info!(
                number,
                "raised the cluster's protocol version: releases that do not support it cannot be servers"
            );
        }
    }
}
