//! Generates the unit that passes machine tokens from the agent to the other units of a secured machine.

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

pub const TOKENS: &str = "corediscover-tokens.service";

/// Generates the unit for `spec`. Only the path of the binary and the version of systemd affect it.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let values = ClientUnit::new(spec, manager, Directives::new(spec, manager));
    Ok(UnitFile { name: TOKENS, text: render("tokens", &values)? })
}
