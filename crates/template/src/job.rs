//! The runtime state of one template: its queries, the results that it is waiting for, and when it renders
//! next.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_host::bounded;
use corediscover_host::hint::{WithHint as _, advise};

use super::query_name::QueryName;
use super::quiet::{QuiescenceTimer, Wait};
use super::retry::Retry;
use super::settings::{Source, TemplateSettings};
use super::world::World;
use crate::model::{Facts as _, Language, Phase, Question, Rendered, Template, TemplateError};

/// How long a template waits before its missing dependencies are logged.
const REMINDER: Duration = Duration::from_secs(5);

pub(super) struct Job {
    pub(super) settings: TemplateSettings,
    template: Template,
    /// The template's text.
    source: String,
    /// Whether the template has received a secret, which it may pass to other queries.
    has_secrets: bool,
    dependencies: BTreeSet<Question>,
    missing: BTreeSet<Question>,
    quiet: QuiescenceTimer,
    /// Whether the file has been rendered at least once with all query results.
    pub(super) is_complete: bool,
    /// When to log the missing dependencies.
    pub(super) reminder: Option<Instant>,
    /// The last preview shown instead of writing the file.
    pub(super) shown: Option<Vec<u8>>,
    /// Number of consecutive failures to write the rendered output.
    failures: u32,
}

/// The outcome of rendering a template.
pub(super) enum Run {
    /// The complete output.
    Complete(Rendered),
    /// Some query results are still missing.
    Waiting,
}

impl Job {
    /// Reads and parses the template, and schedules it to render immediately.
    pub(super) fn new(settings: TemplateSettings, now: Instant) -> anyhow::Result<Self> {
        let (name, text) = match &settings.source {
            Source::File(path) => {
                let text = bounded::read(path)
                    .with_context(|| format!("cannot read the template {}", path.display()));
                (path.display().to_string(), text.hint("`--template` takes TEMPLATE:FILE:COMMAND")?)
            }
            // A configuration may have many inline templates, so errors identify each by its destination.
            Source::Text(text) => {
                let of_file = |path: &PathBuf| format!("contents of {}", path.display());
                let name = settings.destination.as_ref().map_or_else(|| settings.source.to_string(), of_file);
                (name, text.clone().into_bytes())
            }
        };
        let source = String::from_utf8_lossy(&text).into_owned();
        let template = Template::parse(&name, text, &settings.options)?;
        for warning in template.warnings() {
            tracing::warn!("{warning}");
        }
        let mut quiet = QuiescenceTimer::default();
        quiet.changed(now, None);
        Ok(Self {
            settings,
            template,
            source,
            has_secrets: false,
            dependencies: BTreeSet::new(),
            missing: BTreeSet::new(),
            quiet,
            is_complete: false,
            reminder: None,
            shown: None,
            failures: 0,
        })
    }

    /// Schedules a render after a query result changed. The quiescence timer does not apply to the first
    /// render.
    pub(super) fn result_changed(&mut self, question: &Question, now: Instant) {
        if self.dependencies.contains(question) {
            self.quiet.changed(now, self.settings.wait.filter(|_| self.is_complete));
        }
    }

    /// A new file is world-readable by default, as with consul-template. Other users' programs may depend on that.
    pub(super) fn warn_of_public_secrets(&self) {
        let is_new = || self.settings.destination.as_ref().is_some_and(|path| !path.exists());
        if !self.is_complete
            && self.settings.file.mode.is_none()
            && self.dependencies.iter().any(Question::is_secret)
            && is_new()
        {
            tracing::warn!(
                "{}: other users may be able to read this file's secrets; set `perms = \"0600\"`",
                self.settings
            );
        }
    }

    /// Records that the destination is up to date.
    pub(super) fn delivered(&mut self) {
        (self.is_complete, self.failures) = (true, 0);
    }

    /// Schedules another render after the output could not be written. The backoff grows to at most a minute.
    pub(super) fn retry(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        let pause = Retry::default().pause_after(self.failures);
        self.quiet.changed(now, Some(Wait { min: pause, max: pause }));
    }

    /// When the template renders next; `None` while a query result is missing or if nothing has changed.
    pub(super) fn due(&self, world: &World) -> Option<Instant> {
        self.quiet.due().filter(|_| self.missing.iter().all(|question| world.get(question).is_some()))
    }

    /// Renders the template with the available results. Queries that it has stopped using are added to `gone`.
    pub(super) fn run(
        &mut self,
        world: &World,
        now: Instant,
        gone: &mut Vec<Question>,
    ) -> Result<Run, TemplateError> {
        self.quiet.begin();
        world.gave_secret.store(false, Ordering::Relaxed);
        let outcome = self.template.render(world);
        self.has_secrets |= world.gave_secret.load(Ordering::Relaxed);
        let mut rendered = match outcome {
            Ok(rendered) => rendered,
            Err(error) if self.may_succeed_later(&error) => {
                Rendered { asked: error.missing.clone(), missing: error.missing, ..Rendered::default() }
            }
            Err(error) => {
                // The error does not list the queries that were used, so retry on any new result.
                self.dependencies.extend(world.answers.keys().cloned());
                self.reminder = None;
                return Err(if world.gave_secret.load(Ordering::Relaxed) {
                    error.without_values()
                } else {
                    error
                });
            }
        };
        if rendered.missing.is_empty() {
            gone.extend(self.dependencies.difference(&rendered.asked).cloned());
            self.dependencies = std::mem::take(&mut rendered.asked);
            self.missing.clear();
            self.reminder = None;
            return Ok(Run::Complete(rendered));
        }
        if self.missing != rendered.missing {
            self.reminder = Some(now + REMINDER);
        }
        self.dependencies.extend(rendered.asked);
        self.missing = rendered.missing;
        Ok(Run::Waiting)
    }

    /// Whether an error makes the process exit. An exceeded limit does not, because a corrected KV entry resolves it.
    pub(super) fn is_fatal(&self, error: &TemplateError) -> bool {
        self.settings.error_is_fatal && !error.exceeds_limit()
    }

    /// Whether a failed render may succeed once the missing results arrive. As in consul-template, accessing
    /// a field of a result that has not arrived is a fatal error, whereas a failed function call is retried.
    fn may_succeed_later(&self, error: &TemplateError) -> bool {
        let is_mistake = self.is_fatal(error)
            && self.settings.options.language == Language::Go
            && !error.message.starts_with("error calling ");
        !is_mistake && !error.missing.is_empty()
    }

    /// The queries that the template is waiting for.
    pub(super) fn missing(&self) -> &BTreeSet<Question> {
        &self.missing
    }

    /// Whether the template depends on `question`.
    pub(super) fn depends_on(&self, question: &Question) -> bool {
        self.dependencies.contains(question)
    }

    /// Whether the template's text mentions both `pkiCert` and this field of its result. A function such as `toJSON`
    /// counts as a mention, because it can write every field, and so does a bare `.`.
    pub(super) fn mentions_certificate_field(&self, field: &str) -> bool {
        let is_encoder = |word: &str| {
            let formats = ["JSON", "Json", "YAML", "TOML"];
            let is_conversion = word.starts_with("to") || word.starts_with("mustTo");
            word == "spew" || (is_conversion && formats.iter().any(|format| word.contains(format)))
        };
        let mut words = self.source.split(|letter: char| !letter.is_ascii_alphanumeric());
        self.source.contains("pkiCert")
            && (words.any(|word| word == field || is_encoder(word)) || self.has_bare_dot())
    }

    /// Whether an action uses the whole current value, as `{{ . }}` and `{{ printf "%v" . }}` do.
    fn has_bare_dot(&self) -> bool {
        let options = &self.settings.options;
        let left = if options.left_delimiter.is_empty() { "{{" } else { &options.left_delimiter };
        let right = if options.right_delimiter.is_empty() { "}}" } else { &options.right_delimiter };
        let actions = self.source.split(left).skip(1).filter_map(|rest| rest.split(right).next());
        let is_separator = |letter: char| letter.is_whitespace() || "()|".contains(letter);
        actions.flat_map(|action| action.split(is_separator)).any(|word| word == ".")
    }

    /// The name of one of the template's queries in logs and errors.
    pub(super) fn name_of(&self, question: &Question) -> QueryName {
        if self.has_secrets {
            QueryName::limited_to(&self.source, question)
        } else {
            QueryName::full(question)
        }
    }

    /// The names of several queries, separated by commas.
    pub(super) fn names_of(&self, questions: &BTreeSet<Question>) -> String {
        questions.iter().map(|question| self.name_of(question).to_string()).collect::<Vec<_>>().join(", ")
    }

    /// Converts a template error for display, adding a hint if a query result was still missing.
    pub(super) fn explained(&self, error: TemplateError) -> anyhow::Error {
        let missing = self.names_of(&error.missing);
        let is_early = error.phase == Phase::Execute && !missing.is_empty();
        let error = anyhow::Error::new(error);
        if !is_early {
            return error;
        }
        advise(error, format!("{missing} had no result yet: wrap this part in `{{{{ with … }}}}`"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use super::{Job, Run, World};
    use crate::file::FileSettings;
    use crate::model::{Options, Question, Scope};
    use crate::settings::{Source, TemplateSettings};

    fn settings_of(text: &str) -> TemplateSettings {
        TemplateSettings {
            source: Source::Text(text.to_owned()),
            destination: None,
            options: Options::default(),
            file: FileSettings::default(),
            check: None,
            command: None,
            wait: None,
            error_is_fatal: false,
        }
    }

    #[test]
    fn bare_dot_in_an_action_may_render_the_issuer() {
        for (body, expected) in
            [("{{.}}", true), ("{{ print . | trimSpace }}", true), ("{{ .Cert }} . ", false)]
        {
            let text = [r#"{{ with pkiCert "pki/issue/web" }}"#, body, "{{ end }}"].concat();
            let job = Job::new(settings_of(&text), Instant::now()).unwrap();
            assert_eq!(job.mentions_certificate_field("CA"), expected, "{body}");
        }
    }

    #[test]
    fn failed_template_renders_again_when_the_value_is_corrected() {
        let settings = settings_of("{{ key \"port\" | parseInt }}");
        let question = Question::Key { path: "port".to_owned(), scope: Scope::default() };
        let answer = |base64: &str| {
            let body = format!(r#"[{{"Key": "port", "Value": "{base64}"}}]"#);
            Arc::new(question.read(200, body.as_bytes()).unwrap())
        };
        let now = Instant::now();
        let mut job = Job::new(settings, now).unwrap();
        // Another template has already fetched the value.
        let mut world = World::default();
        world.answers.insert(question.clone(), answer("eA=="));
        assert!(job.run(&world, now, &mut Vec::new()).is_err());
        world.answers.insert(question.clone(), answer("ODA="));
        job.result_changed(&question, now);
        assert!(job.due(&world).is_some());
        let Ok(Run::Complete(rendered)) = job.run(&world, now, &mut Vec::new()) else {
            panic!("render failed")
        };
        assert_eq!(rendered.text, b"80");
    }
}
