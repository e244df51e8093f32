//! Commands that people give, with a limit to their time and the environment that is meant for them.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_host::handler::{self, GRACE, Handler, Line, Signals};
use corediscover_model::glob::glob;
use corediscover_model::shell::quote;
use rustix::process::Signal;
use tokio::time::timeout;

/// What stands for a file's path in the command that checks it.
pub const PATH_PLACE: &str = "%s";

/// The secrets among the variables that all commands get. Only to these do `pristine` and the patterns of an environment apply.
const SECRETS: [&str; 3] = ["CONSUL_HTTP_AUTH", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"];

/// A command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// What runs.
    pub line: Line,
    /// What it sees.
    pub environment: Environment,
    /// How long it may take; zero if nobody waits for its end.
    pub time_max: Duration,
}

/// The variables that a command gets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// Whether it gets none of this process's.
    pub pristine: bool,
    /// Patterns of those that it gets, for [`glob()`]; all, if there are none.
    pub allowed: Vec<String>,
    /// Patterns of those that it does not get.
    pub denied: Vec<String>,
    /// Others, as `NAME=VALUE`.
    pub custom: Vec<String>,
}

impl Command {
    /// The same command with a path in place of each `%s`.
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

    /// Runs it to its end. What it prints is passed through.
    ///
    /// # Errors
    /// How it failed.
    pub(super) async fn run(&self, variables: &[(String, String)]) -> anyhow::Result<()> {
        let mut command = self.line.command_with(self.environment.path().as_deref(), Signals::default());
        command.stdin(Stdio::null());
        self.environment.give(&mut command, variables);
        if self.time_max.is_zero() {
            return handler::leave_running(command).context("it cannot be started");
        }
        let mut running = Handler::start(command).context("it cannot be started")?;
        let ended = timeout(self.time_max, running.wait()).await;
        let Ok(ended) = ended else {
            running.end(Signal::TERM, GRACE).await;
            bail!("it took longer than {:?} and was ended", self.time_max);
        };
        // If a signal has killed the shell, its programs may still be running.
        running.end(Signal::TERM, GRACE).await;
        match handler::failure(ended?) {
            Some(failure) => bail!(failure),
            None => Ok(()),
        }
    }
}

impl Environment {
    /// Gives a command its variables; `variables` are those that all commands get.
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
    async fn failures_are_told_and_a_slow_command_is_ended() {
        let own = [("OWN".to_owned(), "x".to_owned())];
        command(Line::script("test \"$OWN\" = x")).run(&own).await.unwrap();
        let failed = command(Line::script("exit 3")).run(&own).await.unwrap_err();
        assert_eq!(failed.to_string(), "exit status 3");
        let missing = Line::Program(vec!["/no/such/program".to_owned()]);
        assert_eq!(command(missing).run(&own).await.unwrap_err().to_string(), "it cannot be started");
        let slow = Command { time_max: Duration::from_millis(50), ..command(Line::script("sleep 600")) };
        let result = tokio::time::timeout(Duration::from_mins(1), slow.run(&own)).await;
        let told = result.expect("the command is killed").unwrap_err().to_string();
        assert!(told.contains("longer than 50ms"), "{told}");
    }

    #[tokio::test]
    async fn the_environment_is_what_is_wanted() {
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
    async fn a_token_is_kept_from_commands_that_may_not_see_it() {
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
    fn a_check_gets_the_path_of_the_file() {
        let path = Path::new("/tmp/a b");
        assert_eq!(
            command(Line::script("check -f %s")).about(path).line,
            Line::script("check -f '/tmp/a b'")
        );
        let words = ["check", "-f=%s"].map(str::to_owned).to_vec();
        assert_eq!(command(Line::Program(words)).about(path).line.to_string(), "check -f=/tmp/a b");
    }
}
