//! Writes JSON as Go's `encoding/json` does: escapes, numbers, byte slices and indentation.
//!
//! Define each new JSON shape as a `#[derive(Serialize)]` type and write it with [`compact`]. As in Go,
//! fields are written in declaration order. Go sorts maps by key, so a map must be a `BTreeMap`. A byte slice
//! needs `#[serde(serialize_with = "go::bytes")]`.
//!
//! The `append_` functions apply the same rules for writers that do not use serde: [`json`](super::json) and templates.

use std::fmt::{Display, LowerExp};
use std::io::{Result, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use base64::write::EncoderWriter;
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;

/// Indentation of `?pretty`.
const INDENT: &[u8] = b"    ";

const CANNOT_FAIL: &str = "writing to a Vec cannot fail";

/// Writes a value without any white space.
///
/// # Errors
/// Fails if a map key is neither a string nor a number, or if a type's own serialization fails.
pub fn compact(value: &(impl Serialize + ?Sized)) -> serde_json::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(256);
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut out, Go))?;
    Ok(out)
}

/// Writes a byte slice as Go does: in base64, `null` when empty.
pub fn bytes<S: Serializer>(value: &[u8], serializer: S) -> std::result::Result<S::Ok, S::Error> {
    if value.is_empty() {
        return serializer.serialize_none();
    }
    serializer.serialize_str(&STANDARD.encode(value))
}

/// Appends a byte slice in the format of [`bytes()`], without an intermediate string.
pub(super) fn append_bytes(out: &mut Vec<u8>, value: &[u8]) {
    if value.is_empty() {
        out.extend_from_slice(b"null");
        return;
    }
    out.reserve(value.len().div_ceil(3) * 4 + 2);
    out.push(b'"');
    let mut encoder = EncoderWriter::new(out, &STANDARD);
    encoder.write_all(value).expect(CANNOT_FAIL);
    encoder.finish().expect(CANNOT_FAIL).push(b'"');
}

/// Appends a string with its quotes.
pub(super) fn append_str(out: &mut Vec<u8>, value: &str) {
    out.push(b'"');
    write_escaped(out, value, true).expect(CANNOT_FAIL);
    out.push(b'"');
}

/// Appends a Go string, which can hold any bytes, with its quotes. Each byte that is not valid UTF-8 becomes `\ufffd`.
/// `escape_html` is Go's `SetEscapeHTML`: without it, `<`, `>` and `&` are not escaped.
pub fn append_lossy_str(out: &mut Vec<u8>, value: &[u8], escape_html: bool) {
    out.push(b'"');
    for chunk in value.utf8_chunks() {
        write_escaped(out, chunk.valid(), escape_html).expect(CANNOT_FAIL);
        for _ in chunk.invalid() {
            out.extend_from_slice(b"\\ufffd");
        }
    }
    out.push(b'"');
}

/// Appends a float. The caller must reject NaN and the infinities, which JSON cannot represent.
pub fn append_f64(out: &mut Vec<u8>, value: f64) {
    Go.write_f64(out, value).expect(CANNOT_FAIL);
}

/// Appends an unsigned integer.
pub(super) fn append_u64(out: &mut Vec<u8>, value: u64) {
    Go.write_u64(out, value).expect(CANNOT_FAIL);
}

/// A `serde_json` formatter for the cases in which Go's output differs.
struct Go;

impl Formatter for Go {
    fn write_string_fragment<W: ?Sized + Write>(&mut self, writer: &mut W, fragment: &str) -> Result<()> {
        write_escaped(writer, fragment, true)
    }

    fn write_f32<W: ?Sized + Write>(&mut self, writer: &mut W, value: f32) -> Result<()> {
        let size = value.abs();
        write_float(writer, value, size != 0.0 && size < 1e-6, size >= 1e21)
    }

    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, value: f64) -> Result<()> {
        let size = value.abs();
        write_float(writer, value, size != 0.0 && size < 1e-6, size >= 1e21)
    }
}

/// Writes the content of a string in one pass. `<`, `>` and `&` are escaped only with `escape_html`.
fn write_escaped(writer: &mut (impl Write + ?Sized), content: &str, escape_html: bool) -> Result<()> {
    let bytes = content.as_bytes();
    let mut by_code = *b"\\u0000";
    let mut start = 0;
    for (position, &byte) in bytes.iter().enumerate() {
        if PLAIN[usize::from(byte)] {
            continue;
        }
        let (escape, skipped): (&[u8], usize) = match byte {
            b'"' => (b"\\\"", 1),
            b'\\' => (b"\\\\", 1),
            b'\n' => (b"\\n", 1),
            b'\r' => (b"\\r", 1),
            b'\t' => (b"\\t", 1),
            8 => (b"\\b", 1),
            12 => (b"\\f", 1),
            b'<' | b'>' | b'&' if !escape_html => continue,
            0xe2 => match bytes.get(position + 1..position + 3) {
                Some([0x80, 0xa8]) => (b"\\u2028", 3),
                Some([0x80, 0xa9]) => (b"\\u2029", 3),
                _ => continue,
            },
            _ => {
                by_code[4] = HEX[usize::from(byte >> 4)];
                by_code[5] = HEX[usize::from(byte & 15)];
                (by_code.as_slice(), 1)
            }
        };
        writer.write_all(&bytes[start..position])?;
        writer.write_all(escape)?;
        start = position + skipped;
    }
    writer.write_all(&bytes[start..])
}

const HEX: &[u8; 16] = b"0123456789abcdef";

/// Bytes that need no escape. 0xe2 may begin U+2028 or U+2029, which Go escapes.
const PLAIN: [bool; 256] = {
    let mut table = [true; 256];
    let mut byte = 0;
    while byte < 0x20 {
        table[byte] = false;
        byte += 1;
    }
    table[b'"' as usize] = false;
    table[b'\\' as usize] = false;
    table[b'<' as usize] = false;
    table[b'>' as usize] = false;
    table[b'&' as usize] = false;
    table[0xe2] = false;
    table
};

/// Writes the shortest representation that round-trips. Tiny and huge values get a signed exponent.
fn write_float(
    writer: &mut (impl Write + ?Sized),
    value: impl Display + LowerExp,
    tiny: bool,
    huge: bool,
) -> Result<()> {
    if huge {
        writer.write_all(format!("{value:e}").replace('e', "e+").as_bytes())
    } else if tiny {
        write!(writer, "{value:e}")
    } else {
        write!(writer, "{value}")
    }
}

/// Indents JSON by four spaces per level, without a trailing newline. Existing whitespace is dropped.
pub fn indent(json: &[u8]) -> Vec<u8> {
    indent_with(json, INDENT)
}

/// Like [`indent`], but returns `None` if the result exceeds `max` bytes. Deep nesting can make it a hundred
/// times larger.
pub fn indent_within(json: &[u8], max: usize) -> Option<Vec<u8>> {
    lay_out(json, INDENT, max)
}

/// Like [`indent`], but indents each level with `unit`.
pub fn indent_with(json: &[u8], unit: &[u8]) -> Vec<u8> {
    lay_out(json, unit, usize::MAX).unwrap_or_default()
}

fn lay_out(json: &[u8], unit: &[u8], max: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(max.min(json.len() * 2));
    let mut depth: usize = 0;
    let mut position = 0;
    while let Some(&byte) = json.get(position) {
        if out.len() > max {
            return None;
        }
        position += 1;
        match byte {
            b' ' | b'\t' | b'\r' | b'\n' => {}
            b'"' => {
                let end = position + string_length(&json[position..]);
                out.extend_from_slice(&json[position - 1..end]);
                position = end;
            }
            b'{' | b'[' => {
                out.push(byte);
                if let Some(close @ (b'}' | b']')) = json.get(position) {
                    out.push(*close);
                    position += 1;
                } else {
                    depth += 1;
                    new_line(&mut out, unit, depth);
                }
            }
            b'}' | b']' => {
                depth = depth.saturating_sub(1);
                new_line(&mut out, unit, depth);
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                new_line(&mut out, unit, depth);
            }
            b':' => out.extend_from_slice(b": "),
            byte => out.push(byte),
        }
    }
    Some(out)
}

fn new_line(out: &mut Vec<u8>, unit: &[u8], depth: usize) {
    out.push(b'\n');
    for _ in 0..depth {
        out.extend_from_slice(unit);
    }
}

/// The length of the rest of a string, including the closing quote. `bytes` starts after the opening quote.
fn string_length(bytes: &[u8]) -> usize {
    let mut escaped = false;
    for (position, byte) in bytes.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return position + 1,
            _ => {}
        }
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;

    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Row {
        name: &'static str,
        #[serde(serialize_with = "super::bytes")]
        payload: &'static [u8],
        #[serde(serialize_with = "super::bytes")]
        empty: &'static [u8],
        labels: BTreeMap<&'static str, u64>,
        checks: Vec<bool>,
        address: Option<u8>,
    }

    fn compact(value: &impl Serialize) -> String {
        String::from_utf8(super::compact(value).unwrap()).unwrap()
    }

    #[test]
    fn fields_keep_their_order_and_maps_are_sorted() {
        let row = Row {
            name: "web",
            payload: b"foob",
            empty: b"",
            labels: [("b", 2), ("a", 1)].into(),
            checks: Vec::new(),
            address: None,
        };
        assert_eq!(
            compact(&row),
            r#"{"Name":"web","Payload":"Zm9vYg==","Empty":null,"Labels":{"a":1,"b":2},"Checks":[],"Address":null}"#
        );
    }

    #[test]
    fn strings_and_keys_are_escaped_like_hand_written_rows() {
        // serde_json escapes quotes and control characters itself, so this compares every one of them.
        let text: String = ('\0'..='\u{7f}').chain("é–\u{2028}\u{2029}x".chars()).collect();
        let mut written = Vec::new();
        crate::encoding::json::text(&mut written, &text);
        assert_eq!(compact(&text).as_bytes(), written);
        assert_eq!(compact(&BTreeMap::from([("a<b", "&")])), r#"{"a\u003cb":"\u0026"}"#);
    }

    #[test]
    fn appended_bytes_match_serialized_bytes_beyond_the_encoders_buffer() {
        for length in [0, 1, 2, 3, 767, 768, 769, 770, 5000] {
            let value: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
            let (mut appended, mut serialized) = (Vec::new(), Vec::new());
            super::append_bytes(&mut appended, &value);
            super::bytes(&value, &mut serde_json::Serializer::new(&mut serialized)).unwrap();
            assert_eq!(appended, serialized, "{length} bytes");
        }
    }

    #[test]
    fn each_invalid_byte_is_replaced_and_only_html_escapes_are_optional() {
        // A truncated character, a stray byte, a real U+FFFD and U+2028.
        let value = b"<&>\xe2\x80a\xff\xef\xbf\xbd\xe2\x80\xa8\x01";
        for (escape_html, start) in [(true, "\\u003c\\u0026\\u003e"), (false, "<&>")] {
            let mut out = Vec::new();
            super::append_lossy_str(&mut out, value, escape_html);
            let want = [start, "\\ufffd\\ufffda\\ufffd\u{fffd}\\u2028\\u0001"].concat();
            assert_eq!(String::from_utf8(out).unwrap(), format!("\"{want}\""));
        }
    }

    #[test]
    fn floats_have_an_exponent_only_when_tiny_or_huge() {
        for (number, want) in [
            (0.0, "0"),
            (1.0, "1"),
            (-1.5, "-1.5"),
            (0.00001, "0.00001"),
            (1e-6, "0.000001"),
            (1.5e-7, "1.5e-7"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (-2.5e300, "-2.5e+300"),
        ] {
            assert_eq!(compact(&number), want);
        }
        assert_eq!(compact(&0.1_f32), "0.1");
    }

    #[test]
    fn pretty_indents_four_spaces_and_keeps_empty_containers_inline() {
        let indented = super::indent(br#"{"a":[1,{"b":"x,\"{"}],"c":{},"d":[]}"#);
        assert_eq!(super::indent(&indented), indented);
        assert_eq!(
            String::from_utf8(indented).unwrap(),
            "{\n    \"a\": [\n        1,\n        {\n            \"b\": \"x,\\\"{\"\n        }\n    ],\n    \"c\": {},\n    \"d\": []\n}"
        );
    }
}
