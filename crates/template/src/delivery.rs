//! Writes a rendered template to its destination file, or formats it as a preview.

use std::path::Path;

use anyhow::Context as _;
use corediscover_base::diff::unified_exact;
use corediscover_host::hint::causes;

use super::file::{DestinationState, Draft, FileSettings, locate, write_to_stream};
use super::location::Location;
use super::settings::{Preview, TemplateSettings};
use crate::model::{FileToWrite, Rendered};

/// Why a file was not updated.
#[derive(Debug)]
pub(super) enum Failure {
    /// The check command rejected the new version.
    Refused(anyhow::Error),
    /// The file could not be written.
    NotWritten(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::NotWritten(error)
    }
}

/// Writes a template's destination file and any `writeToFile` outputs. Returns whether the destination changed.
pub(super) async fn write(
    settings: &TemplateSettings,
    rendered: &Rendered,
    variables: &[(String, String)],
) -> Result<bool, Failure> {
    for file in &rendered.files {
        write_beside(file)?;
    }
    let destination = settings.destination.as_deref();
    let destination = destination.with_context(|| format!("{}: missing destination", settings.source))?;
    let destination = &locate(destination, &settings.file)?;
    let present = DestinationState::at(destination)?;
    if is_there(&present, &destination.path, &rendered.text, &settings.file) {
        return Ok(false);
    }
    if matches!(present, DestinationState::Stream) {
        write_to_stream(destination, &rendered.text)?;
        return Ok(true);
    }
    let draft = Draft::write(destination, &present, &rendered.text, &settings.file)?;
    if let Some(check) = &settings.check {
        let checked = check.about(draft.path()).run(variables).await;
        let refuses = || format!("{settings}: the check `{}` rejected the new version", check.line);
        checked.with_context(refuses).map_err(Failure::Refused)?;
    }
    if settings.file.backup {
        present.keep(destination)?;
    }
    draft.publish()?;
    tracing::info!("{settings}: written");
    Ok(true)
}

/// Whether the file already has this content. If so, only its owner and permissions are updated.
fn is_there(present: &DestinationState, path: &Path, text: &[u8], settings: &FileSettings) -> bool {
    let is_there = present.is(text);
    if is_there && let Err(error) = present.adjust(settings) {
        tracing::warn!("cannot change the owner or permissions of {}: {}", path.display(), causes(&error));
    }
    is_there
}

/// Writes a file requested by `writeToFile`.
fn write_beside(file: &FileToWrite) -> anyhow::Result<()> {
    let path = Path::new(&file.path);
    let location = locate(path, &FileSettings::default())?;
    let present = DestinationState::at(&location)?;
    let before = if file.append { present.text() } else { &[] };
    let text = [before, &file.text].concat();
    if matches!(present, DestinationState::Stream) {
        return write_to_stream(&location, &file.text);
    }
    let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let settings = FileSettings {
        mode: Some(file.mode),
        user: given(&file.user),
        group: given(&file.group),
        ..FileSettings::default()
    };
    if is_there(&present, path, &text, &settings) {
        return Ok(());
    }
    // If only a user or only a group is given, the other comes from this process, not from the old file.
    let has_owner = settings.user.is_some() || settings.group.is_some();
    let present = if has_owner { DestinationState::Nothing } else { present };
    Draft::write(&location, &present, &text, &settings)?.publish()
}

/// Formats the preview shown instead of writing the file. Returns `None` if the file already has this content.
pub(super) fn preview(
    destination: Option<&Path>,
    text: &[u8],
    preview: Preview,
) -> anyhow::Result<Option<Vec<u8>>> {
    let find =
        |path: &Path| Location::find(path, false).with_context(|| format!("cannot read {}", path.display()));
    let location = destination.map(find).transpose()?.flatten();
    let present = location.as_ref().map_or(Ok(DestinationState::Nothing), DestinationState::at)?;
    if present.is(text) {
        return Ok(None);
    }
    let name = destination.map_or_default(|path| path.display().to_string());
    Ok(Some(match preview {
        Preview::Text => [format!("> {name}\n").as_bytes(), text].concat(),
        Preview::Difference => unified_exact(&name, present.text(), &format!("{name} (new)"), text),
    }))
}
