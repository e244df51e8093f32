//! Compares the paths in a unit's options with its attachments, and finds uses that would expose a secret.

use std::collections::BTreeSet;

use corediscover_base::unit_file::{self, UnitOption, command_words, resolve_specifiers};
use corediscover_base::unit_name::{self, is_template};
use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments, DIRECTORY, FILE_KEY};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::services::COMMAND_PREFIXES;
use corediscover_catalog::schedule::validation::{Options, UnitError, is_yes};

use super::environment::{Parser, assignments, expanded_variables, mistakes};

const WARNINGS_MAX: usize = 20;
/// The characters that can follow a path within one argument, such as a volume or a shell script.
const PATH_ENDS: [char; 13] = [':', ',', ' ', '\t', '"', '\'', ';', ')', '`', '|', '&', '<', '>'];
/// The beginnings of variables, specifiers and patterns, whose values are known only on the machine.
const PLACEHOLDERS: [char; 6] = ['$', '%', '*', '?', '[', '{'];

/// A path below [`DIRECTORY`] in an option.
struct Reference {
    line: usize,
    /// The rest of the argument after the directory and its slash.
    rest: String,
    /// Whether the unit certainly cannot work without the file.
    is_required: bool,
    /// Whether systemd executes the file.
    is_program: bool,
    parser: Option<Parser>,
}

/// Returns the warnings about the unit `name`.
///
/// # Errors
/// If the unit needs a file that is not attached.
pub fn check(name: &str, text: &str, attachments: &Attachments) -> Result<Vec<UnitError>, UnitError> {
    let options = Options(unit_file::parse(text, |_, _| {}));
    let peers = Requirements::read(name, text).unwrap_or_default().machine_of;
    let mut unused: BTreeSet<&str> = attachments.files.keys().map(|file| first_component(file)).collect();
    let (mut warnings, mut variables) = (Vec::new(), BTreeSet::new());
    for reference in options.0.iter().flat_map(|(position, option)| references(name, position.line, option)) {
        let warning = |reason| UnitError { line: Some(reference.line), reason };
        let path = reference.rest.split(PATH_ENDS).next().unwrap_or_default();
        if path.is_empty() || path.contains(PLACEHOLDERS) || path.contains("./") || path.contains("//") {
            unused.clear();
            continue;
        }
        let unit = first_component(path);
        let mut is_attached = peers.iter().any(|peer| peer == unit);
        for (file, attached) in &attachments.files {
            let whole = format!("{name}/{file}");
            let is_file = reference.names(&whole);
            if is_file || whole.match_indices('/').any(|(at, _)| reference.names(&whole[..at])) {
                is_attached = true;
                unused.remove(first_component(file));
            }
            if is_file {
                warnings.extend(script_mistake(file, attached, reference.is_program).map(warning));
            }
            let Some(parser) = reference.parser.filter(|_| is_file) else { continue };
            warnings.extend(mistakes(file, &attached.content.0, parser).into_iter().map(warning));
            if parser == Parser::Systemd {
                let content = str::from_utf8(&attached.content.0).unwrap_or_default();
                variables.extend(assignments(content).map(|(_, key, _)| key.trim_end()));
            }
        }
        if !is_attached {
            let missing = warning(format!(
                "{DIRECTORY}/{path} is not attached to this unit: AttachFile=NAME in [X-Fleet] provides \
                 {DIRECTORY}/%n/NAME"
            ));
            // Another unit on the same machine may provide the file.
            if reference.is_required && (unit == name || unit_name::fault(unit).is_some()) {
                return Err(missing);
            }
            warnings.push(missing);
        }
    }
    warnings.extend(exposed_variables(&options, &variables));
    warnings.extend(unreadable_login(&options).filter(|_| !attachments.logins.is_empty()));
    warnings.extend(unused.into_iter().map(|file| UnitError {
        line: None,
        reason: format!("{file:?} is attached, but the unit never mentions its path, {DIRECTORY}/%n/{file}"),
    }));
    warnings.truncate(WARNINGS_MAX);
    Ok(warnings)
}

/// Whether a unit attaches files, or names those of another unit. Its paths may have `%t` in place of `/run`.
pub(crate) fn may_read_files(text: &str) -> bool {
    text.contains(FILE_KEY) || text.replace("%t", "/run").contains(DIRECTORY)
}

/// Whether the unit's commands run as root, who alone can read the attached logins.
pub(crate) fn can_read_logins(text: &str) -> bool {
    unreadable_login(&Options(unit_file::parse(text, |_, _| {}))).is_none()
}

impl Reference {
    fn names(&self, path: &str) -> bool {
        let after =
            self.rest.strip_prefix(path).map(|after| after.trim_start_matches("/.").trim_start_matches('/'));
        after.is_some_and(|after| after.is_empty() || after.starts_with(PATH_ENDS))
    }
}

fn first_component(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

fn references(name: &str, line: usize, UnitOption { section, key, value }: &UnitOption) -> Vec<Reference> {
    if section.starts_with("X-") || ["Description", "Documentation"].contains(&key.as_str()) {
        return Vec::new();
    }
    let prefix = format!("{DIRECTORY}/");
    // A template has no instance yet, and `%I` remains as a placeholder.
    let value = value.replace("%t", "/run").replace("%i", if is_template(name) { "%I" } else { "%i" });
    let is_command = key.starts_with("Exec");
    let words = if is_command { command_words(&value) } else { vec![value.clone()] };
    let words: Vec<String> = words.iter().map(|word| resolve_specifiers(name, word)).collect();
    let mut found = Vec::new();
    for (previous, word) in std::iter::once(key).chain(&words).zip(&words) {
        for (at, _) in word.match_indices(&prefix) {
            let before = &word[..at];
            let flag = before.split([' ', '=']).rfind(|part| !part.is_empty()).unwrap_or(previous);
            let user = if is_command { flag.rsplit(',').next().unwrap_or(flag) } else { key };
            let parser = match user {
                "EnvironmentFile" => Some(Parser::Systemd),
                "--env-file" => Some(Parser::Engine),
                _ => None,
            };
            let is_opened =
                parser.is_some() || ["-v", "--volume", "source", "src", "LoadCredential"].contains(&user);
            // A shell script may test for the file first.
            let is_required = is_opened && !value.starts_with('-') && !before.contains(' ');
            let is_program =
                is_command && previous == key && before.trim_start_matches(COMMAND_PREFIXES).is_empty();
            found.push(Reference {
                line,
                rest: word[at + prefix.len()..].to_owned(),
                is_required,
                is_program,
                parser,
            });
        }
    }
    found
}

/// systemd reports both mistakes only as `status=203/EXEC`.
fn script_mistake(name: &str, file: &AttachedFile, is_program: bool) -> Option<String> {
    let first_line = file.content.0.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if first_line.starts_with(b"#!") && first_line.ends_with(b"\r") {
        return Some(format!(
            "the script {name:?} has Windows line endings, so it cannot run: convert it with dos2unix"
        ));
    }
    (is_program && file.mode & 0o111 == 0)
        .then(|| format!("{name:?} is not executable: add mode=0555 to its AttachFile="))
}

fn exposed_variables(options: &Options, secrets: &BTreeSet<&str>) -> impl Iterator<Item = UnitError> {
    options.0.iter().filter(|(_, option)| option.key.starts_with("Exec")).flat_map(|(position, option)| {
        let used = BTreeSet::from_iter(expanded_variables(&option.value));
        used.into_iter().filter(|variable| secrets.contains(variable.as_str())).map(|variable| UnitError {
            line: Some(position.line),
            reason: format!(
                "every user of the machine can read ${{{variable}}} in this command line: if it is secret, pass \
                 it in the environment, as in `docker run -e {variable}`"
            ),
        })
    })
}

fn unreadable_login(options: &Options) -> Option<UnitError> {
    let last = |key| options.all("Service", key).pop();
    let user = last("User").filter(|(_, option)| !["root", "0"].contains(&option.value.as_str()));
    let (position, option) = user.or(last("DynamicUser").filter(|(_, option)| is_yes(&option.value)))?;
    let reason = format!(
        "only root can read the login of AttachLogin=: remove {}=, and use `docker run --user` instead",
        option.key
    );
    Some(UnitError { line: Some(position.line), reason })
}
