//! Runs the machine's programs (systemctl, resolvectl, ip, docker) without a shell, and reads their configuration.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_host as host;
use corediscover_host::hint::{WithHint as _, fault};

use crate::model::{self as resolved, RESOLVER};

/// Maximum size of a configuration file of Docker, Podman or a container. Podman's annotated example has 30 KB.
const CONFIGURATION_BYTES_MAX: u64 = 1 << 20;

/// Reads another program's configuration file. A missing file is empty.
pub(super) fn read_configuration(path: impl AsRef<Path>) -> anyhow::Result<Vec<u8>> {
    Ok(host::files::read_at_most(path.as_ref(), CONFIGURATION_BYTES_MAX)?.unwrap_or_default())
}

/// Runs a program and returns its output.
///
/// # Errors
/// If it fails. The error includes the program, its arguments and its error output.
pub(super) fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = output(program, arguments)?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`{program} {}` failed: {}", arguments.join(" "), stderr.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Like [`run`], but kills the program after `deadline`. Must not be called inside a Tokio runtime.
///
/// # Errors
/// If the program fails or times out.
pub(super) fn run_within(deadline: Duration, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot wait for a program")?.block_on(host::program::run(program, arguments, deadline))
}

/// Whether a program exits with success.
///
/// # Errors
/// If it cannot be started.
pub(super) fn succeeds(program: &str, arguments: &[&str]) -> anyhow::Result<bool> {
    Ok(output(program, arguments)?.status.success())
}

/// Runs a program to completion.
///
/// # Errors
/// If it cannot be started.
pub(super) fn output(program: &str, arguments: &[&str]) -> anyhow::Result<Output> {
    Command::new(program)
        .args(arguments)
        // English messages, each on one line.
        .env("LC_ALL", "C")
        .env("SYSTEMD_COLORS", "0")
        // systemd 247 colours its error messages regardless of the variable above.
        .env("SYSTEMD_LOG_COLOR", "0")
        .stdin(Stdio::null())
        .output()
        .with_context(|| host::program::CannotStart(program.to_owned()))
        .hint(advice(program))
}

fn advice(program: &str) -> &'static str {
    match program {
        "ip" => "install iproute2",
        "resolvectl" => "install systemd-resolved, which contains it",
        "docker" => "if this machine has no Docker, leave out --docker",
        _ => "this command needs systemd",
    }
}

/// Fails unless the user is root.
pub(super) fn must_be_root(command: &str) -> anyhow::Result<()> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(fault(
        "only root may change this machine's resolver",
        format!("use `sudo corediscover {command} …`; `corediscover resolved status` works for all users"),
    ))
}

/// systemd's version number.
pub(super) fn version() -> anyhow::Result<u32> {
    let text = run("systemctl", &["--version"])?;
    resolved::version(&text).with_context(|| format!("cannot read systemd's version from `{}`", text.trim()))
}

/// Whether systemd-resolved is running.
pub(super) fn resolves() -> anyhow::Result<bool> {
    succeeds("systemctl", &["--quiet", "is-active", RESOLVER])
}

/// Fails if systemd-resolved is not running.
pub(super) fn must_resolve() -> anyhow::Result<()> {
    if resolves()? {
        return Ok(());
    }
    Err(fault(
        "systemd-resolved is not running on this machine",
        "run `corediscover doctor` for a command that sets it up with the DNS servers from /etc/resolv.conf. \
         Alternatively, point your current resolver at the agent's DNS port",
    ))
}

/// Whether systemd-networkd is running.
pub(super) fn has_networkd() -> anyhow::Result<bool> {
    succeeds("systemctl", &["--quiet", "is-active", "systemd-networkd.service"])
}

/// Whether the machine is shutting down; then nothing is restarted.
fn goes_down() -> anyhow::Result<bool> {
    let output = output("systemctl", &["is-system-running"])?;
    Ok(String::from_utf8_lossy(&output.stdout).trim() == "stopping")
}

/// How to make the resolver reread its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reread {
    /// A reload is enough, if the resolver supports it.
    Reload,
    /// A restart is required.
    Restart,
}

impl Reread {
    /// The content of the marker file that records this pending action.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Reload => "reload\n",
            Self::Restart => "restart\n",
        }
    }
}

/// Makes the resolver read its files, if it is running. systemd refuses to start a unit more than five times in ten
/// seconds; in that case its counter is reset, and the resolver is started.
///
/// # Errors
/// If it is not running afterwards.
pub(super) fn read_again(how: Reread, wait: bool) -> anyhow::Result<()> {
    if !resolves()? || goes_down()? {
        return Ok(());
    }
    let verb = match how {
        Reread::Reload => "try-reload-or-restart",
        Reread::Restart => "try-restart",
    };
    if !wait {
        // Without waiting, a failure would go unnoticed, so reset the counter in advance.
        run("systemctl", &["reset-failed", RESOLVER])?;
        return run("systemctl", &["--no-block", verb, RESOLVER]).map(drop);
    }
    if succeeds("systemctl", &[verb, RESOLVER])? && resolves()? {
        return Ok(());
    }
    run("systemctl", &["reset-failed", RESOLVER])?;
    run("systemctl", &["start", RESOLVER])
        .context("the resolver failed to restart")
        .hint("see `journalctl -u systemd-resolved`. To undo the setup, run `corediscover resolved remove`")
        .map(drop)
}

/// Whether a program with this name is running with the argument `flag` or `flag=VALUE`.
pub(super) fn runs_with_flag(name: &str, flag: &str) -> anyhow::Result<bool> {
    Ok(value_of_flag(name, flag)?.is_some())
}

/// The value of a flag of a running program with this name: the part after `=`, or the next argument.
pub(super) fn value_of_flag(name: &str, flag: &str) -> anyhow::Result<Option<String>> {
    let dir = std::fs::read_dir("/proc").context("cannot read /proc")?;
    for entry in dir {
        let path = entry.context("cannot read /proc")?.path();
        // The process may have exited in the meantime.
        let Ok(line) = std::fs::read(path.join("cmdline")) else { continue };
        let line = String::from_utf8_lossy(&line);
        let mut words = line.split('\0');
        let program = words.next().map(Path::new).and_then(Path::file_name);
        if program.is_none_or(|program| program != name) {
            continue;
        }
        while let Some(word) = words.next() {
            match word.strip_prefix(flag) {
                Some("") => return Ok(Some(words.next().unwrap_or_default().to_owned())),
                Some(rest) if rest.starts_with('=') => return Ok(Some(rest[1..].to_owned())),
                _ => {}
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::run_within;

    #[test]
    fn kills_a_program_that_hangs() {
        assert_eq!(run_within(Duration::from_mins(1), "echo", &["a"]).unwrap(), "a\n");
        let hung = run_within(Duration::from_millis(50), "sleep", &["1000"]).unwrap_err();
        assert!(hung.to_string().starts_with("`sleep 1000` took longer"), "{hung}");
    }
}
