//! The unit that keeps files from templates up to date. Machines get it only on request: it needs templates.

pub use corediscover_model::installation::TEMPLATES_FOLDER as FOLDER;
use serde::Serialize;

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

/// The unit's name.
pub const TEMPLATE: &str = "corediscover-template.service";

#[derive(Serialize)]
struct Values<'a> {
    #[serde(flatten)]
    unit: ClientUnit<'a>,
    folder: &'a str,
}

/// Makes the unit for `spec`.
///
/// # Errors
/// Only if one of this program's templates is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let unit = ClientUnit::new(spec, manager, Directives::new(spec, manager));
    Ok(UnitFile { name: TEMPLATE, text: render("template", &Values { unit, folder: FOLDER })? })
}

#[cfg(test)]
mod tests {
    use super::unit_file;
    use crate::model::Spec;
    use crate::model::units::Manager;

    #[test]
    fn the_unit_asks_the_machines_agent_and_counts_as_started_when_the_files_are_there() {
        let spec = Spec { client: vec!["10.0.0.7".parse().unwrap()], ..Spec::default() };
        for (manager, ending) in
            [(Manager::Systemd, "\n\n[Install]\nWantedBy="), (Manager::Fleet, "\n\n[X-Fleet]\nGlobal=")]
        {
            let unit = unit_file(&spec, manager).unwrap().text;
            for line in [
                "\nType=notify\n",
                "\nTimeoutStartSec=0\n",
                "\nEnvironment=CONSUL_HTTP_ADDR=10.0.0.7:8500\n",
                "/corediscover template -config /etc/corediscover/templates\n",
                ending,
            ] {
                assert!(unit.contains(line), "{line}: {unit}");
            }
            // Its files may be anywhere.
            assert!(!unit.contains("Protect") && !unit.contains("DynamicUser"), "{unit}");
        }
    }
}
