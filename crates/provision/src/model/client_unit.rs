//! Template values shared by the optional units, each of which runs a subcommand that queries the local agent.

use serde::Serialize;

use super::directives::Directives;
use super::spec::Spec;
use super::units::Manager;

/// Template values for an optional unit.
#[derive(Serialize)]
pub(super) struct ClientUnit<'a> {
    head: String,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    /// The agent's HTTP address.
    agent: String,
    ending: &'static str,
}

impl<'a> ClientUnit<'a> {
    pub(super) fn new(spec: &'a Spec, manager: Manager, directives: Directives) -> Self {
        Self {
            head: directives.head(),
            directives,
            binary: spec.binary_path(),
            agent: spec.agent_http().to_string(),
            ending: manager.ending(),
        }
    }
}
