//! Generates the unit that keeps rendered templates up to date. It is opt-in, because it needs templates.

use corediscover_base::installation::TEMPLATES_FOLDER as FOLDER;
use serde::Serialize;

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

pub const TEMPLATE: &str = "corediscover-template.service";

#[derive(Serialize)]
struct Values<'a> {
    #[serde(flatten)]
    unit: ClientUnit<'a>,
    directory: &'a str,
}

/// Generates the unit for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let unit = ClientUnit::new(spec, manager, Directives::new(spec, manager));
    Ok(UnitFile { name: TEMPLATE, text: render("template", &Values { unit, directory: FOLDER })? })
}

#[cfg(test)]
mod tests {
    use super::unit_file;
    use crate::model::Spec;
    use crate::model::units::Manager;

    #[test]
    fn unit_uses_the_local_agent_and_waits_for_readiness() {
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
            // The unit is not sandboxed, because templates may write files anywhere.
            assert!(!unit.contains("Protect") && !unit.contains("DynamicUser"), "{unit}");
        }
    }
}
