//! One template at work: what it has asked, what it waits for, and when it runs next.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, advise};

use super::quiet::{Quiet, Wait};
use super::settings::{Retry, Source, TemplateSettings};
use super::world::World;
use crate::model::{Facts as _, Language, Phase, Question, Rendered, Template, TemplateError};

/// How long a template waits before the log says for what.
const REMINDER: Duration = Duration::from_secs(5);

pub(super) struct Job {
    pub(super) settings: TemplateSettings,
    template: Template,
    asked: BTreeSet<Question>,
    missing: BTreeSet<Question>,
    quiet: Quiet,
    /// Whether its file was there once, with all answers.
    pub(super) is_complete: bool,
    /// When the log says what it waits for.
    pub(super) reminder: Option<Instant>,
    /// What was shown last in place of a file.
    pub(super) shown: Option<Vec<u8>>,
    /// How often its last text could not be put into its file.
    failures: u32,
}

/// What a run gave.
pub(super) enum Run {
    /// The whole text.
    Complete(Rendered),
    /// Some answers are not there yet.
    Waiting,
}

impl Job {
    /// Reads the template. It runs at once.
    pub(super) fn new(settings: TemplateSettings, now: Instant) -> anyhow::Result<Self> {
        let (name, text) = match &settings.source {
            Source::File(path) => {
                let text = std::fs::read(path)
                    .with_context(|| format!("cannot read the template {}", path.display()));
                (path.display().to_string(), text.hint("`-template` takes TEMPLATE:FILE:COMMAND")?)
            }
            // A configuration may have many of them, so errors name the file that this one makes.
            Source::Text(text) => {
                let of_file = |path: &PathBuf| format!("contents of {}", path.display());
                let name = settings.destination.as_ref().map_or_else(|| settings.source.to_string(), of_file);
                (name, text.clone().into_bytes())
            }
        };
        let template = Template::parse(&name, text, &settings.options)?;
        let mut quiet = Quiet::default();
        quiet.changed(now, None);
        Ok(Self {
            settings,
            template,
            asked: BTreeSet::new(),
            missing: BTreeSet::new(),
            quiet,
            is_complete: false,
            reminder: None,
            shown: None,
            failures: 0,
        })
    }

    /// Takes note of a new answer. The first file does not wait for changes to come to rest.
    pub(super) fn answered(&mut self, question: &Question, now: Instant) {
        if self.asked.contains(question) {
            self.quiet.changed(now, self.settings.wait.filter(|_| self.is_complete));
        }
    }

    /// Takes note that its file has the new text.
    pub(super) fn delivered(&mut self) {
        (self.is_complete, self.failures) = (true, 0);
    }

    /// Lets it run again although nothing has changed: its file lacks the new text. The pause grows up to a minute.
    pub(super) fn retry(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        let pause = Retry::default().pause_after(self.failures);
        self.quiet.changed(now, Some(Wait { min: pause, max: pause }));
    }

    /// When it runs next; `None` while an answer is missing, or when nothing has changed.
    pub(super) fn due(&self, world: &World) -> Option<Instant> {
        self.quiet.due().filter(|_| self.missing.iter().all(|question| world.get(question).is_some()))
    }

    /// Runs the template with what is known. `gone` gets the questions that it has asked before and does not ask any more.
    pub(super) fn run(
        &mut self,
        world: &World,
        now: Instant,
        gone: &mut Vec<Question>,
    ) -> Result<Run, TemplateError> {
        self.quiet.begin();
        let mut rendered = match self.template.render(world) {
            Ok(rendered) => rendered,
            Err(error) if self.has_chance(&error) => {
                Rendered { asked: error.missing.clone(), missing: error.missing, ..Rendered::default() }
            }
            Err(error) => {
                // The error does not say what was asked, so any new answer is a reason to try again.
                self.asked.extend(world.answers.keys().cloned());
                return Err(error);
            }
        };
        if rendered.missing.is_empty() {
            gone.extend(self.asked.difference(&rendered.asked).cloned());
            self.asked = std::mem::take(&mut rendered.asked);
            self.missing.clear();
            self.reminder = None;
            return Ok(Run::Complete(rendered));
        }
        if self.missing != rendered.missing {
            self.reminder = Some(now + REMINDER);
        }
        self.asked.extend(rendered.asked);
        self.missing = rendered.missing;
        Ok(Run::Waiting)
    }

    /// Whether a run may succeed when the answers are there. As in consul-template, a field of what is not known yet is a
    /// mistake that ends the program; a function gets another chance.
    fn has_chance(&self, error: &TemplateError) -> bool {
        let is_mistake = self.settings.error_is_fatal
            && self.settings.options.language == Language::Go
            && !error.message.starts_with("error calling ");
        !is_mistake && !error.missing.is_empty()
    }

    /// What it waits for.
    pub(super) fn missing(&self) -> &BTreeSet<Question> {
        &self.missing
    }

    /// Whether it asks this.
    pub(super) fn asks(&self, question: &Question) -> bool {
        self.asked.contains(question)
    }
}

/// The error for users: what can be done about it, too.
pub(super) fn explained(error: TemplateError) -> anyhow::Error {
    let missing: Vec<String> = error.missing.iter().map(ToString::to_string).collect();
    let is_early = error.phase == Phase::Execute && !missing.is_empty();
    let error = anyhow::Error::new(error);
    if !is_early {
        return error;
    }
    let missing = missing.join(", ");
    advise(error, format!("{missing} had no answer yet: put this part into `{{{{ with … }}}}`"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use super::{Job, Run, World};
    use crate::file::FileSettings;
    use crate::model::{Options, Question, Scope};
    use crate::settings::{Source, TemplateSettings};

    #[test]
    fn a_template_that_fails_runs_again_when_the_value_is_corrected() {
        let settings = TemplateSettings {
            source: Source::Text("{{ key \"port\" | parseInt }}".to_owned()),
            destination: None,
            options: Options::default(),
            file: FileSettings::default(),
            check: None,
            command: None,
            wait: None,
            error_is_fatal: false,
        };
        let question = Question::Key { path: "port".to_owned(), scope: Scope::default() };
        let answer = |base64: &str| {
            let body = format!(r#"[{{"Key": "port", "Value": "{base64}"}}]"#);
            Arc::new(question.read(200, body.as_bytes()).unwrap())
        };
        let now = Instant::now();
        let mut job = Job::new(settings, now).unwrap();
        // Another template has asked for the value before.
        let mut world = World::default();
        world.answers.insert(question.clone(), answer("eA=="));
        assert!(job.run(&world, now, &mut Vec::new()).is_err());
        world.answers.insert(question.clone(), answer("ODA="));
        job.answered(&question, now);
        assert!(job.due(&world).is_some());
        let Ok(Run::Complete(rendered)) = job.run(&world, now, &mut Vec::new()) else { panic!("it fails") };
        assert_eq!(rendered.text, b"80");
    }
}
