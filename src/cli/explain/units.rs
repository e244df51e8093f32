//! Finds the scheduler's units that belong to the name being explained.

use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_catalog::schedule::rows::Phase;
use corediscover_client::{Client, ClientError};
use corediscover_doctor::status::{read_scheduler, units};
use corediscover_fleet::model::schedule::whole_name;

/// Returns the overview with only the units that have this name or provide the service `subject`. Without a
/// name, it has the units with a problem.
pub(super) async fn related(client: &Client, name: &str, subject: &str) -> Result<Overview, ClientError> {
    // A client would wait for a server, and `explain` must respond while there is none.
    if !client.status_leader().await.is_ok_and(|leader| leader.is_some()) {
        return Ok(Overview::default());
    }
    let mut overview = read_scheduler(client).await?.unwrap_or_default();
    overview.units.retain(|unit, view| {
        if name.is_empty() {
            return has_problem(view);
        }
        if let Some(own) = UnitName::parse(unit) {
            let is_named =
                [own.application, &own.catalog_name()].iter().any(|name| name.eq_ignore_ascii_case(subject));
            return view.desired == Phase::Launched && (is_named || *unit == whole_name(name));
        }
        let mut services = view.services.iter().map(String::as_str).chain(unit.split(['@', '.']).next());
        !is_template(unit)
            && (*unit == whole_name(name) || services.any(|service| service.eq_ignore_ascii_case(subject)))
    });
    Ok(overview)
}

pub(super) fn has_problem(unit: &UnitView) -> bool {
    unit.excluded.is_some() || unit.current().any(|(_, copy)| copy.state.health != Health::Ready)
}

pub(super) fn text(overview: &Overview) -> String {
    overview.units.iter().map(|(name, unit)| format!("\n{}", units::details(overview, name, unit))).collect()
}
