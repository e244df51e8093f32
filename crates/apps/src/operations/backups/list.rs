//! `app backups`, which also prints the password and deletes backups.

use corediscover_catalog::volume_backups::{Report, SetChange};
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::fault;

use super::select;
use crate::model::backups::{Listing, survives_only_here};
use crate::model::enumerate;
use crate::operations::remote::Remote;
use crate::operations::ssh::connect;
use crate::operations::{Access, Reporter, UNCHANGED};

pub fn list(
    access: &Access,
    application: &str,
    services: &[String],
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let remote = Remote::new(&session)?;
    let report = remote.backups()?;
    let sets = select(&report, application, services)?;
    let all = sets.iter().flat_map(|(name, set)| set.backups().iter().map(move |backup| (*name, backup)));
    let listing = Listing::new(&report, all);
    reporter.result(&listing, &listing.text())?;
    for (name, set) in sets {
        let label = name.label();
        if set.declared.is_none() {
            reporter.console.note(&format!(
                "note: {label} gets no new backups, because it has no replica or has `x-backup: false`"
            ));
        } else if set.backups().is_empty() {
            reporter.console.note(&format!("note: {label} has no backup yet"));
        }
        let is_about_it = |message: &str| message.split(' ').any(|word| word == name.as_str());
        for alarm in report.alarms.iter().filter(|alarm| is_about_it(&alarm.message)) {
            reporter.console.note(&format!("warning: {}: {}", alarm.message, alarm.cause));
        }
    }
    warn_about_single_machine(&remote, &report, reporter).map(|()| EXIT_SUCCESS)
}

pub(super) fn warn_about_single_machine(
    remote: &Remote<'_>,
    report: &Report,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let machines = remote.cluster.overview()?.machines.len();
    survives_only_here(report, machines).inspect(|warning| reporter.console.note(warning));
    Ok(())
}

pub fn print_password(access: &Access, application: &str, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let remote = Remote::new(&session)?;
    for (name, _) in select(&remote.backups()?, application, &[])? {
        if let Some(password) = remote.backup_access(name)?.passwords.get(application) {
            return reporter.console.data(&format!("{}\n", password.expose())).map(|()| EXIT_SUCCESS);
        }
    }
    Err(fault(format!("{application} has no password yet"), "run `corediscover app backup`"))
}

/// Deletes all backups of these services. `is_confirmed` skips the question.
pub fn delete(
    access: &Access,
    application: &str,
    services: &[String],
    is_confirmed: bool,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let remote = Remote::new(&session)?;
    let report = remote.backups()?;
    let sets = select(&report, application, services)?;
    if let Some((name, _)) = sets.iter().find(|(_, set)| set.declared.is_some()) {
        let advice = "give it `x-backup: false` and run `corediscover deploy`, or name only the services without backups";
        return Err(fault(format!("{} still gets backups", name.label()), advice).context(UNCHANGED));
    }
    let names: Vec<String> = sets.iter().map(|(name, _)| name.to_string()).collect();
    let names = enumerate(names.iter());
    let question = format!("Delete all backups of {names}, on the machines and in the bucket?");
    if !is_confirmed && reporter.console.confirm(&question) != Some(true) {
        return Err(fault("the deletion was not confirmed", "pass --yes").context(UNCHANGED));
    }
    for (name, _) in sets {
        anyhow::ensure!(
            remote.change_backups(name, SetChange::Delete)?,
            "the cluster has refused to delete {name}"
        );
    }
    reporter.line(&format!("The backups of {names} are deleted. The machines now remove the files, except the uploads of a cluster from before a rebuild."));
    Ok(EXIT_SUCCESS)
}
