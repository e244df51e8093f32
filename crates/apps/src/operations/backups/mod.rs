//! `app backup`, `app backups` and `app restore`, and the parts of other commands that concern backups.

pub(super) mod deployment;
mod list;
mod rebuild;
pub(super) mod replace;
pub(super) mod restore;
mod switch;
pub(super) mod take;

use anyhow::Context as _;
use corediscover_catalog::volume_backups::{
    ACCESS_PATH, Access, PATH, Report, SetChange, SetName, SetReport, VolumeCommand,
};
use corediscover_host::hint::fault;

pub use self::list::{delete, list, print_password};
pub use self::rebuild::restore_lost;
pub use self::replace::{AddMachine, ReplaceRequest, replace};
pub use self::restore::{RestoreRequest, restore};
pub use self::take::take;
use super::remote::Remote;
use crate::model::backups::Refusal;
use crate::model::enumerate;
use crate::relay::Request;

fn refused(Refusal { reason, advice }: Refusal) -> anyhow::Error {
    fault(reason, advice)
}

impl Remote<'_> {
    pub(super) fn backups(&self) -> anyhow::Result<Report> {
        self.get(PATH, &[])
    }

    fn backup_access(&self, set: &SetName) -> anyhow::Result<Access> {
        let query = vec![("set".to_owned(), set.to_string())];
        let response = self.request(&Request::Get { path: ACCESS_PATH.to_owned(), query })?;
        // The parser's message could quote a secret.
        serde_json::from_str(&response.body).ok().context("cannot parse the agent's response")
    }

    /// Returns false if the table has refused the change.
    fn change_backups(&self, set: &SetName, change: SetChange) -> anyhow::Result<bool> {
        let command = VolumeCommand::Change { set: set.clone(), change: Box::new(change) };
        let response =
            self.request(&Request::Put { path: PATH.to_owned(), body: serde_json::to_string(&command)? })?;
        Ok(response.body.trim() == "true")
    }
}

/// The sets of these services, or all of the application's if there are no services.
fn select<'a>(
    report: &'a Report,
    application: &str,
    services: &[String],
) -> anyhow::Result<Vec<(&'a SetName, &'a SetReport)>> {
    let own = || report.sets.iter().filter(|(name, _)| name.application() == application);
    let includes = |(name, set): &(&SetName, &SetReport), service: &String| {
        let mut units = set.declared.iter().flat_map(|declared| &declared.units);
        name.service() == service
            || units.any(|unit| unit.starts_with(&format!("app.{application}.{service}@")))
    };
    if own().next().is_none() {
        let advice = "`corediscover deploy` turns them on for its services with data. To select another application, use -p";
        return Err(fault(format!("{application} has no backups"), advice));
    }
    if let Some(service) = services.iter().find(|service| !own().any(|set| includes(&set, service))) {
        let known: Vec<String> = own().map(|(name, _)| name.label().to_owned()).collect();
        return Err(fault(
            format!("{application} has no service {service} with backups"),
            format!("these services have backups: {}", enumerate(known.iter())),
        ));
    }
    Ok(own()
        .filter(|set| services.is_empty() || services.iter().any(|service| includes(set, service)))
        .collect())
}
