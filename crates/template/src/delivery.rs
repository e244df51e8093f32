//! Brings the text of a template to its place: into its file, or onto the screen.

use std::path::Path;

use anyhow::Context as _;
use corediscover_host::hint::causes;
use corediscover_model::diff::unified;

use super::file::{Draft, FileSettings, Present, write_to_stream};
use super::settings::{Preview, TemplateSettings};
use crate::model::{FileToWrite, Rendered};

/// Why a file has not changed.
#[derive(Debug)]
pub(super) enum Failure {
    /// Its check refuses the new version.
    Refused(anyhow::Error),
    /// It cannot be written.
    NotWritten(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::NotWritten(error)
    }
}

/// Writes the file of a template, and those that the template names itself; whether its own one has changed.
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
    let present = Present::at(destination)?;
    if is_there(&present, destination, &rendered.text, &settings.file) {
        return Ok(false);
    }
    if matches!(present, Present::Stream) {
        write_to_stream(destination, &rendered.text)?;
        return Ok(true);
    }
    let draft = Draft::write(destination, &present, &rendered.text, &settings.file)?;
    if let Some(check) = &settings.check {
        let checked = check.about(draft.path()).run(variables).await;
        let refuses = || format!("{settings}: the check `{}` refuses the new version", check.line);
        checked.with_context(refuses).map_err(Failure::Refused)?;
    }
    if settings.file.backup {
        present.keep(destination)?;
    }
    draft.publish()?;
    tracing::info!("{settings}: written");
    Ok(true)
}

/// Whether a file has its text already. Then only its owner and its permissions are changed.
fn is_there(present: &Present, path: &Path, text: &[u8], settings: &FileSettings) -> bool {
    let is_there = present.is(text);
    if is_there && let Err(error) = present.adjust(path, settings) {
        tracing::warn!("{} keeps its owner or permissions: {}", path.display(), causes(&error));
    }
    is_there
}

/// Writes a file of `writeToFile`.
fn write_beside(file: &FileToWrite) -> anyhow::Result<()> {
    let path = Path::new(&file.path);
    let present = Present::at(path)?;
    let before = if file.append { present.text() } else { &[] };
    let text = [before, &file.text].concat();
    if matches!(present, Present::Stream) {
        return write_to_stream(path, &file.text);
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
    // A user or a group alone goes with that of this process, not with that of the old file.
    let has_owner = settings.user.is_some() || settings.group.is_some();
    let present = if has_owner { Present::Nothing } else { present };
    Draft::write(path, &present, &text, &settings)?.publish()
}

/// What is shown in place of a written file; nothing if the file has this text already.
pub(super) fn preview(
    destination: Option<&Path>,
    text: &[u8],
    preview: Preview,
) -> anyhow::Result<Option<Vec<u8>>> {
    let present = destination.map_or(Ok(Present::Nothing), Present::at)?;
    if present.is(text) {
        return Ok(None);
    }
    let name = destination.map(|path| path.display().to_string()).unwrap_or_default();
    Ok(Some(match preview {
        Preview::Text => [format!("> {name}\n").as_bytes(), text].concat(),
        Preview::Difference => {
            let [before, after] = [present.text(), text].map(String::from_utf8_lossy);
            unified(&name, &before, &format!("{name} (new)"), &after).into_bytes()
        }
    }))
}
