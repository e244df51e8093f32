//! The main loop: renders each template when its query results are available, then runs the commands of those
//! whose files changed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corediscover_client::Client;
use corediscover_host::hint::causes;
use corediscover_host::tasks::Spawner;
use tokio::sync::{Mutex, watch};

use super::command::Command;
use super::delivery::{Failure, preview, write};
use super::follower::Update;
use super::followers::Followers;
use super::job::{Job, Run};
use super::settings::Settings;
use super::vault::{Destinations, Vault, renew_token};
use super::world::World;
use crate::model::{Operation, Question, Rendered, VaultQuery};

/// Maximum sleep time when nothing is due.
const IDLE: Duration = Duration::from_hours(1);

/// The progress of a [`Renderer`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Whether every file has been rendered at least once.
    pub is_complete: bool,
    /// How many times files have changed.
    pub changes: u64,
}

/// A function that writes to standard output.
pub type Print = fn(&[u8]) -> anyhow::Result<()>;

/// Renders a set of templates and keeps their files up to date.
pub struct Renderer {
    settings: Settings,
    jobs: Vec<Job>,
    /// Whether invalid templates were skipped, in which case rendering can never be complete.
    has_gaps: bool,
    world: World,
    followers: Followers,
    print: Print,
    progress: watch::Sender<Progress>,
    at_work: Arc<Mutex<()>>,
}

/// A pending command, and the template that triggered it.
struct PendingCommand {
    command: Command,
    template: String,
}

impl Renderer {
    /// Reads and parses the templates without rendering them.
    ///
    /// # Errors
    /// If a template cannot be read or parsed. The error names the template and the position.
    pub fn new(
        mut settings: Settings,
        client: Client,
        spawner: Spawner,
        print: Print,
    ) -> anyhow::Result<Self> {
        let now = Instant::now();
        let (mut jobs, mut has_gaps) = (Vec::new(), false);
        for template in std::mem::take(&mut settings.templates) {
            let is_fatal = template.error_is_fatal || !settings.skips_mistakes;
            match Job::new(template, now) {
                Ok(job) => jobs.push(job),
                Err(error) if is_fatal => return Err(error),
                Err(error) => {
                    tracing::error!("{}; skipping this template", causes(&error));
                    has_gaps = true;
                }
            }
        }
        Ok(Self {
            jobs,
            has_gaps,
            world: World { variables: settings.variables.clone(), ..World::default() },
            followers: Followers::new(
                client,
                Vault::new(settings.vault.clone()),
                settings.asking.clone(),
                spawner,
            ),
            print,
            progress: watch::Sender::new(Progress::default()),
            at_work: Arc::default(),
            settings,
        })
    }

    /// Subscribes to progress updates.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Returns a lock that is held while files are written and their commands run. Acquire it before
    /// cancelling [`Self::run`]. Otherwise a file could be written without its command running, and a later
    /// renderer would skip the command because the file is already up to date.
    pub fn at_work(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.at_work)
    }

    /// Keeps Vault's token valid. It is separate from [`Self::run`], because a child process may outlive that.
    pub fn token_renewal(&self) -> impl Future<Output = !> + use<> {
        let vault = self.followers.vault.clone();
        async move { renew_token(&vault).await }
    }

    /// Renders the templates whenever their data changes, or just once if `once` is set.
    ///
    /// # Errors
    /// On a fatal error.
    pub async fn run(&mut self) -> anyhow::Result<()> {
        loop {
            let working = self.at_work().lock_owned().await;
            self.pass().await?;
            drop(working);
            if self.settings.once && self.jobs.iter().all(|job| job.is_complete) {
                return Ok(());
            }
            self.next_change().await?;
        }
    }

    /// Renders all templates that are due, then runs the commands of those whose files changed. The commands
    /// run even if another template failed, because a later pass would find those files unchanged.
    async fn pass(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        let mut commands: Vec<PendingCommand> = Vec::new();
        let mut changes = 0;
        let mut rendered = Vec::new();
        let mut first_failure = Ok(());
        for at in 0..self.jobs.len() {
            if self.jobs[at].due(&self.world).is_none_or(|time| time > now) {
                continue;
            }
            rendered.push(at);
            match self.render(at, now).await {
                Ok(false) => {}
                Ok(true) => {
                    changes += 1;
                    let settings = &self.jobs[at].settings;
                    // Deduplicate commands: one reload covers all files of a service.
                    let command = settings.command.as_ref().filter(|_| self.settings.preview.is_none());
                    if let Some(command) = command
                        && commands.iter().all(|other| other.command != *command)
                    {
                        commands.push(PendingCommand {
                            command: command.clone(),
                            template: settings.to_string(),
                        });
                    }
                }
                Err(error) => first_failure = first_failure.and(Err(error)),
            }
        }
        // Queries start after the loop, when it is known which templates share a certificate.
        for at in rendered {
            self.follow_missing(at);
        }
        let ran = self.run_commands(commands).await;
        first_failure.and(ran)?;
        let is_complete = !self.has_gaps && self.jobs.iter().all(|job| job.is_complete);
        self.progress.send_if_modified(|progress| {
            let before = *progress;
            *progress = Progress { is_complete, changes: before.changes + changes };
            *progress != before
        });
        Ok(())
    }

    /// Starts the queries that a template is waiting for.
    fn follow_missing(&mut self, at: usize) {
        let job = &self.jobs[at];
        // Once a template has rendered completely, its queries are retried indefinitely.
        let gives_up = self.settings.once || !job.is_complete;
        for question in job.missing() {
            let destinations = self.certificate_files(question);
            self.followers.follow(question, job.name_of(question), gives_up, destinations);
        }
    }

    /// The files in which an earlier run may have left the result of a call of `pkiCert`.
    fn certificate_files(&self, question: &Question) -> Destinations {
        let Question::Vault(VaultQuery { operation: Operation::Issue { destination }, .. }) = question else {
            return Destinations::default();
        };
        // A new call in a template that is already rendered has other arguments than the certificate in its file.
        let jobs = self.jobs.iter().filter(|job| job.depends_on(question) && !job.is_complete);
        let additional = (!destination.is_empty()).then(|| PathBuf::from(destination));
        // A template that is still waiting for another query may make the same call later.
        let is_used = |field| self.jobs.iter().any(|job| job.mentions_certificate_field(field));
        Destinations {
            paths: jobs.filter_map(|job| job.settings.destination.clone()).chain(additional).collect(),
            needs_issuer: is_used("CA"),
            needs_chain: is_used("CAChain"),
        }
    }

    /// Renders a template and writes the output if it is complete. Returns whether the file changed.
    async fn render(&mut self, at: usize, now: Instant) -> anyhow::Result<bool> {
        let mut gone = Vec::new();
        let job = &mut self.jobs[at];
        match job.run(&self.world, now, &mut gone) {
            Ok(Run::Complete(rendered)) => {
                for question in gone {
                    if !self.jobs.iter().any(|job| job.depends_on(&question)) {
                        self.followers.forget(&question);
                        self.world.answers.remove(&question);
                    }
                }
                self.deliver(at, &rendered).await
            }
            Ok(Run::Waiting) => Ok(false),
            Err(error) if self.settings.once || job.is_fatal(&error) => Err(job.explained(error)),
            Err(error) => {
                tracing::error!("{}", causes(&job.explained(error)));
                Ok(false)
            }
        }
    }

    async fn deliver(&mut self, at: usize, rendered: &Rendered) -> anyhow::Result<bool> {
        if !rendered.printed.is_empty() {
            (self.print)(&rendered.printed)?;
        }
        let job = &mut self.jobs[at];
        if let Some(kind) = self.settings.preview {
            job.is_complete = true;
            // A preview never updates the file, so without this check the same output would be shown after
            // every render.
            if job.shown.as_deref() == Some(&rendered.text[..]) {
                return Ok(false);
            }
            let shown = preview(job.settings.destination.as_deref(), &rendered.text, kind)?;
            job.shown = Some(rendered.text.clone());
            return shown.map_or(Ok(false), |text| (self.print)(&text).map(|()| true));
        }
        job.warn_of_public_secrets();
        let failure = match write(&job.settings, rendered, &self.settings.variables).await {
            Ok(has_changed) => {
                job.delivered();
                return Ok(has_changed);
            }
            Err(failure) => failure,
        };
        let (is_fatal, error) = match failure {
            Failure::Refused(error) => (self.settings.once, error),
            Failure::NotWritten(error) => (self.settings.once || !job.is_complete, error),
        };
        if is_fatal {
            return Err(error);
        }
        tracing::error!("{}; the file was not changed", causes(&error));
        // Do not retry if the template appends to a file, because each attempt would append the same content
        // again.
        if !rendered.files.iter().any(|file| file.append) {
            job.retry(Instant::now());
        }
        Ok(false)
    }

    /// Runs the commands sequentially. A failure does not prevent the remaining commands from running.
    async fn run_commands(&self, commands: Vec<PendingCommand>) -> anyhow::Result<()> {
        let mut first_failure = Ok(());
        for PendingCommand { command, template } in commands {
            tracing::info!("{template}: running `{}`", command.line);
            if let Err(error) = command.run(&self.settings.variables).await {
                let error = error.context(format!("{template}: the command `{}` failed", command.line));
                if self.settings.once {
                    first_failure = first_failure.and(Err(error));
                } else {
                    tracing::error!("{}", causes(&error));
                }
            }
        }
        first_failure
    }

    /// Waits until a template may be due.
    async fn next_change(&mut self) -> anyhow::Result<()> {
        let due = self.jobs.iter().filter_map(|job| job.due(&self.world));
        let reminders = self.jobs.iter().filter_map(|job| job.reminder);
        let next = due.chain(reminders).min().unwrap_or_else(|| Instant::now() + IDLE);
        let mut news = tokio::select! {
            news = self.followers.next() => Some(news),
            () = tokio::time::sleep_until(next.into()) => None,
        };
        while let Some(one) = news {
            self.take(one)?;
            news = self.followers.waiting();
        }
        self.remind();
        Ok(())
    }

    fn take(&mut self, news: Update) -> anyhow::Result<()> {
        let now = Instant::now();
        self.world.answers.insert(news.question.clone(), news.answer?);
        // With `once`, a completed template is not rendered again while others are waiting, so its command
        // also runs only once.
        let once = self.settings.once;
        for job in self.jobs.iter_mut().filter(|job| !(once && job.is_complete)) {
            job.result_changed(&news.question, now);
        }
        Ok(())
    }

    /// Logs the missing dependencies of templates that have been waiting for a while.
    fn remind(&mut self) {
        let now = Instant::now();
        for job in self.jobs.iter_mut().filter(|job| job.reminder.is_some_and(|time| time <= now)) {
            job.reminder = None;
            tracing::warn!("{} is waiting for {}", job.settings, job.names_of(job.missing()));
        }
    }
}
