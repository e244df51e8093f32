//! Runs the renderer and the child process, and handles signals.

use std::pin::pin;
use std::time::Duration;

use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::causes;
use corediscover_host::log::Level;
use corediscover_host::pid_file::PidFile;
use corediscover_host::signals::ForwardedSignals;
use corediscover_host::tasks::{Spawner, Tasks};
use rustix::process::Signal;
use sd_notify::NotifyState;
use tokio::time::Instant;

use super::child::{Child, forwarded_signals};
use super::{DaemonOptions, EXIT_INTERRUPTED};
use crate::config::{Draft, Reload};
use crate::{Progress, Renderer, UnwrappedToken};

/// A renderer that is ready to run, with its settings.
struct PreparedRenderer {
    draft: Draft,
    renderer: Renderer,
    variables: Vec<(String, String)>,
}

impl PreparedRenderer {
    /// At startup, invalid templates are skipped so that the others can run. On a reload they are an error,
    /// and the running configuration is kept.
    fn new(
        options: &DaemonOptions,
        draft: Draft,
        spawner: &Spawner,
        unwrapped: &UnwrappedToken,
        is_start: bool,
    ) -> anyhow::Result<Self> {
        for warning in &draft.warnings {
            tracing::warn!("{warning}");
        }
        let mut settings = draft.settings()?;
        settings.vault.unwrapped = unwrapped.clone();
        if !is_start && !settings.once {
            // A reload during an outage of Vault must not stop the child.
            settings.vault.retry.attempts = None;
        }
        settings.skips_mistakes = is_start && !settings.once && !draft.parse_only;
        if settings.templates.is_empty() && !settings.once && draft.exec.enabled_line().is_none() {
            tracing::warn!("no templates are configured: add one with --template or --config");
        }
        let variables = settings.variables.clone();
        let client = (options.connect)(draft.agent.connection()?)?;
        let renderer = Renderer::new(settings, client, spawner.clone(), options.print)?;
        Ok(Self { draft, renderer, variables })
    }
}

/// Why the renderer stopped.
enum StopReason {
    /// Exit with this code.
    Exit(u8),
    /// The configuration was reloaded.
    Reloaded(Box<PreparedRenderer>),
}

/// Runs until a one-shot run is complete, a stop signal arrives, or the child exits. Returns the exit code.
pub(super) async fn run(options: &DaemonOptions, draft: Draft, level: &Level) -> anyhow::Result<u8> {
    let tasks = Tasks::default();
    let spawner = tasks.spawner();
    let mut ended = Ok(EXIT_SUCCESS);
    let running = async { ended = follow(options, draft, level, &spawner).await };
    Box::pin(tasks.run_until(running)).await?;
    ended
}

async fn follow(
    options: &DaemonOptions,
    draft: Draft,
    level: &Level,
    spawner: &Spawner,
) -> anyhow::Result<u8> {
    let is_only_parsed = draft.parse_only;
    let unwrapped = UnwrappedToken::default();
    let mut prepared = PreparedRenderer::new(options, draft, spawner, &unwrapped, true)?;
    if is_only_parsed {
        return Ok(EXIT_SUCCESS);
    }
    let _pid_file = prepared.draft.pid_file.as_deref().map(PidFile::write).transpose()?;
    let mut signals = ForwardedSignals::catch(&forwarded_signals())?;
    signals.catch_also(&prepared.draft.own_signals())?;
    let mut child = Child::default();
    let read_again = |signals: &mut ForwardedSignals| {
        let draft = Draft::read(&options.flags, options.locate_agent)?;
        let wanted = draft.log_level()?;
        let prepared = PreparedRenderer::new(options, draft, spawner, &unwrapped, false)?;
        signals.catch_also(&prepared.draft.own_signals())?;
        level.set(wanted);
        anyhow::Ok(prepared)
    };
    loop {
        match supervise(prepared, &mut child, &mut signals, &read_again).await? {
            StopReason::Exit(code) => return Ok(code),
            StopReason::Reloaded(new) => prepared = *new,
        }
    }
}

/// Runs the templates. A child left running from before a reload is not touched until all files are
/// rendered. It is then restarted if its settings have changed, or notified if a file has changed.
async fn supervise(
    prepared: PreparedRenderer,
    child: &mut Child,
    signals: &mut ForwardedSignals,
    read_again: &dyn Fn(&mut ForwardedSignals) -> anyhow::Result<PreparedRenderer>,
) -> anyhow::Result<StopReason> {
    let PreparedRenderer { draft, mut renderer, variables } = prepared;
    let mut progress = renderer.progress();
    let mut seen = Progress::default();
    let at_work = renderer.at_work();
    let mut token_renewal = Box::pin(renderer.token_renewal());
    let mut rendering = pin!(renderer.run());
    let mut is_rendering = true;
    // When to notify the child of changed files.
    let mut notify_at = None;
    loop {
        // The renderer finishes only with `once`. Handle pending progress before exiting, because rendering
        // the last files may still have to start the child.
        if !is_rendering && !child.is_running() && !progress.has_changed().unwrap_or(false) {
            return Ok(StopReason::Exit(EXIT_SUCCESS));
        }
        tokio::select! {
            biased;
            signal = signals.next() => {
                if Some(signal) == draft.kill_signal {
                    tracing::info!("cleaning up");
                    child.end(&draft.exec, signals, draft.kill_signal).await;
                    return Ok(StopReason::Exit(EXIT_INTERRUPTED));
                }
                if Some(signal) == draft.reload_signal {
                    tracing::info!("reloading the configuration");
                    match read_again(signals) {
                        Ok(new) => {
                            // Let running commands finish.
                            tokio::select! {
                                biased;
                                _ = at_work.lock() => {}
                                // A failed pass does not report the files that it has changed.
                                done = &mut rendering, if is_rendering => child.is_outdated |= done.is_err(),
                            }
                            child.is_outdated |= progress.borrow().changes > seen.changes;
                            return Ok(StopReason::Reloaded(Box::new(new)));
                        }
                        Err(error) => tracing::error!("{}; keeping the current configuration", causes(&error)),
                    }
                } else if signal == Signal::TERM && !child.is_running() {
                    return Ok(StopReason::Exit(EXIT_SUCCESS));
                } else {
                    child.signal(signal);
                }
            }
            code = child.ended() => {
                let code = code?;
                child.end(&draft.exec, signals, draft.kill_signal).await;
                if code != EXIT_SUCCESS {
                    tracing::error!("child process exited with code {code}");
                }
                return Ok(StopReason::Exit(code));
            }
            never = &mut token_renewal => never,
            () = until(notify_at) => {
                notify_at = None;
                child.is_outdated = false;
                match draft.exec.reload {
                    Reload::Restart => child.restart(&draft.exec, &variables, signals, draft.kill_signal).await?,
                    Reload::Signal(signal) => child.signal(signal),
                    Reload::Nothing => {}
                }
            }
            Ok(()) = progress.changed() => {
                let now = *progress.borrow_and_update();
                child.is_outdated |= now.changes > seen.changes;
                if now.is_complete && !seen.is_complete {
                    tracing::info!("all templates are rendered");
                    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
                        tracing::debug!("cannot report to systemd: {error}");
                    }
                    if draft.is_preview() {
                        child.end(&draft.exec, signals, draft.kill_signal).await;
                    } else if !child.runs_with(&draft.exec, &variables) {
                        child.restart(&draft.exec, &variables, signals, draft.kill_signal).await?;
                    }
                }
                if now.is_complete && child.is_outdated && child.is_running() {
                    // Further changes do not postpone a pending notification.
                    notify_at.get_or_insert_with(|| Instant::now() + random_below(draft.exec.splay));
                }
                seen = now;
            }
            done = &mut rendering, if is_rendering => {
                is_rendering = false;
                if let Err(error) = done {
                    child.end(&draft.exec, signals, draft.kill_signal).await;
                    return Err(error);
                }
            }
        }
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn random_below(longest: Duration) -> Duration {
    if longest.is_zero() { Duration::ZERO } else { rand::random_range(Duration::ZERO..longest) }
}
