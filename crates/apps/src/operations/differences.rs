//! Finds what a revision changes in each service, and asks before a rollback that may do harm.

use corediscover_host::console::Console;
use corediscover_host::hint::fault;

use super::remote::Remote;
use super::revision::Checked;
use crate::model::plan::Action;
use crate::model::record::{ContentChange, Record};
use crate::model::{changes, enumerate};

/// The record has such lists for each service of each revision.
const LIST_BYTES_MAX: usize = 200;

impl Checked {
    /// Sets [`Self::differences`], and adds those of the attachments to the revision.
    pub(super) fn compare(&mut self, remote: &Remote<'_>, record: &Record) {
        let request = &self.request;
        let installed = self.installed_contents(remote, |service| {
            request.contents.contains_key(service)
                && self.plan.services.get(service).is_some_and(|part| part.action == Action::Update)
        });
        let adopted = request.adoption.iter().flat_map(|takeover| &takeover.adoption.containers);
        for (name, new) in
            request.target.services.iter().filter(|(name, _)| self.plan.services.contains_key(*name))
        {
            let contents = request.contents.get(name);
            if let Some((container, contents)) =
                adopted.clone().find(|one| one.service == *name).zip(contents)
            {
                self.differences
                    .insert(name.clone(), changes::of_adoption(container, &new.description, contents));
                continue;
            }
            let Some(old) = self.before.services.get(name) else { continue };
            let mut found = changes::of_units(&old.description, &new.description);
            if old.state.version != new.state.version {
                let compared = installed.get(name).zip(contents).map(|(installed, contents)| ContentChange {
                    from: old.state.version.clone(),
                    lists: changes::of_contents(installed, contents),
                    has_secrets: changes::may_change_secrets(installed, contents),
                });
                if let Some(mut change) =
                    compared.or_else(|| record.changes_back(name, &old.state.version, &new.state.version))
                {
                    found.extend(change.lists.iter().cloned());
                    found.extend(
                        found.is_empty().then(|| "restart or stop settings, or the release".to_owned()),
                    );
                    change
                        .lists
                        .iter_mut()
                        .for_each(|list| list.truncate(list.floor_char_boundary(LIST_BYTES_MAX)));
                    self.revision.changes.insert(name.clone(), change);
                } else if found.is_empty() || contents.is_none() {
                    let doubt = if found.is_empty() { "" } else { "possibly " };
                    found.push(format!("{doubt}variables, files or settings"));
                }
            } else if old.description.login_digest != new.description.login_digest {
                found.push("registry login".to_owned());
            }
            self.differences.insert(name.clone(), found);
        }
    }

    /// An old password locks a service out, and an old version may not read the present data.
    pub(super) fn confirm_return(&self, console: &mut dyn Console) -> anyhow::Result<()> {
        let (mut with_data, mut with_secrets) = (Vec::new(), Vec::new());
        for (name, part) in &self.plan.services {
            let [old, new] = [&self.before, &self.request.target].map(|target| target.services.get(name));
            if old.map(|old| &old.state.version) == new.map(|new| &new.state.version)
                || part.action == Action::Keep
            {
                continue;
            }
            if old.into_iter().chain(new).any(|service| service.description.keeps_data()) {
                with_data.push(name);
            } else if part.action == Action::Update
                && self.revision.changes.get(name).is_none_or(|one| one.has_secrets)
            {
                with_secrets.push(name);
            }
        }
        let risks = [
            (with_data, "changes services whose data stays as it is"),
            (with_secrets, "may return to old secrets"),
        ];
        let risks = risks.iter().filter(|(names, _)| !names.is_empty());
        let risks: Vec<String> =
            risks.map(|(names, risk)| format!("{risk} ({})", enumerate(names.iter()))).collect();
        let risks = risks.join(", and ");
        if risks.is_empty() || console.confirm(&format!("The rollback {risks}. Continue?")) == Some(true) {
            return Ok(());
        }
        Err(fault(
            format!("the rollback {risks}, and was not confirmed"),
            "check the changes above, and pass --yes",
        ))
    }
}
