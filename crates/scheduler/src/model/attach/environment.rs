//! Finds mistakes in attached environment files. The messages have line numbers, but never a file's content.

use corediscover_base::unit_file::{command_words, lines};

/// The program that parses an environment file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Parser {
    Systemd,
    Engine,
}

/// Describes the first mistake of each kind in the file `name`.
pub(super) fn mistakes(name: &str, content: &[u8], parser: Parser) -> Vec<String> {
    if content.contains(&0) {
        return vec![format!("{name:?} is UTF-16 or binary, so it cannot be parsed: save it as UTF-8")];
    }
    let Ok(text) = str::from_utf8(content) else {
        return vec![format!("{name:?} has an encoding that cannot be parsed: save it as UTF-8")];
    };
    let first = |is_wrong: fn(&str, &str) -> bool, reason: &str| {
        let (line, ..) = assignments(text).find(|(_, key, value)| is_wrong(key, value))?;
        Some(format!("line {line} of {name:?} {reason}"))
    };
    if parser == Parser::Systemd {
        let reason = "begins with `export`, so systemd ignores it and may log its value: remove that word";
        let exported = first(|key, _| key.starts_with("export "), reason);
        // Docker removes the mark. In front of a comment or an empty line, it also does no harm with systemd.
        let is_marked =
            text.strip_prefix('\u{feff}').is_some_and(|rest| !rest.starts_with(['#', '\r', '\n']));
        let marked = is_marked.then(|| {
            format!(
                "{name:?} begins with a byte order mark, so systemd ignores its first line and may log the value: \
                 save it as UTF-8 without a BOM"
            )
        });
        return marked.into_iter().chain(exported).collect();
    }
    let rejected = first(
        |key, _| key.is_empty() || key.contains([' ', '\t']),
        "makes `docker --env-file` fail and copy text from it into the log: write NAME=value on one line, without \
         `export` or spaces before `=`",
    );
    let quoted = first(
        |_, value| value.starts_with(['"', '\'']),
        "has quotes, which --env-file keeps as part of the value: remove them unless you intend that",
    );
    let published = first(
        |key, _| key.starts_with("SERVICE_"),
        "sets a SERVICE_ variable, which the registrator publishes in the catalog: rename it if it is secret, or \
         else set it with -e in the unit",
    );
    rejected.into_iter().chain(quoted).chain(published).collect()
}

/// The line number, name and value of each line that is not a comment.
pub(super) fn assignments(text: &str) -> impl Iterator<Item = (usize, &str, &str)> {
    let numbered = (1..).zip(lines(text).map(str::trim_start));
    numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(number, line)| {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        (number, key, value)
    })
}

/// The variables that systemd replaces in a command line: `${NAME}` anywhere, and `$NAME` as a whole word.
pub(super) fn expanded_variables(command: &str) -> Vec<String> {
    let command = command.replace("$$", "_");
    let braced = command.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.to_owned()));
    let words = command_words(&command);
    braced.chain(words.iter().filter_map(|word| word.strip_prefix('$')).map(str::to_owned)).collect()
}
