//! Generates the unit of the scheduler's executor. It is opt-in, because it runs users' units as root.

use corediscover_catalog::schedule::WATCHDOG;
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

#[cfg(test)]
mod tests {
    use crate::model::format::Format;
    use crate::model::{SpecError, spec_file};

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

    #[test]
    fn spec_file_passes_its_signers_to_the_unit_in_every_format_with_systemd() {
        let draft = spec_file::read(&format!("scheduler: true\nsigners:\n- {KEY} 100% \"mine\"")).unwrap();
        for format in Format::ALL {
            let spec = draft.clone().into_spec(format);
            if format == Format::Compose {
                assert_eq!(spec, Err(SpecError::SchedulerInContainer));
                continue;
            }
            let spec = spec.unwrap();
            let files = format.files(&spec).unwrap();
            assert!(files.iter().any(|file| file.text.contains(&format!("{KEY} 100___mine_"))), "{format:?}");
            let printed = spec_file::read(&spec_file::print(&spec, format).unwrap()).unwrap();
            assert_eq!((printed.scheduler, &printed.signers), (Some(true), &draft.signers));
        }
    }

    #[test]
    fn scheduler_and_signers_need_each_other() {
        for text in ["scheduler: true".to_owned(), format!("signers: {KEY}")] {
            assert_eq!(
                spec_file::read(&text).unwrap().into_spec(Format::Units),
                Err(SpecError::SchedulerSigners)
            );
        }
    }
}
