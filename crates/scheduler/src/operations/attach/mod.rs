//! Reads the files and registry logins that local unit files attach.
//!
//! Text from the cluster must never cause a read. Otherwise, whoever can write to the table could make an
//! operator upload any file.

mod files;
mod logins;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::attachments::{
    Attachments, Login, depends_on_instance, has_declarations,
};
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, causes, fault};

use self::logins::Logins;
use super::cluster::Cluster;
use super::deploy::RequestedUnit;
use crate::model::attach::declarations::Declarations;
use crate::model::attach::usage;

/// The operator's machine, as a source of attachments.
pub struct Workstation {
    home: Option<PathBuf>,
    logins: Logins,
    /// The results for each unit file, so that its instances get the same bytes even if a file changes meanwhile.
    cache: Vec<((PathBuf, Declarations), Arc<Attachments>)>,
}

impl Workstation {
    pub fn from_environment() -> Self {
        Self::new(|name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from))
    }

    fn new(variable: impl Fn(&str) -> Option<PathBuf>) -> Self {
        Self { home: variable("HOME"), logins: Logins::new(variable), cache: Vec::new() }
    }

    /// The operator's login for a registry, and the key under which engines look it up.
    pub fn login(&mut self, registry: &str) -> anyhow::Result<(String, Login)> {
        self.logins.find(registry).map(|found| (found.key, found.login))
    }

    /// Adds the attachments to the units that have a local file, and warns about mistakes in their use.
    pub fn attach(
        &mut self,
        cluster: &Cluster<'_>,
        units: &mut [RequestedUnit],
        replace: bool,
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let mut printed = BTreeSet::new();
        for unit in units {
            match self.attach_to(unit) {
                Ok(notes) => {
                    for note in notes.into_iter().filter(|note| printed.insert(note.clone())) {
                        output.note(&note);
                    }
                }
                // An operator who has the unit file but not its secrets can still start the stored version.
                Err(error) if !replace && is_stored(cluster, unit)? => {
                    let (name, cause) = (&unit.name, causes(&error));
                    output.note(&format!("warning: {name}: using the version in the cluster: {cause}"));
                    unit.file = None;
                }
                Err(error) => {
                    return Err(error.context(format!("nothing was changed: cannot submit {}", unit.name)));
                }
            }
        }
        Ok(())
    }

    /// Returns the notes for the operator.
    fn attach_to(&mut self, unit: &mut RequestedUnit) -> anyhow::Result<Vec<String>> {
        let (name, mut notes) = (&unit.name, Vec::new());
        let (Some(path), Some(text)) = (&unit.path, &unit.file) else { return Ok(notes) };
        // The deployment reports an invalid unit.
        if parse_unit(name, text).is_err() {
            return Ok(notes);
        }
        if is_template(name) && depends_on_instance(text) {
            Declarations::parse(&name.replace("@.", "@1."), text)?;
            return Ok(vec![format!(
                "note: {name}: its attachments depend on the instance, so each new instance needs this local file"
            )]);
        }
        let key = (path.clone(), Declarations::parse(name, text)?);
        let attachments = if let Some((_, cached)) = self.cache.iter().find(|(known, _)| *known == key) {
            cached.clone()
        } else {
            let read = Arc::new(self.read(path, &key.1, &mut notes)?);
            self.cache.push((key, read.clone()));
            read
        };
        let warnings = usage::check(name, text, &attachments)?;
        notes.extend(warnings.iter().map(|warning| format!("warning: {}: {warning}", path.display())));
        unit.attachments = has_declarations(text).then_some(attachments);
        Ok(notes)
    }

    fn read(
        &mut self,
        unit_file: &Path,
        declarations: &Declarations,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Attachments> {
        let (mut attachments, unit) = (Attachments::default(), unit_file.display());
        for (line, declaration) in &declarations.files {
            let place = || format!("line {line}: cannot attach {}", declaration.path);
            let path = self.resolve(unit_file, &declaration.path).with_context(place)?;
            let before = attachments.files.len();
            files::add(&mut attachments, &path, declaration).with_context(place)?;
            let count = attachments.files.len() - before;
            let count = if count > 1 { format!(" ({count} files)") } else { String::new() };
            notes.push(format!("note: {unit} attaches {}{count}", path.display()));
        }
        for (line, registry) in &declarations.logins {
            let place = || format!("line {line}: cannot attach the login for {registry}");
            let found = self.logins.find(registry).with_context(place)?;
            notes.push(format!("note: {unit} attaches the login for {} from {}", found.key, found.source));
            if attachments.logins.insert(found.key, found.login).is_some() {
                return Err(fault("it is already attached", "remove this line").context(place()));
            }
        }
        Ok(attachments)
    }

    fn resolve(&self, unit_file: &Path, path: &str) -> anyhow::Result<PathBuf> {
        let Some(rest) = path.strip_prefix("~/") else { return Ok(unit_file.with_file_name("").join(path)) };
        let home = self.home.as_ref().context("HOME is not set").hint("write the full path")?;
        Ok(home.join(rest.trim_start_matches('/')))
    }
}

/// Whether the cluster has the unit, or a template that can provide its attachments.
fn is_stored(cluster: &Cluster<'_>, unit: &RequestedUnit) -> anyhow::Result<bool> {
    let stored = cluster.files(&[unit.name.clone(), unit.file_name()])?;
    Ok(stored.values().any(|found| found.name == unit.name || !depends_on_instance(&found.text)))
}
