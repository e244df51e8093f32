//! The production implementation of [`Facts`], backed by query results and the local machine.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_base::address;
use corediscover_host as host;
use corediscover_host::handler;
use corediscover_host::hint::causes;
use jiff::Timestamp;
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use tokio::time::timeout;

use crate::model::{Answer, Facts, Question};

/// Timeout for a program run by `plugin`, the same as in consul-template.
const PLUGIN_TIME_MAX: Duration = Duration::from_secs(30);
/// Where distributions keep time zones.
const TIME_ZONES: &str = "/usr/share/zoneinfo";
/// This machine's time zone.
const LOCAL_TIME: &str = "/etc/localtime";

#[derive(Debug, Default)]
pub(super) struct World {
    pub(super) answers: HashMap<Question, Arc<Answer>>,
    /// Variables that take precedence over the process environment in `env`, as in consul-template.
    pub(super) variables: Vec<(String, String)>,
    /// Set whenever a result with a secret is handed out.
    pub(super) gave_secret: AtomicBool,
}

impl Facts for World {
    fn get(&self, question: &Question) -> Option<Arc<Answer>> {
        let answer = self.answers.get(question)?;
        self.gave_secret.fetch_or(question.is_secret(), Ordering::Relaxed);
        Some(answer.clone())
    }

    fn env(&self, name: &str) -> Option<String> {
        let own = self.variables.iter().find(|(own, _)| own == name).map(|(_, value)| value.clone());
        own.or_else(|| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn random(&self, bytes: &mut [u8]) {
        rand::fill(bytes);
    }

    fn addresses(&self) -> Result<address::Facts, String> {
        host::address::facts().map_err(|error| causes(&error))
    }

    fn plugin(&self, program: &str, arguments: &[String]) -> Result<Vec<u8>, String> {
        // `block_in_place` lets the runtime's other tasks continue in the meantime.
        block_in_place(|| Handle::current().block_on(run(program, arguments)))
    }

    fn time_zone(&self, name: &str) -> Option<Vec<u8>> {
        let given = if name == "Local" { std::env::var("TZ").ok() } else { Some(name.to_owned()) };
        let Some(given) = given else { return std::fs::read(LOCAL_TIME).ok() };
        let name = given.trim_start_matches(':');
        // Prevent a template from reading other files through the zone name.
        let is_name = !name.is_empty() && !name.starts_with('/') && !name.split('/').any(|part| part == "..");
        is_name.then(|| std::fs::read(Path::new(TIME_ZONES).join(name)).ok()).flatten()
    }
}

async fn run(program: &str, arguments: &[String]) -> Result<Vec<u8>, String> {
    let mut command = std::process::Command::new(program);
    command.args(arguments);
    let output = timeout(PLUGIN_TIME_MAX, handler::output(command))
        .await
        .map_err(|_| format!("the plugin ran longer than {PLUGIN_TIME_MAX:?}"))?
        .map_err(|error| format!("cannot start the plugin: {error}"))?;
    match handler::failure(output.status) {
        None => Ok(output.stdout),
        Some(failure) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Err(format!("{failure}\n{}", stderr.trim_end()).trim_end().to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::World;
    use crate::model::Facts as _;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn plugin_passes_arguments_and_reports_failures() {
        let run = |script: &str| {
            let arguments = ["-c", script, "sh", "a b"].map(str::to_owned);
            World::default().plugin("/bin/sh", &arguments)
        };
        assert_eq!(run("printf '%s' \"$1\"").unwrap(), b"a b");
        assert_eq!(run("echo no >&2; exit 2").unwrap_err(), "exit status 2\nno");
        let missing = World::default().plugin("/no/such/program", &[]).unwrap_err();
        assert!(missing.starts_with("cannot start the plugin: "), "{missing}");
    }

    #[test]
    fn env_returns_the_configured_agent_address() {
        let variables = vec![("CONSUL_HTTP_ADDR".to_owned(), "10.0.0.1:80".to_owned())];
        let world = World { variables, ..World::default() };
        assert_eq!(world.env("CONSUL_HTTP_ADDR").as_deref(), Some("10.0.0.1:80"));
        assert_eq!(world.env("NO_SUCH_VARIABLE"), None);
    }

    #[test]
    fn time_zone_names_cannot_escape_the_zoneinfo_directory() {
        assert_eq!(World::default().time_zone("../../../etc/passwd"), None);
        assert_eq!(World::default().time_zone("/etc/passwd"), None);
        if std::path::Path::new("/usr/share/zoneinfo/Europe/Berlin").exists() {
            assert!(World::default().time_zone("Europe/Berlin").unwrap().starts_with(b"TZif"));
        }
    }
}
