//! Passes the messages of `deploy` and `app` through [`ProjectFlags`].

use std::path::PathBuf;

use corediscover_apps::model::hints::ProjectFlags;
use corediscover_apps::workstation::ProjectOptions;
use corediscover_host::console::{Console, ProgressBar, Usage};

use crate::cli::Output;

/// Runs a command whose notes and errors suggest commands for the same project.
pub(super) fn for_project(
    project: &ProjectOptions,
    output: &mut Output,
    command: impl FnOnce(&mut dyn Console) -> anyhow::Result<u8>,
) -> anyhow::Result<u8> {
    let flags = flags(project);
    command(&mut ProjectConsole { output, flags: &flags }).map_err(|error| complete_error(error, &flags))
}

fn flags(project: &ProjectOptions) -> ProjectFlags {
    let ProjectOptions { files, name, env_files, profiles, directory } = project;
    let texts = |paths: &[PathBuf]| paths.iter().map(|path| path.display().to_string()).collect();
    let values: [(&str, Vec<String>); 4] = [
        ("-f", texts(files)),
        ("--env-file", texts(env_files)),
        ("--profile", profiles.clone()),
        ("--project-directory", texts(directory.as_slice())),
    ];
    let words = values
        .into_iter()
        .flat_map(|(flag, values)| values.into_iter().flat_map(|value| [flag.to_owned(), value]));
    ProjectFlags { name: name.clone(), files: words.collect() }
}

/// The messages of an error cannot be changed, so it is built again if one of them suggests a command.
fn complete_error(error: anyhow::Error, flags: &ProjectFlags) -> anyhow::Error {
    let messages: Vec<String> = error.chain().map(ToString::to_string).collect();
    let changes = messages.iter().any(|message| flags.complete(message) != *message);
    let Some((root, contexts)) = messages.split_last().filter(|_| changes) else { return error };
    let usage = error.downcast_ref::<Usage>().map(|usage| usage.0);
    let root = anyhow::Error::msg(flags.complete(root).into_owned());
    contexts.iter().rev().fold(root, |cause, message| match usage {
        Some(usage) if usage == message => cause.context(Usage(usage)),
        _ => cause.context(flags.complete(message).into_owned()),
    })
}

struct ProjectConsole<'a> {
    output: &'a mut dyn Console,
    flags: &'a ProjectFlags,
}

impl Console for ProjectConsole<'_> {
    fn data(&mut self, text: &str) -> anyhow::Result<()> {
        self.output.data(text)
    }

    fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.output.bytes(bytes)
    }

    fn note(&mut self, text: &str) {
        self.output.note(&self.flags.complete(text));
    }

    fn verbatim_note(&mut self, text: &str) {
        self.output.verbatim_note(text);
    }

    fn confirm(&mut self, question: &str) -> Option<bool> {
        self.output.confirm(question)
    }

    fn progress_bar(&mut self, label: &str, total_bytes: u64) -> ProgressBar {
        self.output.progress_bar(label, total_bytes)
    }
}
