//! Finds the ACL token that an operator has given to a systemd unit.

use corediscover_base::secret::Secret;
use corediscover_base::unit_file::{lines, resolve_specifiers};

use super::command_line::{commands, values, variable};

/// The origin of a unit's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The unit reads this file.
    File(String),
    /// systemd writes `copy` when the unit starts, from `original` if that is a plain file.
    Credential { copy: String, original: Option<String> },
    /// The secret is in this environment file, or else in the unit, where every user can read it.
    Value { secret: Secret, file: Option<String> },
}

/// Returns the paths of the unit's environment files, in order.
pub fn environment_files(unit: &str, texts: &[&str]) -> Vec<String> {
    let paths = values(texts, |key| key == "EnvironmentFile");
    paths.iter().map(|(_, path)| resolve_specifiers(unit, path.trim_start_matches('-'))).collect()
}

/// Returns the words of the unit's `ExecStart`.
pub fn arguments(texts: &[&str]) -> Vec<String> {
    commands(texts)
        .into_iter()
        .find(|command| command.option == "ExecStart")
        .map_or_else(Vec::new, |start| start.words)
}

/// Whether the unit's process runs as root.
pub fn runs_as_root(texts: &[&str]) -> bool {
    let last = |name: &'static str| values(texts, move |key| key == name).pop().map(|(_, value)| value);
    last("User").is_none_or(|user| matches!(user.as_str(), "root" | "0"))
        && last("DynamicUser").is_none_or(|value| matches!(value.as_str(), "no" | "false" | "off" | "0"))
}

/// Returns the values of the flags with these names, which may have one or two dashes.
pub fn flag_values(words: &[String], names: &[&str]) -> Vec<String> {
    let value = |(at, word): (usize, &String)| {
        let flag = word.strip_prefix('-')?.trim_start_matches('-');
        let (name, value) = flag.split_once('=').or_else(|| Some((flag, words.get(at + 1)?.as_str())))?;
        names.contains(&name).then(|| value.to_owned())
    };
    words.iter().enumerate().filter_map(value).collect()
}

/// Finds the unit's token. `files` has the path and content of each environment file. As in the commands, a
/// flag takes precedence over a variable, and otherwise a token file over a value. The exception is `-consul-token`.
pub fn find(unit: &str, texts: &[&str], files: &[(String, String)]) -> Option<Source> {
    let words = arguments(texts);
    let environment = |name: &str| {
        let in_file =
            files.iter().rev().find_map(|(path, text)| Some((assigned(text, name)?, Some(path.clone()))));
        in_file.or_else(|| Some((variable(texts, name)?, None)))
    };
    let setting = |flags: &[&str], name: &str| {
        let expand = |value: String| {
            let found = value.strip_prefix('$').and_then(|name| environment(name.trim_matches(['{', '}'])));
            (found.map_or(value, |(value, _)| value), None)
        };
        flag_values(&words, flags)
            .pop()
            .map(expand)
            .or_else(|| environment(name))
            .filter(|(value, _)| !value.is_empty())
    };
    let has_token_flag = setting(&["token"], "CONSUL_HTTP_TOKEN")
        .is_some_and(|(text, _)| environment("CONSUL_HTTP_TOKEN").is_none_or(|(value, _)| value != text));
    let token_file = setting(&["token-file", "consul-token-file"], "CONSUL_HTTP_TOKEN_FILE")
        .filter(|_| !has_token_flag || !flag_values(&words, &["token-file"]).is_empty());
    let Some((path, _)) = token_file else {
        let (secret, file) = setting(&["token", "consul-token"], "CONSUL_HTTP_TOKEN")?;
        return Some(Source::Value { secret: secret.as_str().into(), file });
    };
    let directory = format!("/run/credentials/{unit}/");
    let path = path.replace("%d/", &directory).replace("${CREDENTIALS_DIRECTORY}/", &directory);
    let path = resolve_specifiers(unit, &path);
    let Some(id) = path.strip_prefix(&directory) else { return Some(Source::File(path)) };
    let loaded = values(texts, |key| key == "LoadCredential");
    let original = loaded.iter().rev().find_map(|(_, value)| value.strip_prefix(id)?.strip_prefix(':'));
    let original = original.filter(|path| path.starts_with('/')).map(|path| resolve_specifiers(unit, path));
    Some(Source::Credential { copy: path, original })
}

/// Returns the last value of a variable in an environment file.
fn assigned(text: &str, name: &str) -> Option<String> {
    let pairs = lines(text).filter_map(|line| line.split_once('='));
    let (_, value) = pairs.filter(|(key, _)| key.trim() == name).last()?;
    Some(value.trim().trim_matches(['"', '\'']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::{Source, find};

    #[test]
    fn finds_the_token_that_takes_precedence() {
        let files =
            [("/e".to_owned(), "#CONSUL_HTTP_TOKEN=x\r\n CONSUL_HTTP_TOKEN = \"b\" \r\nT=c".to_owned())];
        let value = |secret: &str, file: Option<&str>| Source::Value {
            secret: secret.into(),
            file: file.map(str::to_owned),
        };
        let copy = "/run/credentials/u.service/t".to_owned();
        for (options, wanted) in [
            ("Environment=CONSUL_HTTP_TOKEN=a", value("b", Some("/e"))),
            ("ExecStart=p -token ${T}", value("c", None)),
            ("Environment=CONSUL_HTTP_TOKEN_FILE=/f\nExecStart=p -token a", value("a", None)),
            ("ExecStart=p --token-file=/f -token a", Source::File("/f".to_owned())),
            (
                "LoadCredential=t:/o\nEnvironment=CONSUL_HTTP_TOKEN_FILE=%d/t",
                Source::Credential { copy, original: Some("/o".to_owned()) },
            ),
        ] {
            assert_eq!(
                find("u.service", &[&format!("[Service]\n{options}\n")], &files),
                Some(wanted),
                "{options}"
            );
        }
    }
}
