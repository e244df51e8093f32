//! Runs programs and blocking calls with a timeout.

use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::shell::quote;
use tokio::sync::oneshot;

use super::handler;

/// The kernel appends this to the path of a running binary that was replaced, for example by an upgrade.
const REPLACED: &str = " (deleted)";

/// The path of this binary, or of the one that has replaced it.
pub fn own_binary() -> String {
    let path =
        std::env::current_exe().map_or_else(|_| "corediscover".to_owned(), |path| path.display().to_string());
    path.strip_suffix(REPLACED).unwrap_or(&path).to_owned()
}

/// The context of an error that kept the named program from starting.
#[derive(Debug, thiserror::Error)]
#[error("cannot start {0}")]
pub struct CannotStart(pub String);

/// A program has exited with a status other than 0.
#[derive(Debug, thiserror::Error)]
#[error("`{command}` failed: {message}")]
pub struct Unsuccessful {
    command: String,
    message: String,
}

/// A call of [`within`] has exceeded its deadline.
#[derive(Debug, thiserror::Error)]
#[error("{what}: no response within {deadline:?}")]
pub struct TimedOut {
    what: String,
    deadline: Duration,
}

/// The path of this binary, for commands shown to users. Its directory is often not in the shell's `PATH`.
pub fn own_path() -> String {
    quote(&own_binary())
}

/// Runs a program and returns its output. After `deadline`, the program and its descendants are killed.
///
/// # Errors
/// If it fails; names the program, its arguments and its error output.
pub async fn run(program: &str, arguments: &[&str], deadline: Duration) -> anyhow::Result<String> {
    let mut command = std::process::Command::new(program);
    // English messages without colours.
    command.args(arguments).env("LC_ALL", "C").env("SYSTEMD_COLORS", "0");
    // systemctl would report its exit status to the caller's unit, and systemd would log a warning each time.
    command.env_remove("NOTIFY_SOCKET");
    let output = tokio::time::timeout(deadline, handler::output(command))
        .await
        .with_context(|| format!("`{program} {}` took longer than {deadline:?}", arguments.join(" ")))?
        .with_context(|| CannotStart(program.to_owned()))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        bail!(Unsuccessful { command: format!("{program} {}", arguments.join(" ")), message });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a call that may block forever, on its own thread. After a timeout the thread is left running; it does not
/// keep the process from exiting.
///
/// # Errors
/// If the call fails or takes longer than `deadline`.
pub async fn within<T: Send + 'static>(
    what: &str,
    deadline: Duration,
    call: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name(what.to_owned())
        .spawn(move || {
            // Fails if the caller has stopped waiting.
            drop(sender.send(call()));
        })
        .with_context(|| format!("cannot start a thread for: {what}"))?;
    match tokio::time::timeout(deadline, receiver).await {
        Ok(Ok(given)) => given,
        Ok(Err(_)) => bail!("{what}: the thread exited without a result"),
        Err(_) => bail!(TimedOut { what: what.to_owned(), deadline }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{run, within};

    const LONG: Duration = Duration::from_mins(1);
    const SHORT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn a_programs_output_or_error_is_returned() {
        assert_eq!(run("echo", &["a", "b"], LONG).await.unwrap(), "a b\n");
        let failed = run("sh", &["-c", "echo no >&2; exit 3"], LONG).await.unwrap_err();
        assert!(failed.to_string().ends_with("failed: no"), "{failed}");
        assert!(run("/no/such/program", &[], LONG).await.is_err());
    }

    #[tokio::test]
    async fn hanging_calls_time_out() {
        let hung = run("sleep", &["1000"], SHORT).await.unwrap_err();
        assert!(hung.to_string().contains("longer than"), "{hung}");
        let hung = within("a sleep", SHORT, || {
            std::thread::park_timeout(LONG);
            Ok(())
        });
        assert!(hung.await.unwrap_err().to_string().contains("no response within"));
        assert_eq!(within("a sum", LONG, || Ok(1 + 1)).await.unwrap(), 2);
    }
}
