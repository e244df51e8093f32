//! Reads unit files and unit names as systemd does.

use ring::digest;

/// fleet and Ignition reject lines of this many bytes or more (go-systemd's unit parser).
pub const LINE_BYTES_LIMIT: usize = 2048;

/// An option of a unit file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitOption {
    /// Its section; empty before the first one.
    pub section: String,
    /// Its name.
    pub key: String,
    /// Its value. Continued lines are joined with spaces.
    pub value: String,
}

/// A position in a unit file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The line, counted from 1.
    pub line: usize,
    /// The column, counted from 1.
    pub column: usize,
}

/// A peculiarity of a line that a linter may report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remark<'a> {
    /// The line has [`LINE_BYTES_LIMIT`] bytes or more.
    Long {
        /// The line's length in bytes.
        bytes: usize,
    },
    /// The line is a comment inside a continued value.
    CommentInContinuation,
    /// The line begins a section. It may be malformed.
    Header {
        /// The text after `[`.
        rest: &'a str,
    },
    /// The line has no `=`.
    NotAnOption {
        /// The line without surrounding whitespace.
        text: &'a str,
        /// Whether a section has begun.
        in_section: bool,
        /// Whether the previous line has whitespace after its final backslash, which prevents continuation.
        after_backslash: bool,
    },
    /// The line is an option before the first section.
    BeforeSection {
        /// The option's name.
        key: &'a str,
    },
}

/// The options of a unit file, in order.
pub fn unit_options(text: &str) -> Vec<UnitOption> {
    parse(text, |_, _| {}).into_iter().map(|(_, option)| option).collect()
}

/// The options of a unit file with their positions. Calls `remark` for the lines that some parsers read differently.
pub fn parse<'a>(text: &'a str, mut remark: impl FnMut(Position, Remark<'a>)) -> Vec<(Position, UnitOption)> {
    let mut options: Vec<(Position, UnitOption)> = Vec::new();
    let mut section: Option<&str> = None;
    let mut continues = false;
    for (number, line) in (1..).zip(lines(text)) {
        let column = line.chars().take_while(|character| character.is_whitespace()).count() + 1;
        let position = Position { line: number, column };
        if line.len() >= LINE_BYTES_LIMIT {
            remark(Position { line: number, column: 1 }, Remark::Long { bytes: line.len() });
        }
        let trimmed = line.trim();
        if trimmed.starts_with(['#', ';']) {
            if continues {
                remark(position, Remark::CommentInContinuation);
            }
        } else if continues {
            if let Some((_, option)) = options.last_mut()
                && !part(line).is_empty()
            {
                option.value.push(' ');
                option.value.push_str(part(line));
            }
            continues = is_continued(line);
        } else if let Some(rest) = trimmed.strip_prefix('[') {
            remark(position, Remark::Header { rest });
            section = rest.split_once(']').map(|(name, _)| name).or(section);
        } else if let Some((key, value)) = line.split_once('=') {
            let key = key.trim();
            if section.is_none() {
                remark(position, Remark::BeforeSection { key });
            }
            continues = is_continued(value);
            let section = section.unwrap_or_default().to_owned();
            options
                .push((position, UnitOption { section, key: key.to_owned(), value: part(value).to_owned() }));
        } else if !trimmed.is_empty() {
            let after_backslash = options
                .last()
                .is_some_and(|(above, option)| above.line + 1 == number && is_continued(&option.value));
            remark(
                position,
                Remark::NotAnOption { text: trimmed, in_section: section.is_some(), after_backslash },
            );
        }
    }
    options
}

/// Splits `text` into lines. Some old editors end lines with a lone carriage return, which systemd accepts.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let end = if text.contains('\n') { '\n' } else { '\r' };
    text.strip_prefix('\u{feff}')
        .unwrap_or(text)
        .split(end)
        .map(|line| line.strip_suffix('\r').unwrap_or(line))
}

/// Whether this line is continued on the next one, because it ends with an unescaped backslash.
fn is_continued(line: &str) -> bool {
    (line.len() - line.trim_end_matches('\\').len()) % 2 == 1
}

/// The part of a value that is in this line.
fn part(line: &str) -> &str {
    if is_continued(line) { line.strip_suffix('\\').unwrap_or(line).trim() } else { line.trim() }
}

/// Returns the hex-encoded SHA-1 of a unit file's options. Comments and blank lines do not affect it.
pub fn hash(text: &str) -> String {
    let mut canonical: Vec<String> = Vec::new();
    let mut section = None;
    for option in unit_options(text) {
        if section.as_ref() != Some(&option.section) {
            canonical.extend(section.is_some().then(String::new));
            canonical.push(format!("[{}]", option.section));
            section = Some(option.section);
        }
        canonical.push(format!("{}={}", option.key, option.value));
    }
    // Adds a trailing newline.
    canonical.push(String::new());
    let canonical = canonical.join("\n");
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, canonical.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The name without its suffix: `web@1` for `web@1.service`.
fn stem(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// The template of an instance: `web@.service` for `web@1.service`.
pub fn template_of(name: &str) -> Option<String> {
    let (stem, kind) = name.rsplit_once('.')?;
    let (prefix, instance) = stem.split_once('@')?;
    (!instance.is_empty()).then(|| format!("{prefix}@.{kind}"))
}

/// Replaces `%n`, `%N`, `%p` and `%i`, which fleet supports in its section.
pub fn resolve_specifiers(name: &str, value: &str) -> String {
    let stem = stem(name);
    let (prefix, instance) = stem.split_once('@').unwrap_or((stem, ""));
    let mut resolved = String::with_capacity(value.len());
    let mut characters = value.chars().peekable();
    while let Some(character) = characters.next() {
        let known = match (character, characters.peek()) {
            ('%', Some('n')) => name,
            ('%', Some('N')) => stem,
            ('%', Some('p')) => prefix,
            ('%', Some('i')) => instance,
            _ => {
                resolved.push(character);
                continue;
            }
        };
        resolved.push_str(known);
        characters.next();
    }
    resolved
}

/// Splits at spaces. Quotes keep spaces within a word.
pub fn words(value: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quoted = false;
    for character in value.chars() {
        match character {
            '"' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            blank if blank.is_whitespace() && !quoted => words.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    words.retain(|word| !word.is_empty());
    words
}

/// Splits a command line into words. Quotes group words, a backslash escapes the next character, and `%%` and
/// `$$` mean `%` and `$`.
pub fn command_words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(open), close) if open == close => quote = None,
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, blank) if blank.is_whitespace() => words.extend(word.take()),
            (_, '\\') => {
                let kept = characters.next().unwrap_or('\\');
                word.get_or_insert_default().push(kept);
            }
            (_, '%' | '$') if characters.peek() == Some(&character) => {
                characters.next();
                word.get_or_insert_default().push(character);
            }
            (_, other) => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::{template_of, unit_options};

    #[test]
    fn parsing_ignores_bom_and_line_ending_style() {
        let text = "[Unit]\n# first\nDescription = a b \n[Service]\nExecStart=/a \\\n  # why\n  --b\\\n  c\n";
        let wanted = unit_options(text);
        let values: Vec<_> =
            wanted.iter().map(|option| (option.key.as_str(), option.value.as_str())).collect();
        assert_eq!(values, [("Description", "a b"), ("ExecStart", "/a --b c")]);
        for saved in [format!("\u{feff}{text}"), text.replace('\n', "\r\n"), text.replace('\n', "\r")] {
            assert_eq!(unit_options(&saved), wanted, "{saved:?}");
        }
    }

    #[test]
    fn an_instance_has_a_template() {
        assert_eq!(template_of("web@1.service").as_deref(), Some("web@.service"));
        assert_eq!(template_of("web@.service"), None);
        assert_eq!(template_of("web.service"), None);
    }
}
