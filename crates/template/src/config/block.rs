//! The settings of one template, from a `template` block or from `-template IN:OUT:COMMAND`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_host::handler::Line;
use corediscover_host::hint::fault;

use super::process::Process;
use super::values;
use crate::model::{Language, Options};
use crate::{Command, Environment, FileSettings, PATH_PLACE, Source, TemplateSettings, Wait};

/// Default timeout of a command, as in consul-template.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(30);
/// File extension of Tera templates.
const TERA_ENDING: &str = "tera";

/// Defaults for all templates.
#[derive(Debug, Clone)]
pub(super) struct TemplateDefaults {
    pub(super) left_delimiter: String,
    pub(super) right_delimiter: String,
    pub(super) wait: Option<Wait>,
    pub(super) error_is_fatal: bool,
}

/// One template. Empty strings mean "not set".
#[derive(Debug, Clone, Default)]
pub(super) struct Block {
    source: String,
    contents: String,
    destination: String,
    options: Options,
    language: Option<Language>,
    file: FileSettings,
    check: Option<Line>,
    command: Option<Line>,
    command_time_max: Option<Duration>,
    exec: Process,
    wait: Option<Wait>,
    /// Whether `wait` overrides the global setting.
    has_own_wait: bool,
    error_is_fatal: Option<bool>,
}

impl Block {
    /// Parses `IN:OUT:COMMAND`. Only the command may contain colons.
    pub(super) fn of_flag(text: &str) -> Converted<Self> {
        let (source, rest) = text.split_once(':').unwrap_or((text, ""));
        let (destination, command) = rest.split_once(':').unwrap_or((rest, ""));
        if source.trim().is_empty() {
            return Err("expected IN:OUT or IN:OUT:COMMAND".to_owned());
        }
        Ok(Self {
            source: source.to_owned(),
            destination: destination.to_owned(),
            command: Some(command).filter(|command| !command.trim().is_empty()).map(Line::script),
            ..Self::default()
        })
    }

    /// Applies a key of a `template` block.
    pub(super) fn set(&mut self, key: &str, item: Item<'_>) -> Converted<()> {
        if let Some(key) = key.strip_prefix("exec.") {
            return self.exec.set(key, item);
        }
        let owner = || item.text().map(|text| Some(text).filter(|text| !text.is_empty()));
        match key {
            "source" => self.source = item.text()?,
            "contents" => self.contents = item.text()?,
            "destination" => self.destination = item.text()?,
            "create_dest_dirs" => self.file.create_folders = item.boolean()?,
            "perms" => self.file.mode = values::mode(item)?,
            "user" | "uid" => self.file.user = owner()?,
            "group" | "gid" => self.file.group = owner()?,
            "backup" => self.file.backup = item.boolean()?,
            "check_command" => self.check = check(item)?,
            "command" => self.command = values::line(item)?,
            "command_timeout" => self.command_time_max = Some(item.duration()?),
            "wait" => (self.wait, self.has_own_wait) = (values::wait(item)?, true),
            "language" => self.language = Some(language(item)?),
            "left_delimiter" => self.options.left_delimiter = item.text()?,
            "right_delimiter" => self.options.right_delimiter = item.text()?,
            "error_on_missing_key" => self.options.error_on_missing_key = item.boolean()?,
            "error_fatal" => self.error_is_fatal = Some(item.boolean()?),
            "function_denylist" | "function_blacklist" => {
                self.options.function_denylist.extend(item.texts()?);
            }
            "sandbox_path" => self.options.sandbox_path = item.text()?,
            other => return Err(format!("unknown key `{other}`")),
        }
        Ok(())
    }

    /// Validates the block and returns its settings. A destination is required unless `is_preview` is set.
    pub(super) fn settings(
        self,
        common: &TemplateDefaults,
        is_preview: bool,
    ) -> anyhow::Result<TemplateSettings> {
        let source = match (self.source.is_empty(), self.contents.is_empty()) {
            (false, true) => Source::File(PathBuf::from(&self.source)),
            (true, false) => Source::Text(self.contents),
            (true, true) => {
                return Err(fault("a template has neither `source` nor `contents`", "set one of them"));
            }
            (false, false) => {
                let text = format!("the template {} has both `source` and `contents`", self.source);
                return Err(fault(text, "set only one of them"));
            }
        };
        let destination = Some(PathBuf::from(self.destination)).filter(|path| !path.as_os_str().is_empty());
        if destination.is_none() && !is_preview {
            return Err(fault(
                format!("{source}: missing destination"),
                "use --template IN:OUT, or --dry to print the result",
            ));
        }
        let is_tera = Path::new(&self.source).extension().is_some_and(|ending| ending == TERA_ENDING);
        let given = |own: String, common: &String| if own.is_empty() { common.clone() } else { own };
        let options = Options {
            language: self.language.unwrap_or(if is_tera { Language::Tera } else { Language::Go }),
            left_delimiter: given(self.options.left_delimiter, &common.left_delimiter),
            right_delimiter: given(self.options.right_delimiter, &common.right_delimiter),
            ..self.options
        };
        let line = self.exec.enabled_line().cloned().or(self.command);
        let command = line.map(|line| Command {
            line,
            environment: self.exec.environment,
            time_max: self.exec.time_max.or(self.command_time_max).unwrap_or(COMMAND_TIME_MAX),
        });
        let check = self.check.map(|line| Command {
            line,
            environment: Environment::default(),
            time_max: COMMAND_TIME_MAX,
        });
        Ok(TemplateSettings {
            source,
            destination,
            options,
            file: self.file,
            check,
            command,
            wait: if self.has_own_wait { self.wait } else { common.wait },
            error_is_fatal: self.error_is_fatal.unwrap_or(common.error_is_fatal),
        })
    }
}

fn check(item: Item<'_>) -> Converted<Option<Line>> {
    let line = values::line(item)?;
    if line.as_ref().is_some_and(|line| !line.to_string().contains(PATH_PLACE)) {
        return Err(format!("the command needs `{PATH_PLACE}` as a placeholder for the new file's path"));
    }
    Ok(line)
}

fn language(item: Item<'_>) -> Converted<Language> {
    match item.text()?.trim().to_ascii_lowercase().as_str() {
        "go" => Ok(Language::Go),
        "tera" => Ok(Language::Tera),
        other => Err(format!("`{other}` is not a template language; use go or tera")),
    }
}

#[cfg(test)]
mod tests {
    use super::{Block, TemplateDefaults};
    use crate::Source;

    const COMMON: TemplateDefaults = TemplateDefaults {
        left_delimiter: String::new(),
        right_delimiter: String::new(),
        wait: None,
        error_is_fatal: true,
    };

    #[test]
    fn template_flag_splits_into_source_destination_and_command() {
        for (text, source, destination, command) in [
            ("in.ctmpl:/out", "in.ctmpl", "/out", None),
            ("in:out:nginx -s reload", "in", "out", Some("nginx -s reload")),
            ("in:out:curl http://a:80/::x", "in", "out", Some("curl http://a:80/::x")),
            ("in:out: a b ", "in", "out", Some(" a b ")),
            ("in:c:command", "in", "c", Some("command")),
            ("c:in:out", "c", "in", Some("out")),
            ("in:out:", "in", "out", None),
        ] {
            let settings = Block::of_flag(text).unwrap().settings(&COMMON, false).unwrap();
            assert_eq!(settings.source, Source::File(source.into()), "{text}");
            assert_eq!(settings.destination.unwrap().to_str().unwrap(), destination, "{text}");
            assert_eq!(
                settings.command.map(|command| command.line.to_string()).as_deref(),
                command,
                "{text}"
            );
        }
        assert!(Block::of_flag("").is_err() && Block::of_flag(":out").is_err());
        let error = Block::of_flag("in").unwrap().settings(&COMMON, false).unwrap_err();
        assert!(format!("{error:#}").contains("in: missing destination"), "{error:#}");
        assert!(Block::of_flag("in").unwrap().settings(&COMMON, true).unwrap().destination.is_none());
    }
}
