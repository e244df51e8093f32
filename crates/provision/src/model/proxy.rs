//! The unit of the reverse proxy. Machines get it only on request, because it opens port 80.

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

/// The unit's name.
pub const PROXY: &str = "corediscover-proxy.service";

/// Makes the unit for `spec`.
///
/// # Errors
/// Only if one of this program's templates is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let mut directives = Directives::new(spec, manager);
    // HAProxy changes from root to an unprivileged user once it listens.
    directives.allow_other_users();
    let values = ClientUnit::new(spec, manager, directives);
    Ok(UnitFile { name: PROXY, text: render("proxy", &values)? })
}
