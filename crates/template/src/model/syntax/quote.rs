//! Go string quoting: parses quoted literals in templates and formats `%q`.

use std::fmt::Write as _;
use std::sync::LazyLock;

use regex::Regex;

use super::super::value::{Text, characters, decode};

/// The non-ASCII characters that Go prints unescaped: letters, marks, numbers, punctuation and symbols.
static PRINTABLE: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^[\p{L}\p{M}\p{N}\p{P}\p{S}]$").ok());

/// Whether Go prints `character` unescaped.
pub(crate) fn is_printable(character: char) -> bool {
    match character {
        ' '..='~' => true,
        character if character.is_ascii() => false,
        character => {
            let text = character.encode_utf8(&mut [0; 4]).to_owned();
            PRINTABLE.as_ref().is_some_and(|printable| printable.is_match(&text))
        }
    }
}

/// Double-quotes `text`, escaping non-printable characters.
pub(crate) fn quote(text: &[u8]) -> String {
    quote_with(text, '"', false)
}

/// Quotes `text` with `mark`. If `ascii` is set, non-ASCII characters are escaped too.
pub(crate) fn quote_with(text: &[u8], mark: char, ascii: bool) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push(mark);
    for (character, bytes) in characters(text) {
        if character == char::REPLACEMENT_CHARACTER && bytes.len() == 1 {
            // Writing to a String cannot fail.
            let _infallible = write!(quoted, "\\x{:02x}", bytes[0]);
        } else {
            escape(&mut quoted, character, mark, ascii);
        }
    }
    quoted.push(mark);
    quoted
}

fn escape(quoted: &mut String, character: char, mark: char, ascii: bool) {
    if character == mark || character == '\\' {
        quoted.push('\\');
        quoted.push(character);
        return;
    }
    let short = match character {
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\u{c}' => 'f',
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\u{b}' => 'v',
        _ => ' ',
    };
    if short != ' ' {
        quoted.push('\\');
        quoted.push(short);
    } else if is_printable(character) && (character.is_ascii() || !ascii) {
        quoted.push(character);
    } else {
        let code = u32::from(character);
        let _infallible = match code {
            0..0x80 => write!(quoted, "\\x{code:02x}"),
            0x80..0x1_0000 => write!(quoted, "\\u{code:04x}"),
            _ => write!(quoted, "\\U{code:08x}"),
        };
    }
}

/// Decodes a string literal, given with its quotes. Returns `None` if it is invalid.
pub(crate) fn unquote(quoted: &[u8]) -> Option<Text> {
    let (mark, rest) = quoted.split_first()?;
    let inner = rest.strip_suffix(std::slice::from_ref(mark))?;
    match mark {
        b'`' => Some(inner.iter().copied().filter(|byte| *byte != b'\r').collect::<Vec<_>>().into()),
        b'"' => {
            let mut text = Vec::with_capacity(inner.len());
            let mut rest = inner;
            while !rest.is_empty() {
                rest = unescape(rest, b'"', &mut text)?;
            }
            Some(text.into())
        }
        _ => None,
    }
}

/// Decodes a character constant such as `'\n'`.
pub(crate) fn unquote_character(quoted: &[u8]) -> Option<char> {
    let inner = quoted.strip_prefix(b"'")?;
    let mut text = Vec::new();
    let rest = unescape(inner, b'\'', &mut text)?;
    if rest != b"'" {
        return None;
    }
    match (std::str::from_utf8(&text), text.as_slice()) {
        (Ok(text), _) => text.chars().next(),
        (Err(_), [byte]) => Some(char::from(*byte)),
        _ => Some(char::REPLACEMENT_CHARACTER),
    }
}

/// Decodes the first character or escape sequence of `rest`, appends it to `text`, and returns the remaining
/// input.
fn unescape<'a>(rest: &'a [u8], mark: u8, text: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (first, behind) = rest.split_first()?;
    if *first == mark {
        return None;
    }
    if *first != b'\\' {
        let (character, length) = decode(rest)?;
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        return rest.get(length..);
    }
    let (kind, behind) = behind.split_first()?;
    let digits = |count: usize, radix: u32| {
        let digits = std::str::from_utf8(behind.get(..count)?).ok()?;
        let is_plain = digits.chars().all(|digit| digit.is_digit(radix));
        let code = is_plain.then(|| u32::from_str_radix(digits, radix).ok()).flatten()?;
        Some((code, &behind[count..]))
    };
    let byte = match kind {
        b'a' => 7,
        b'b' => 8,
        b'f' => 12,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 11,
        b'\\' => b'\\',
        b'\'' | b'"' if *kind == mark => mark,
        b'x' => {
            let (code, after) = digits(2, 16)?;
            text.push(u8::try_from(code).ok()?);
            return Some(after);
        }
        b'u' | b'U' => {
            let (code, after) = digits(if *kind == b'u' { 4 } else { 8 }, 16)?;
            text.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(after);
        }
        b'0'..=b'7' => {
            let octal = std::str::from_utf8(rest.get(1..4)?).ok()?;
            text.push(u8::from_str_radix(octal, 8).ok()?);
            return Some(&rest[4..]);
        }
        _ => return None,
    };
    text.push(byte);
    Some(behind)
}

#[cfg(test)]
mod tests {
    use super::{quote, unquote, unquote_character};

    #[test]
    fn quotes_and_unquotes_like_go() {
        for (text, quoted) in [
            (&b"a\"b\\"[..], r#""a\"b\\""#),
            ("tab\t ü ☕ \u{301}".as_bytes(), "\"tab\\t ü ☕ \u{301}\""),
            (b"\xff\xferaw\0", r#""\xff\xferaw\x00""#),
            ("\u{200b}\u{e0001}".as_bytes(), r#""\u200b\U000e0001""#),
        ] {
            assert_eq!(quote(text), quoted);
            assert_eq!(unquote(quoted.as_bytes()).as_deref(), Some(text), "{quoted}");
        }
        assert_eq!(unquote(b"`a\\n\r\n`").as_deref(), Some(&b"a\\n\n"[..]));
        assert_eq!(unquote(br#""\101\x41\u00fc\'""#), None, "a single quote must not be escaped");
        assert_eq!(unquote(br#""\101\x41\u00fc""#).as_deref(), Some("AAü".as_bytes()));
        for wrong in [&b"\"a"[..], b"\"a\"b\"", br#""\z""#, br#""\x4""#, b"", b"\""] {
            assert_eq!(unquote(wrong), None);
        }
        assert_eq!(unquote_character(b"'\\n'"), Some('\n'));
        assert_eq!(unquote_character("'ü'".as_bytes()), Some('ü'));
        assert_eq!(unquote_character(b"'ab'"), None);
        assert_eq!(unquote_character(b"''"), None);
    }
}
