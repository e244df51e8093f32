//! Decodes text files as editors and shells save them: UTF-8 or UTF-16, with or without a byte-order mark.

use std::borrow::Cow;
use std::fmt;

/// The bytes are not text in a supported encoding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotText {
    line: usize,
    problem: Problem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Problem {
    Byte(u8),
    Utf16,
    Utf32,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problem {
            Problem::Byte(byte) => write!(
                f,
                "line {}: the byte 0x{byte:02X} is not UTF-8; save the file as UTF-8, or convert it: \
                 `iconv -f WINDOWS-1252 -t UTF-8`",
                self.line
            ),
            Problem::Utf16 => write!(f, "line {}: invalid UTF-16; save the file as UTF-8", self.line),
            Problem::Utf32 => write!(f, "the file is encoded as UTF-32; save the file as UTF-8"),
        }
    }
}

impl std::error::Error for NotText {}

/// Decodes a file's content and strips its byte-order mark. UTF-16, which PowerShell's `>` writes, is
/// recognised by its mark or by the zero bytes next to ASCII characters.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(NotText { line: 1, problem: Problem::Utf32 }),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)).map(Cow::Borrowed),
    }
}

/// Whether a character is a quotation mark other than the plain double quote that JSON and HCL strings need.
/// Word processors and web pages often replace plain quotes with typographic ones.
pub fn is_wrong_quote(character: char) -> bool {
    matches!(character, '\'' | '“' | '”' | '„' | '‟' | '«' | '»' | '″' | '‘' | '’' | '‚' | '‛' | '′')
}

/// The characters that end a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineEnds {
    /// LF, CR LF, or CR alone, as an editor shows them.
    Any,
    /// LF or CR LF. Stored ACL policies are read in this way.
    LineFeed,
}

impl LineEnds {
    pub(crate) fn contains(self, character: char) -> bool {
        character == '\n' || character == '\r' && self == Self::Any
    }

    /// Replaces each CR that ends a line by itself with LF. All bytes keep their position.
    pub fn normalize(self, text: &str) -> Cow<'_, str> {
        if self == Self::LineFeed || !text.contains('\r') {
            return Cow::Borrowed(text);
        }
        let lines: Vec<String> = text.split("\r\n").map(|line| line.replace('\r', "\n")).collect();
        Cow::Owned(lines.join("\r\n"))
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, NotText> {
    std::str::from_utf8(bytes).map_err(|error| {
        let (good, bad) = bytes.split_at(error.valid_up_to());
        let line = good.split(|byte| *byte == b'\n').count();
        NotText { line, problem: Problem::Byte(bad.first().copied().unwrap_or_default()) }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, NotText> {
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    for character in char::decode_utf16(units.iter().copied().map(unit)) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(broken_utf16(&text)),
        }
    }
    if rest.is_empty() { Ok(Cow::Owned(text)) } else { Err(broken_utf16(&text)) }
}

fn broken_utf16(before: &str) -> NotText {
    NotText { line: 1 + before.matches('\n').count(), problem: Problem::Utf16 }
}

#[cfg(test)]
mod tests {
    use super::decode;

    fn utf16(text: &str, mark: &[u8], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        [mark.to_vec(), text.encode_utf16().flat_map(bytes).collect()].concat()
    }

    #[test]
    fn decodes_utf8_and_utf16_with_or_without_bom() {
        let text = "{\"name\": \"größe 🦀\"}\r\n";
        let ascii = "{\"name\": \"web\"}\r\n";
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            utf16(text, b"\xff\xfe", u16::to_le_bytes),
            utf16(text, b"\xfe\xff", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text);
        }
        assert_eq!(decode(&utf16(ascii, b"", u16::to_le_bytes)).unwrap(), ascii);
        assert_eq!(decode(&utf16(ascii, b"", u16::to_be_bytes)).unwrap(), ascii);
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn rejects_other_encodings_with_the_line_and_a_hint() {
        for (bytes, words) in [
            (&b"a\nb\ngr\xf6\xdfe"[..], "line 3: the byte 0xF6 is not UTF-8; save the file as UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2: invalid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "the file is encoded as UTF-32; save the file as UTF-8"),
        ] {
            let error_message = decode(bytes).unwrap_err().to_string();
            assert!(error_message.contains(words), "{error_message}");
        }
    }
}
