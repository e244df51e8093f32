//! Generates the unit that reboots a machine after updates, once the cluster can tolerate its absence. It is
//! opt-in, because systems such as Fedora CoreOS have their own reboot manager.

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

pub const REBOOT: &str = "corediscover-reboot.service";

/// Generates the unit for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let values = ClientUnit::new(spec, manager, Directives::new(spec, manager));
    Ok(UnitFile { name: REBOOT, text: render("reboot", &values)? })
}
