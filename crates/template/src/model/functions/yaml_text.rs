//! Chooses the quoting style of YAML strings and writes them in that style.

use std::fmt::Write as _;

use super::super::value::Value;
use super::yaml::{is_date, resolve};
use super::yaml_write::{WIDTH, Writer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Single,
    Double,
    /// `|`
    Literal,
}

fn is_break(character: char) -> bool {
    matches!(character, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

fn is_printable(character: char) -> bool {
    matches!(character, '\n' | ' '..='~' | '\u{a0}'..='\u{fffd}') && character != '\u{feff}'
}

/// Whether `text` would still be parsed as a string without quotes.
fn is_text(text: &str) -> bool {
    let is_clock = text.starts_with(|first: char| first.is_ascii_digit() || "+-".contains(first))
        && text.contains(':')
        && text.trim_start_matches(['+', '-']).split(':').enumerate().all(|(position, part)| {
            let part = part.split_once('.').map_or(part, |(whole, _)| whole);
            let is_number =
                !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
            is_number && (position == 0 || (part.len() <= 2 && part < "60"))
        });
    matches!(resolve(text), Value::Text(_)) && !is_date(text) && !is_clock
}

/// Chooses the quoting style for `text`. Keys must stay on one line.
pub(super) fn style_of(text: &str, is_key: bool) -> Style {
    let characters: Vec<char> = text.chars().collect();
    let is_special = characters.iter().any(|one| !is_printable(*one));
    let is_blank = |at: usize| characters.get(at).is_none_or(|one| matches!(one, ' ' | '\t'));
    let pairs = || characters.windows(2);
    let blank_before_break = pairs().any(|pair| pair[0] == ' ' && is_break(pair[1]));
    let blank_behind_break = pairs().any(|pair| is_break(pair[0]) && pair[1] == ' ');
    let (first, last) = (characters.first().copied(), characters.last().copied());
    if text.contains('\n') {
        let fits = !is_special && !blank_before_break && last != Some(' ') && !is_key;
        return if fits { Style::Literal } else { Style::Double };
    }
    if !is_text(text) || is_special || blank_before_break {
        return Style::Double;
    }
    let is_sign = |at: usize| match characters[at] {
        '#' if at > 0 => is_blank(at - 1) || is_break(characters[at - 1]),
        ',' | '[' | ']' | '{' | '}' | '#' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%' | '@' | '`' => {
            at == 0
        }
        '?' | '-' => at == 0 && is_blank(1),
        ':' => is_blank(at + 1),
        _ => false,
    };
    let is_edge = |edge: Option<char>| edge.is_some_and(|one| one == ' ' || is_break(one));
    let needs_quotes = is_edge(first)
        || is_edge(last)
        || characters.iter().any(|one| is_break(*one))
        || text.starts_with("---")
        || text.starts_with("...")
        || (0..characters.len()).any(is_sign);
    match (needs_quotes, blank_behind_break) {
        (false, _) => Style::Plain,
        (true, false) => Style::Single,
        (true, true) => Style::Double,
    }
}

impl Writer {
    /// Writes a string. If `folds` is set, long strings continue on the next line at `indent`.
    pub(super) fn styled(&mut self, text: &str, style: Style, indent: usize, folds: bool) {
        if !self.after_blank && !self.out.is_empty() {
            self.write(" ");
        }
        match style {
            Style::Plain => {
                self.folded(text, indent, folds, |writer, one| writer.write(one.encode_utf8(&mut [0; 4])));
            }
            Style::Single => {
                self.write("'");
                self.folded(text, indent, folds, |writer, one| {
                    writer.write(if one == '\'' { "'" } else { "" });
                    writer.write(one.encode_utf8(&mut [0; 4]));
                });
                self.write("'");
            }
            Style::Double => self.double(text, indent, folds),
            Style::Literal => self.literal(text, indent),
        }
        self.after_blank = false;
    }

    fn folded(&mut self, text: &str, indent: usize, folds: bool, write: fn(&mut Self, char)) {
        let mut after_space = false;
        let mut rest = text.chars().peekable();
        let mut is_first = true;
        while let Some(character) = rest.next() {
            let can_fold = folds && !after_space && !is_first && self.column > WIDTH;
            if character == ' ' && can_fold && rest.peek().is_some_and(|next| *next != ' ') {
                self.after_blank = false;
                self.indent(indent);
            } else {
                write(self, character);
            }
            after_space = character == ' ';
            is_first = false;
        }
    }

    fn double(&mut self, text: &str, indent: usize, folds: bool) {
        self.write("\"");
        let mut after_space = false;
        let mut rest = text.chars().peekable();
        let mut is_first = true;
        while let Some(character) = rest.next() {
            let can_fold = folds && !after_space && !is_first && self.column > WIDTH && rest.peek().is_some();
            if character == ' ' && can_fold {
                self.after_blank = false;
                self.indent(indent);
                if rest.peek() == Some(&' ') {
                    self.write("\\");
                }
            } else {
                self.write(&escaped(character));
            }
            after_space = character == ' ';
            is_first = false;
        }
        self.write("\"");
    }

    fn literal(&mut self, text: &str, indent: usize) {
        self.write("|");
        if text.starts_with([' ', '\n']) {
            self.write("2");
        }
        let end = text.len() - text.trim_end_matches('\n').len();
        self.write(match end {
            0 => "-",
            1 if text.len() > 1 => "",
            _ => "+",
        });
        for line in text.strip_suffix('\n').unwrap_or(text).split('\n') {
            self.write("\n");
            if !line.is_empty() {
                self.write(&" ".repeat(indent));
                self.write(line);
            }
        }
    }
}

fn escaped(character: char) -> String {
    let short = match character {
        '\0' => '0',
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\t' => 't',
        '\n' => 'n',
        '\u{b}' => 'v',
        '\u{c}' => 'f',
        '\r' => 'r',
        '\u{1b}' => 'e',
        '"' => '"',
        '\\' => '\\',
        '\u{85}' => 'N',
        '\u{2028}' => 'L',
        '\u{2029}' => 'P',
        character if is_printable(character) => return character.to_string(),
        _ => {
            let code = u32::from(character);
            let mut text = String::new();
            // Writing to a String cannot fail.
            let _infallible = match code {
                0..0x100 => write!(text, "\\x{code:02X}"),
                0x100..0x1_0000 => write!(text, "\\u{code:04X}"),
                _ => write!(text, "\\U{code:08X}"),
            };
            return text;
        }
    };
    format!("\\{short}")
}

#[cfg(test)]
mod tests {
    use super::super::super::value::{Map, Value};
    use super::super::find;
    use super::super::tests::call;

    #[test]
    fn quotes_and_folds_strings_like_go_yaml() {
        let _known = find("toYAML").unwrap();
        let long = "word ".repeat(20);
        for (text, want) in [
            ("a: b", "'a: b'"),
            ("a:b", "a:b"),
            ("12:30:45", "\"12:30:45\""),
            ("tab\there", "\"tab\\there\""),
            ("smile 😀", "\"smile \\U0001F600\""),
            ("a\nb", "|-\n  a\n  b"),
            ("a\n\n", "|+\n  a"),
            ("a \nb", "\"a \\nb\""),
            (long.trim_end(), &format!("{}word\n  word word word", "word ".repeat(16))),
        ] {
            assert_eq!(call("toYAML", &[text.into()]), want, "{text}");
        }
        let map = Map::of_any(["a10", "a2", "b", "A", "a2b"].map(|key| (key.into(), Value::Int(1))));
        assert_eq!(call("toYAML", &[Value::Map(map)]), "A: 1\na2: 1\na2b: 1\na10: 1\nb: 1");
    }

    #[test]
    fn writes_maps_whose_key_order_is_not_transitive() {
        let keys = "10Z 10_ 10a 10b 10c 10d 1a 1b 1c 1d 1e 1f 2a 2b 2c 2d 2e 2f 2g 2h 2i 2j 2k 2l";
        let map = Map::of_any(keys.split(' ').map(|key| (key.into(), Value::Int(1))));
        assert_eq!(call("toYAML", &[Value::Map(map)]).lines().count(), 24);
    }
}
