//! The unit that reboots a machine after updates, when the cluster can spare it. Machines get it only on request: systems such as
//! Fedora CoreOS have a program of their own for this.

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

/// The unit's name.
pub const REBOOT: &str = "corediscover-reboot.service";

/// Makes the unit for `spec`.
///
/// # Errors
/// Only if one of this program's templates is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let values = ClientUnit::new(spec, manager, Directives::new(spec, manager));
    Ok(UnitFile { name: REBOOT, text: render("reboot", &values)? })
}
