//! Merges the settings from the environment, files and flags, in that order. Later settings override earlier
//! ones, and templates accumulate.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::configuration::json::{self, Repeated};
use corediscover_base::configuration::table::{Row, Support, find};
use corediscover_base::hcl;
use corediscover_base::lines::Lines;
use corediscover_host::files::read_text;
use corediscover_host::hint::{WithHint as _, fault};
use rustix::process::Signal;
use serde_json::{Map, Value};

use super::agent::AgentDraft;
use super::block::{Block, TemplateDefaults};
use super::diagnostics::Diagnostics;
use super::keys::{KEYS, MOVED_KEYS, TEMPLATE_KEYS};
use super::process::Process;
use super::values;
use super::vault::{self, VaultDraft};
use crate::{Preview, QuerySettings, Settings};

/// The flag that names configuration files and directories.
pub const CONFIG_FLAG: &str = "config";
/// Environment variable with the agent's address.
const ADDRESS: &str = "CONSUL_HTTP_ADDR";
/// Environment variables and the configuration keys that they set.
const VARIABLES: &[(&str, &str)] = &[
    (ADDRESS, "consul.address"),
    ("CONSUL_NAMESPACE", "consul.namespace"),
    ("CONSUL_HTTP_TOKEN", "consul.token"),
    ("CONSUL_TOKEN", "consul.token"),
    ("CONSUL_HTTP_TOKEN_FILE", "consul.token_file"),
    ("CONSUL_HTTP_AUTH", "consul.auth"),
    ("CONSUL_CACERT", "consul.ssl.ca_cert"),
    ("CONSUL_CAPATH", "consul.ssl.ca_path"),
    ("CONSUL_CLIENT_CERT", "consul.ssl.cert"),
    ("CONSUL_CLIENT_KEY", "consul.ssl.key"),
    ("CONSUL_TLS_SERVER_NAME", "consul.ssl.server_name"),
    ("CONSUL_HTTP_SSL", "consul.ssl.enabled"),
    ("CONSUL_HTTP_SSL_VERIFY", "consul.ssl.verify"),
    ("CONSUL_TEMPLATE_LOG_LEVEL", "log_level"),
    ("CONSUL_TEMPLATE_LOG", "log_level"),
    ("CT_LOG", "log_level"),
];
/// Environment variable that holds an entire configuration.
const LOCAL_CONFIG: &str = "CT_LOCAL_CONFIG";
/// Maximum wait time of a blocking query. Our client times out on responses that take much longer.
const QUERY_WAIT_MAX: Duration = Duration::from_mins(5);
/// Maps consul-template's log levels to ours.
const LOG_LEVELS: [(&str, &str); 7] = [
    ("trace", "trace"),
    ("debug", "debug"),
    ("info", "info"),
    ("warn", "warn"),
    ("warning", "warn"),
    ("err", "error"),
    ("error", "error"),
];

/// One occurrence of a flag on the command line.
#[derive(Debug, Clone)]
pub struct FlagValue {
    /// The flag's name, without dashes.
    pub name: &'static str,
    /// The configuration key that the flag sets.
    pub key: &'static str,
    pub value: String,
}

/// Adapts the value of `CONSUL_HTTP_ADDR` if this machine's settings file has moved the agent to another address.
pub type LocateAgent = fn(String) -> anyhow::Result<String>;

/// The merged settings, before validation.
pub(crate) struct Draft {
    pub(crate) agent: AgentDraft,
    pub(crate) exec: Process,
    pub(crate) kill_signal: Option<Signal>,
    pub(crate) reload_signal: Option<Signal>,
    pub(crate) pid_file: Option<PathBuf>,
    pub(crate) parse_only: bool,
    /// Warnings about keys that are deprecated or have no effect.
    pub(crate) warnings: Vec<String>,
    vault: VaultDraft,
    queries: QuerySettings,
    retries: bool,
    blocks: Vec<Block>,
    common: TemplateDefaults,
    once: bool,
    dry: bool,
    diff: bool,
    log_level: String,
}

impl Default for Draft {
    fn default() -> Self {
        let common = TemplateDefaults {
            left_delimiter: String::new(),
            right_delimiter: String::new(),
            wait: None,
            error_is_fatal: true,
        };
        Self {
            agent: AgentDraft::default(),
            exec: Process::default(),
            kill_signal: Some(Signal::INT),
            reload_signal: Some(Signal::HUP),
            pid_file: None,
            parse_only: false,
            warnings: Vec::new(),
            vault: VaultDraft::default(),
            queries: QuerySettings::default(),
            retries: true,
            blocks: Vec::new(),
            common,
            once: false,
            dry: false,
            diff: false,
            log_level: "warn".to_owned(),
        }
    }
}

impl Draft {
    /// Validates the flag values without reading any configuration.
    ///
    /// # Errors
    /// When a value is invalid; the error names the flag.
    pub(crate) fn check_flags(flags: &[FlagValue]) -> anyhow::Result<()> {
        Self::default().take_flags(flags)
    }

    /// Reads the environment and the configuration that the flags name.
    ///
    /// # Errors
    /// When the configuration is invalid; the error gives the file and each faulty line.
    pub(crate) fn read(flags: &[FlagValue], locate_agent: LocateAgent) -> anyhow::Result<Self> {
        let mut draft = Self::default();
        for &(variable, key) in VARIABLES.iter().chain(vault::VARIABLES) {
            if let Some(text) = std::env::var_os(variable).filter(|text| !text.is_empty()) {
                let mut text = text.to_string_lossy().into_owned();
                if variable == ADDRESS {
                    text = locate_agent(text)?;
                }
                draft.take_text(key, text).map_err(anyhow::Error::msg).context(variable)?;
            }
        }
        for flag in flags.iter().filter(|flag| flag.name == CONFIG_FLAG) {
            draft.take_path(Path::new(&flag.value))?;
        }
        if let Ok(text) = std::env::var(LOCAL_CONFIG) {
            draft.take_file(LOCAL_CONFIG, &text)?;
        }
        draft.take_flags(flags)?;
        draft.log_level()?;
        Ok(draft)
    }

    /// Returns the log level as our logger names it.
    ///
    /// # Errors
    /// If there is no such level.
    pub(crate) fn log_level(&self) -> anyhow::Result<&'static str> {
        let wanted = self.log_level.trim().to_ascii_lowercase();
        let level = LOG_LEVELS.iter().find(|(name, _)| *name == wanted).map(|(_, level)| *level);
        let unknown = || format!("`{}` is not a log level", self.log_level);
        level.with_context(unknown).hint("use trace, debug, info, warn or err")
    }

    /// Returns the kill and reload signals, which are not forwarded to the child.
    pub(crate) fn own_signals(&self) -> Vec<Signal> {
        [self.kill_signal, self.reload_signal].into_iter().flatten().collect()
    }

    /// Whether this is a dry run that writes no files.
    pub(crate) fn is_preview(&self) -> bool {
        self.preview().is_some()
    }

    /// Validates the templates and returns the renderer's settings.
    ///
    /// # Errors
    /// When a template is incomplete; the error names it.
    pub(crate) fn settings(&self) -> anyhow::Result<Settings> {
        let preview = self.preview();
        let is_preview = preview.is_some() || self.parse_only;
        let blocks = self.blocks.iter().cloned();
        let mut queries = self.queries.clone();
        if !self.retries {
            queries.retry.attempts = Some(0);
        }
        Ok(Settings {
            templates: blocks
                .map(|block| block.settings(&self.common, is_preview))
                .collect::<anyhow::Result<_>>()?,
            once: self.once,
            skips_mistakes: false,
            preview,
            asking: queries,
            vault: self.vault.settings(),
            variables: [self.agent.variables(), self.vault.variables()].concat(),
        })
    }

    fn preview(&self) -> Option<Preview> {
        match (self.diff, self.dry) {
            (true, _) => Some(Preview::Difference),
            (false, true) => Some(Preview::Text),
            (false, false) => None,
        }
    }

    fn take_flags(&mut self, flags: &[FlagValue]) -> anyhow::Result<()> {
        for flag in flags.iter().filter(|flag| flag.name != CONFIG_FLAG) {
            let text = &flag.value;
            let taken = if flag.key == "template" {
                Block::of_flag(text).map(|block| self.blocks.push(block))
            } else {
                self.take_text(flag.key, text.clone())
            };
            taken.map_err(|wrong| {
                let error = format!("invalid value {text:?} for flag -{}: {wrong}", flag.name);
                fault(error, "`corediscover template --help` explains the flags")
            })?;
        }
        Ok(())
    }

    fn take_text(&mut self, key: &'static str, text: String) -> Converted<()> {
        let value = Value::String(text);
        let item = Item { value: &value, lines: &Lines::at(1) };
        if let Row::Key(name, Support::NoEffect) = find(KEYS, key) {
            if item.asks_for_something() {
                self.warnings.push(format!("{name} has no effect"));
            }
            return Ok(());
        }
        self.set(key, item)
    }

    /// Reads a file, or recursively all files of a directory in name order.
    fn take_path(&mut self, path: &Path) -> anyhow::Result<()> {
        let cannot_read = || format!("cannot read the configuration {}", path.display());
        if !std::fs::metadata(path).with_context(cannot_read)?.is_dir() {
            let text = read_text(path)?;
            return self.take_file(&path.display().to_string(), &text);
        }
        let entries = std::fs::read_dir(path).with_context(cannot_read)?;
        let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
        paths.sort();
        for path in paths {
            // Skip hidden files, which editors and Kubernetes create.
            let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
            if !is_hidden {
                self.take_path(&path)?;
            }
        }
        Ok(())
    }

    /// Applies the content of an HCL or JSON file.
    fn take_file(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        let (mut object, lines) = parse(text).with_context(|| format!("cannot parse {name}"))?;
        let (mut notes, mut templates) = (Diagnostics::default(), Vec::new());
        // The moved keys are applied first, so that the `consul` block takes precedence.
        object.retain(|written, value| {
            let Some(key) = MOVED_KEYS.iter().find(|key| key.eq_ignore_ascii_case(written)) else {
                return true;
            };
            if !value.is_null() {
                self.take_moved(name, key, Item { value, lines: lines.of(written) }, &mut notes);
            }
            false
        });
        let value = Value::Object(object);
        notes.read(KEYS, "", Item { value: &value, lines: &lines }, &mut |key, item| {
            if key == "template" {
                templates.extend(item.elements());
                return Ok(());
            }
            self.set(key, item)
        });
        for item in templates {
            let mut block = Block::default();
            notes.read(TEMPLATE_KEYS, "", item, &mut |key, item| {
                if key == "perms" {
                    let line =
                        text.lines().flat_map(|line| line.split('\r')).nth(item.line().saturating_sub(1));
                    values::check_mode_is_octal(item, line.unwrap_or_default())?;
                }
                block.set(key, item)
            });
            self.blocks.push(block);
        }
        if !notes.without_effect.is_empty() {
            self.warnings
                .push(format!("{name}: these keys have no effect: {}", notes.without_effect.join(", ")));
        }
        if notes.errors.is_empty() {
            return Ok(());
        }
        notes.errors.sort();
        let errors: Vec<String> =
            notes.errors.iter().map(|(line, error)| format!("line {line}: {error}")).collect();
        bail!("{name}: {}", errors.join("; "))
    }

    /// Applies one of the [`MOVED_KEYS`], and warns with the name of its successor.
    fn take_moved(&mut self, file: &str, key: &str, item: Item<'_>, notes: &mut Diagnostics) {
        let is_interval = key == "retry" && !item.single().value.is_object();
        let successor = if is_interval { "consul.retry.backoff".to_owned() } else { format!("consul.{key}") };
        let line = item.line();
        self.warnings
            .push(format!("{file}: line {line}: the top-level key `{key}` is deprecated; use `{successor}`"));
        if find(KEYS, &successor) == Row::Group {
            notes.read(KEYS, &successor, item, &mut |key, item| {
                // In the top-level block, `verify` implies HTTPS. Ignoring that would send the token unencrypted.
                if key == "consul.ssl.verify" {
                    self.agent.encrypt_by_default();
                }
                self.set(key, item)
            });
        } else if let Err(wrong) = self.set(&successor, item) {
            notes.errors.push((line, format!("{key}: {wrong}")));
        }
    }

    fn set(&mut self, name: &str, item: Item<'_>) -> Converted<()> {
        let retry = &mut self.queries.retry;
        match name {
            "consul.namespace" => self.queries.namespace = item.text()?,
            "consul.retry.enabled" => self.retries = item.boolean()?,
            "consul.retry.attempts" => {
                // As in consul-template, 0 means unlimited.
                retry.attempts = u32::try_from(item.number()?).ok().filter(|attempts| *attempts > 0);
            }
            "consul.retry.backoff" => retry.pause = item.duration()?,
            "consul.retry.max_backoff" => retry.pause_max = item.duration()?,
            "once" => self.once = item.boolean()?,
            "dry" => self.dry = item.boolean()?,
            "diff" => self.diff = item.boolean()?,
            "parse_only" | "parseonly" => self.parse_only = item.boolean()?,
            "wait" => self.common.wait = values::wait(item)?,
            "max_stale" => self.queries.max_stale = item.duration()?,
            "block_query_wait" => self.queries.wait = item.duration()?.min(QUERY_WAIT_MAX),
            "default_delimiters.left" => self.common.left_delimiter = item.text()?,
            "default_delimiters.right" => self.common.right_delimiter = item.text()?,
            "template_error_fatal" => self.common.error_is_fatal = item.boolean()?,
            "log_level" => self.log_level = item.text()?,
            "pid_file" => {
                self.pid_file = Some(item.text()?).filter(|path| !path.is_empty()).map(PathBuf::from);
            }
            "kill_signal" => self.kill_signal = values::signal(item)?,
            "reload_signal" => self.reload_signal = values::signal(item)?,
            other => {
                return match other.split_once('.') {
                    Some(("consul", key)) => self.agent.set(key, item),
                    Some(("exec", key)) => self.exec.set(key, item),
                    Some(("vault", key)) => self.vault.set(key, item),
                    _ => Err(format!("unknown key `{other}`")),
                };
            }
        }
        Ok(())
    }
}

/// Fuzz target that parses arbitrary input as a configuration file.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_template_config(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let mut draft = Draft::default();
    if draft.take_file("fuzz.hcl", text).is_ok() {
        drop(draft.settings());
        drop(draft.log_level());
    }
}

/// Parses the input as JSON if it starts with `{`, otherwise as HCL.
fn parse(text: &str) -> anyhow::Result<(Map<String, Value>, Lines)> {
    let begins = |character: char| character.is_whitespace() || character == '\u{feff}';
    if !text.trim_start_matches(begins).starts_with('{') {
        return hcl::parse_with_lines(text).hint("use HCL 1 syntax: `key = value` and `key { … }`");
    }
    match json::parse(text, Repeated::Merged)? {
        (Value::Object(object), lines) => Ok((object, lines)),
        _ => bail!("expected a JSON object"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use corediscover_base::configuration::table::Support;

    use super::Draft;
    use crate::config::keys::{KEYS, TEMPLATE_KEYS};
    use crate::{Source, Wait};

    fn read(text: &str) -> anyhow::Result<Draft> {
        let mut draft = Draft::default();
        draft.take_file("a.hcl", text).map(|()| draft)
    }

    #[test]
    fn hcl_and_json_give_the_same_settings() {
        let hcl = r#"
            consul { address = "10.0.0.1:8500" retry { attempts = 3 backoff = "1s" } }
            wait { min = "5s" max = "10s" }
            once = false
            exec { command = ["app", "-x"] env { custom = ["A=1"] } }
            template { source = "a" destination = "b" perms = 0600 wait { min = "1s" } }
            template { contents = "{{ key \"x\" }}" destination = "c" exec { command = "reload" timeout = "5s" } }
            nomad { address = "https://nomad" }"#;
        let json = r#"{
            "consul": {"address": "10.0.0.1:8500", "retry": {"attempts": 3, "backoff": "1s"}},
            "wait": "5s:10s", "exec": {"command": ["app", "-x"], "env": {"custom": "A=1"}},
            "template": [
                {"source": "a", "destination": "b", "perms": "0600", "wait": {"min": "1s"}},
                {"contents": "{{ key \"x\" }}", "destination": "c", "command": "reload", "command_timeout": "5s"}],
            "nomad": {"address": "https://nomad"}}"#;
        for text in [hcl, json] {
            let draft = read(text).unwrap();
            assert_eq!(draft.warnings, ["a.hcl: these keys have no effect: nomad"]);
            assert_eq!(draft.exec.enabled_line().unwrap().to_string(), "app -x");
            let settings = draft.settings().unwrap();
            assert_eq!(settings.asking.retry.attempts, Some(3));
            assert_eq!(settings.variables[0].1, "10.0.0.1:8500");
            let [first, second] = &settings.templates[..] else { panic!("{text}") };
            assert_eq!((first.source.clone(), first.file.mode), (Source::File("a".into()), Some(0o600)));
            let seconds = Duration::from_secs;
            assert_eq!(first.wait, Some(Wait { min: seconds(1), max: seconds(4) }));
            assert_eq!(second.wait, Some(Wait { min: seconds(5), max: seconds(10) }));
            let command = second.command.as_ref().unwrap();
            assert_eq!((command.line.to_string().as_str(), command.time_max), ("reload", seconds(5)));
        }
    }

    #[test]
    fn block_query_wait_is_capped_at_five_minutes() {
        let draft = read("block_query_wait = \"10m\"").unwrap();
        assert_eq!(draft.settings().unwrap().asking.wait, Duration::from_mins(5));
    }

    #[test]
    fn errors_include_line_numbers() {
        let error = |text: &str| format!("{:#}", read(text).map(|_| ()).unwrap_err());
        let text = "wait = \"soon\"\ntemplate {\n  sauce = \"a\"\n  perms = \"rw\"\n}\nbogus = 1\n";
        let outcome = error(text);
        for part in [
            "a.hcl: line 1: wait: ",
            "line 3: invalid config key sauce",
            "line 4: perms: permissions are octal",
            "line 6: invalid config key bogus",
        ] {
            assert!(outcome.contains(part), "{part}: {outcome}");
        }
        assert!(error("a = [").contains("cannot parse a.hcl"));
        let unchecked = "template {\n source = \"a\"\n destination = \"b\"\n check_command = \"nginx -t\"\n}";
        assert!(error(unchecked).contains("line 4: check_command: the command needs `%s`"));
        let denied = "exec {\n env {\n  denylist = [\"A*\", \"*_TOKEN[\"]\n }\n}";
        assert!(error(denied).contains("line 3: exec.env.denylist: `*_TOKEN[` is not a valid pattern"));
        let mut draft = Draft::default();
        assert!(
            draft.take_path(Path::new("/no/such/file")).unwrap_err().to_string().contains("/no/such/file")
        );
    }

    #[test]
    fn every_supported_key_is_accepted_and_documented() {
        let templates = include_str!("../../../../docs/template-reference.md");
        let vault = include_str!("../../../../docs/vault.md");
        for (keys, begin, end) in [(KEYS, "", ""), (TEMPLATE_KEYS, "template {\n", "}\n")] {
            for (key, _) in keys.iter().filter(|(_, support)| *support == Support::Works) {
                let last = key.rsplit('.').next().unwrap();
                let manual = if key.starts_with("vault.") { vault } else { templates };
                assert!(manual.contains(&format!("`{last}`")), "the manual lacks `{last}` of {key}");
                let outcome =
                    ["\"go\"", "\"a %s\"", "\"1s\"", "1", "true", "\"SIGHUP\"", "{}"].map(|value| {
                        let parts: Vec<&str> = key.split('.').collect();
                        let (groups, name) = parts.split_at(parts.len() - 1);
                        let open: String = groups.iter().map(|group| format!("{group} {{\n")).collect();
                        let text = format!(
                            "{begin}{open}{} = {value}\n{}{end}",
                            name[0],
                            "}\n".repeat(groups.len())
                        );
                        read(&text).map(|_| ()).map_err(|error| format!("{error:#}"))
                    });
                let is_taken = outcome.iter().any(Result::is_ok);
                let is_known = !outcome
                    .iter()
                    .filter_map(|outcome| outcome.as_ref().err())
                    .any(|error| error.contains("unknown key"));
                assert!(is_taken && is_known, "{key}: {outcome:?}");
            }
        }
    }
}
