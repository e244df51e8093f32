//! Reads the commands of a service, with the variables that its text defines.

use std::collections::BTreeMap;

use corediscover_base::unit_file::{UnitOption, command_words, resolve_specifiers, unit_options};
use corediscover_catalog::schedule::UNIT_BYTES_MAX;
use corediscover_catalog::schedule::services::COMMAND_PREFIXES;

pub(super) const SHELLS: &str = "sh bash dash ash";
/// Longer values are left unresolved, which limits the size of the result.
const VALUE_BYTES_MAX: usize = 4096;

pub(super) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// The section `[Service]` of a unit.
pub(super) struct Service {
    options: Vec<UnitOption>,
    pub(super) environment: BTreeMap<String, String>,
    /// A file takes precedence over `Environment=`, so no value is certain.
    has_environment_file: bool,
}

impl Service {
    pub(super) fn read(name: &str, text: &str) -> Self {
        let mut options = unit_options(text);
        options.retain(|option| option.section == "Service");
        for option in &mut options {
            option.value = resolve_specifiers(name, &option.value).replace("%S/", "/var/lib/");
        }
        let mut service = Self { options, environment: BTreeMap::new(), has_environment_file: false };
        let pair = |word: String| word.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        service.environment =
            service.values("Environment").into_iter().flat_map(command_words).filter_map(pair).collect();
        service.has_environment_file = !service.values("EnvironmentFile").is_empty();
        service
    }

    /// The values of an option after the last empty one, which resets it.
    pub(super) fn values(&self, key: &str) -> Vec<&str> {
        let all: Vec<&str> =
            self.options.iter().filter(|option| option.key == key).map(|option| &*option.value).collect();
        all.rsplit(|value| value.is_empty()).next().unwrap_or_default().to_vec()
    }

    /// The commands of an option such as `ExecStart`, including those in `sh -c '…'`.
    pub(super) fn commands(&self, key: &str) -> Vec<Vec<String>> {
        let mut commands = Vec::new();
        for line in self.values(key) {
            for words in command_words(line.trim_start_matches(COMMAND_PREFIXES)).split(|word| word == ";") {
                let is_script = |three: &&[String]| {
                    is_in(SHELLS, file_name(&three[0]))
                        && three[1].starts_with('-')
                        && three[1].ends_with('c')
                };
                let skipped = usize::from(words.first().is_some_and(|first| file_name(first) == "env"));
                match words.get(skipped..skipped + 3).filter(is_script) {
                    Some(three) => commands.extend(self.script(&three[2])),
                    None => commands.push(words.iter().flat_map(|word| self.argument(word)).collect()),
                }
            }
        }
        commands.retain(|words| !words.is_empty());
        commands
    }

    /// systemd splits the value of a word such as `$OPTIONS`, but not that of `${OPTIONS}`.
    fn argument(&self, word: &str) -> Vec<String> {
        let expanded = self.expand(word, |_| true);
        if word.starts_with('$') && !word.starts_with("${") {
            command_words(&expanded)
        } else {
            vec![expanded]
        }
    }

    fn script(&self, script: &str) -> Vec<Vec<String>> {
        let (mut quote, mut depth, mut previous) = (None, 0_usize, ' ');
        let ends_command = |character: char| {
            let before = std::mem::replace(&mut previous, character);
            match (quote, character) {
                _ if before == '\\' => {}
                (Some(open), _) if open == character => quote = None,
                (None, '"' | '\'' | '`') => quote = Some(character),
                (None, '(') => depth += 1,
                (None, ')') => depth = depth.saturating_sub(1),
                (None, ';' | '&' | '|') => return depth == 0 && before != '>',
                _ => {}
            }
            false
        };
        // The script may give a variable another value.
        let expanded = self.expand(script, |name| !script.contains(&format!("{name}=")));
        expanded.split(ends_command).map(command_words).collect()
    }

    /// Replaces the variables whose values are known, and keeps the others.
    fn expand(&self, text: &str, is_constant: impl Fn(&str) -> bool) -> String {
        let mut parts = text.split('$');
        let mut result = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let end =
                part.find(|next: char| !next.is_ascii_alphanumeric() && next != '_').unwrap_or(part.len());
            let (name, rest) =
                part.strip_prefix('{').and_then(|inner| inner.split_once('}')).unwrap_or(part.split_at(end));
            let is_usable = |value: &&String| {
                !self.has_environment_file
                    && value.len() <= VALUE_BYTES_MAX
                    && result.len() < UNIT_BYTES_MAX
                    && is_constant(name)
            };
            match self.environment.get(name).filter(is_usable) {
                Some(value) => result.extend([value, rest]),
                None => result.extend(["$", part]),
            }
        }
        result
    }
}
