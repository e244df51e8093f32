//! Runs user-configured commands with a timeout and a filtered environment.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::glob::glob;
use corediscover_base::shell::quote;
use corediscover_host::handler::{self, GRACE, Handler, Line, Signals};
use rustix::process::Signal;
use tokio::time::timeout;

/// The placeholder for the file's path in a check command.
pub const PATH_PLACE: &str = "%s";

/// The secret variables among those that corediscover passes to commands. `pristine` and the allow and deny
/// patterns can hide these, whereas the remaining ones are always passed.
const SECRETS: [&str; 3] = ["CONSUL_HTTP_AUTH", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"];

/// A user-configured command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    pub line: Line,
    pub environment: Environment,
    /// The timeout. If zero, the command is started without waiting for it to exit.
    pub time_max: Duration,
}

/// Settings that determine a command's environment variables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// Whether to start from an empty environment instead of inheriting that of this process.
    pub pristine: bool,
    /// [`glob()`] patterns of the variables to inherit. If empty, all variables are inherited.
    pub allowed: Vec<String>,
    /// Patterns of the variables not to inherit.
    pub denied: Vec<String>,
    /// Additional variables, as `NAME=VALUE`.
    pub custom: Vec<String>,
}

impl Command {
    /// Returns a copy of the command with each `%s` replaced by `path`.
    pub(super) fn about(&self, path: &Path) -> Self {
        let path = path.display().to_string();
        let line = match &self.line {
            Line::Shell { shell, script } => {
                Line::Shell { shell: shell.clone(), script: script.replace(PATH_PLACE, &quote(&path)) }
            }
            Line::Program(words) => {
                Line::Program(words.iter().map(|word| word.replace(PATH_PLACE, &path)).collect())
            }
        };
        Self { line, ..self.clone() }
    }

    /// Runs the command and waits for it to exit. Its output is passed through.
    ///
    /// # Errors
    /// If the command cannot be started, times out or fails.
    pub(super) async fn run(&self, variables: &[(String, String)]) -> anyhow::Result<()> {
        let mut command = self.line.command_with(self.environment.path().as_deref(), Signals::default());
        command.stdin(Stdio::null());
        self.environment.give(&mut command, variables);
        if self.time_max.is_zero() {
            return handler::leave_running(command).context("cannot start the process");
        }
        let mut running = Handler::start(command).context("cannot start the process")?;
        let ended = timeout(self.time_max, running.wait()).await;
        let Ok(ended) = ended else {
            running.end(Signal::TERM, GRACE).await;
            bail!("the process ran longer than {:?} and was terminated", self.time_max);
        };
        // If a signal killed the shell, its child processes may still be running.
        running.end(Signal::TERM, GRACE).await;
        match handler::failure(ended?) {
            Some(failure) => bail!(failure),
            None => Ok(()),
        }
    }
}

impl Environment {
    /// Sets the environment of `command`. `variables` are the ones passed to every command.
    pub fn give(&self, command: &mut std::process::Command, variables: &[(String, String)]) {
        command.env_clear();
        if !self.pristine {
            command.envs(std::env::vars_os().filter(|(name, _)| self.admits(name)));
        }
        let may_see = |name: &str| !SECRETS.contains(&name) || (!self.pristine && self.admits(name.as_ref()));
        let seen = variables.iter().filter(|(name, _)| may_see(name));
        command.envs(seen.map(|(name, value)| (name, value)));
        command.envs(self.custom.iter().filter_map(|text| text.split_once('=')));
    }

    /// The `PATH` that a command gets.
    pub fn path(&self) -> Option<OsString> {
        let custom = self.custom.iter().rev().find_map(|text| text.strip_prefix("PATH="));
        let inherited =
            || std::env::var_os("PATH").filter(|_| !self.pristine && self.admits("PATH".as_ref()));
        custom.map(OsString::from).or_else(inherited)
    }

    fn admits(&self, name: &OsStr) -> bool {
        let name = name.to_string_lossy();
        let has = |patterns: &[String]| patterns.iter().any(|pattern| glob(pattern, &name));
        (self.allowed.is_empty() || has(&self.allowed)) && !has(&self.denied)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::{Command, Environment, Line};

    fn command(line: Line) -> Command {
        Command { line, environment: Environment::default(), time_max: Duration::from_mins(1) }
    }

    #[tokio::test]
    async fn reports_failures_and_terminates_slow_commands() {
        let own = [("OWN".to_owned(), "x".to_owned())];
        command(Line::script("test \"$OWN\" = x")).run(&own).await.unwrap();
        let failed = command(Line::script("exit 3")).run(&own).await.unwrap_err();
        assert_eq!(failed.to_string(), "exit status 3");
        let missing = Line::Program(vec!["/no/such/program".to_owned()]);
        assert_eq!(command(missing).run(&own).await.unwrap_err().to_string(), "cannot start the process");
        let slow = Command { time_max: Duration::from_millis(50), ..command(Line::script("sleep 600")) };
        let result = tokio::time::timeout(Duration::from_mins(1), slow.run(&own)).await;
        let message = result.expect("the command is killed").unwrap_err().to_string();
        assert!(message.contains("longer than 50ms"), "{message}");
    }

    #[tokio::test]
    async fn environment_honours_pristine_custom_and_patterns() {
        let pristine = Environment {
            pristine: true,
            custom: vec!["A=1=2".to_owned(), "B=".to_owned()],
            ..Environment::default()
        };
        let script = "test \"$A\" = 1=2 && test \"${B-none}\" = '' && test -z \"${CARGO_MANIFEST_DIR-}\"";
        Command { environment: pristine, ..command(Line::script(script)) }.run(&[]).await.unwrap();
        let patterns = |allowed: &[&str], denied: &[&str]| {
            let [allowed, denied] =
                [allowed, denied].map(|list| list.iter().map(ToString::to_string).collect());
            Environment { allowed, denied, ..Environment::default() }
        };
        for (environment, admitted) in [
            (patterns(&[], &[]), true),
            (patterns(&["CONSUL_*"], &[]), true),
            (patterns(&["VAULT_*"], &[]), false),
            (patterns(&[], &["*_ADDR"]), false),
            (patterns(&["CONSUL_*"], &["CONSUL_HTTP_*"]), false),
            (patterns(&[], &["[^V]*"]), false),
            (patterns(&[], &["CONSUL_**"]), false),
        ] {
            assert_eq!(environment.admits("CONSUL_HTTP_ADDR".as_ref()), admitted, "{environment:?}");
        }
    }

    #[tokio::test]
    async fn pristine_and_deny_patterns_hide_the_token() {
        let token = [("CONSUL_HTTP_TOKEN".to_owned(), "x".to_owned())];
        let nothing = || Environment { pristine: true, ..Environment::default() };
        let denied = || Environment { denied: vec!["*_TOKEN".to_owned()], ..Environment::default() };
        for (environment, seen) in [(Environment::default(), "x"), (nothing(), ""), (denied(), "")] {
            let script = format!("test \"${{CONSUL_HTTP_TOKEN-}}\" = '{seen}'");
            let command = Command { environment, ..command(Line::script(script)) };
            command.run(&token).await.unwrap();
        }
    }

    #[test]
    fn substitutes_the_path_into_a_check_command() {
        let path = Path::new("/tmp/a b");
        assert_eq!(
            command(Line::script("check -f %s")).about(path).line,
            Line::script("check -f '/tmp/a b'")
        );
        let words = ["check", "-f=%s"].map(str::to_owned).to_vec();
        assert_eq!(command(Line::Program(words)).about(path).line.to_string(), "check -f=/tmp/a b");
    }
}
