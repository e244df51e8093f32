//! Generates the unit of the scheduler's executor. It is opt-in, because it runs users' units as root.

use corediscover_model::scheduler::WATCHDOG;
use serde::Serialize;

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

pub const SCHEDULER: &str = "corediscover-scheduler.service";

#[derive(Serialize)]
struct Values<'a> {
    #[serde(flatten)]
    unit: ClientUnit<'a>,
    signers: Vec<String>,
    watchdog: u64,
}

/// Generates the unit for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    let unit = ClientUnit::new(spec, manager, Directives::new(spec, manager));
    let values = Values {
        unit,
        signers: spec.signers.iter().map(ToString::to_string).collect(),
        watchdog: WATCHDOG.as_secs(),
    };
    Ok(UnitFile { name: SCHEDULER, text: render("scheduler", &values)? })
}
