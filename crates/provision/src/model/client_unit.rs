//! What the units have in common that a machine gets only on request: each runs a command of this program that asks the
//! machine's agent.

use serde::Serialize;

use super::directives::Directives;
use super::spec::Spec;
use super::units::Manager;

/// Values for the template of such a unit.
#[derive(Serialize)]
pub(super) struct ClientUnit<'a> {
    head: String,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    /// Where the agent answers.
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
