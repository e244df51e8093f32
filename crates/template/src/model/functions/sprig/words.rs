//! Word-based helpers for the Sprig string functions: case conversion, line wrapping and abbreviation.

use super::super::text::{lower_of, upper_of};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// `_`, `-` or whitespace.
    Connector,
    Punctuation,
    /// Begins with an upper-case letter.
    Upper,
    Lower,
    Number,
    Other,
}

fn is_connector(character: char) -> bool {
    character == '-' || character == '_' || character.is_whitespace()
}

fn kind_of(character: char) -> Kind {
    match character {
        one if is_connector(one) => Kind::Connector,
        one if one.is_ascii_punctuation() => Kind::Punctuation,
        one if one.is_uppercase() => Kind::Upper,
        one if one.is_alphabetic() => Kind::Lower,
        one if one.is_numeric() => Kind::Number,
        _ => Kind::Other,
    }
}

/// Splits an identifier into words: `HTTPServer2` becomes `HTTP`, `Server` and `2`.
fn words(text: &str) -> Vec<(Kind, String)> {
    let mut words: Vec<(Kind, String)> = Vec::new();
    let characters: Vec<char> = text.chars().collect();
    for (position, character) in characters.iter().enumerate() {
        let kind = kind_of(*character);
        let next = characters.get(position + 1).map(|next| kind_of(*next));
        let joins = match words.last() {
            // The last capital of an acronym starts the next word if lower-case letters follow it.
            Some((Kind::Upper, word)) if kind == Kind::Upper => {
                word.chars().all(char::is_uppercase) && next != Some(Kind::Lower)
            }
            Some((Kind::Upper, word)) if kind == Kind::Lower => {
                word.chars().count() == 1 || word.chars().last().is_some_and(|last| !last.is_uppercase())
            }
            Some((last, _)) => *last == kind,
            None => false,
        };
        match words.last_mut() {
            Some((_, word)) if joins => word.push(*character),
            _ => words.push((kind, character.to_string())),
        }
    }
    words
}

/// Lower-cases an identifier and joins its words with `connector`: `FirstName` becomes `first_name`.
pub(super) fn lower_words(text: &str, connector: char) -> String {
    let words = words(text);
    let kind_at = |position: usize| words.get(position).map(|(kind, _)| *kind);
    let mut result = String::with_capacity(text.len() + 4);
    // Whether the current word began with a number and absorbs what follows: `2xx` is one word.
    let mut in_number = false;
    for (position, (kind, word)) in words.iter().enumerate() {
        let before = position.checked_sub(1).and_then(kind_at);
        let is_joined = match (before, *kind) {
            (None | Some(Kind::Connector | Kind::Punctuation), _)
            | (_, Kind::Connector | Kind::Punctuation) => true,
            (_, Kind::Number) => in_number || kind_at(position + 1) != Some(Kind::Lower),
            (_, Kind::Lower) => in_number,
            _ => false,
        };
        if !is_joined {
            result.push(connector);
        }
        in_number = match kind {
            Kind::Number => in_number || before.is_none_or(|before| before == Kind::Connector) || !is_joined,
            Kind::Lower => in_number,
            _ => false,
        };
        result.extend(word.chars().map(|one| if is_connector(one) { connector } else { lower_of(one) }));
    }
    result
}

/// Converts `http_server` to `HttpServer`. Leading, trailing and repeated connectors are kept.
pub(super) fn camel_case(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(connector) = rest.next_if(|next| is_connector(*next)) {
        result.push(connector);
    }
    result.extend(rest.next().map(upper_of));
    while let Some(character) = rest.next() {
        match rest.peek() {
            Some(next) if is_connector(character) && !is_connector(*next) => {
                result.extend(rest.next().map(upper_of));
            }
            _ => result.push(character),
        }
    }
    result
}

pub(super) fn initials(text: &str) -> String {
    text.split_whitespace().filter_map(|word| word.chars().next()).collect()
}

/// Truncates `text` to `width` bytes with a trailing `...`, and with a leading one if `offset` skips the start.
pub(super) fn abbreviate(text: &[u8], offset: usize, width: usize) -> Vec<u8> {
    if width < 4 || text.len() <= width {
        return text.to_vec();
    }
    let kept = width - 3;
    let offset = offset.min(text.len() - kept);
    if offset <= 4 {
        return [&text[..kept], b"..."].concat();
    }
    if width < 7 {
        return Vec::new();
    }
    if offset + kept < text.len() {
        return [&b"..."[..], &abbreviate(&text[offset..], 0, kept)].concat();
    }
    [b"...", &text[text.len() - kept..]].concat()
}

/// Wraps `text` at spaces into lines of at most `width` bytes.
pub(super) fn wrap(text: &[u8], width: usize, new_line: &[u8], breaks_words: bool) -> Vec<u8> {
    let width = width.max(1);
    let new_line = if new_line.is_empty() { b"\n" } else { new_line };
    let mut wrapped = Vec::with_capacity(text.len());
    let mut rest = text;
    while rest.len() > width {
        if let Some(after) = rest.strip_prefix(b" ") {
            rest = after;
            continue;
        }
        let is_blank = |byte: &u8| *byte == b' ';
        let (line, skipped) = match rest[..=width].iter().rposition(is_blank) {
            Some(blank) => (blank, 1),
            None if breaks_words => (width, 0),
            None => match rest[width..].iter().position(is_blank) {
                Some(blank) => (width + blank, 1),
                None => break,
            },
        };
        wrapped.extend_from_slice(&rest[..line]);
        wrapped.extend_from_slice(new_line);
        rest = &rest[line + skipped..];
    }
    wrapped.extend_from_slice(rest);
    wrapped
}

#[cfg(test)]
mod tests {
    use super::{abbreviate, camel_case, lower_words, wrap};

    #[test]
    fn converts_identifiers_to_snake_and_camel_case() {
        for (name, want) in [
            ("FirstName", "first_name"),
            ("HTTPServer", "http_server"),
            ("NoHTTPS", "no_https"),
            ("GO_PATH", "go_path"),
            ("GO PATH", "go_path"),
            ("GO-PATH", "go_path"),
            ("http2xx", "http_2xx"),
            ("HTTP20xOK", "http_20x_ok"),
            ("Duration2m3s", "duration_2m3s"),
            ("Bld4Floor3rd", "bld4_floor_3rd"),
        ] {
            assert_eq!(lower_words(name, '_'), want, "{name}");
        }
        for (name, want) in
            [("http_server", "HttpServer"), ("_a__b_", "_A_B_"), ("no-case word", "NoCaseWord")]
        {
            assert_eq!(camel_case(name), want, "{name}");
        }
    }

    #[test]
    fn abbreviates_and_wraps_long_strings() {
        assert_eq!(abbreviate(b"hello world", 0, 5), b"he...");
        assert_eq!(abbreviate(b"1234 5678 9123", 5, 10), b"...5678...");
        assert_eq!(wrap(b"one two three four", 8, b"\n", false), b"one two\nthree\nfour");
        assert_eq!(wrap(b"abcdefgh ij", 3, b"|", true), b"abc|def|gh|ij");
        assert_eq!(wrap(b"abcdefgh ij", 3, b"|", false), b"abcdefgh|ij");
    }
}
