//! A JSON parser that tracks line numbers and detects duplicate keys (`serde_json` silently keeps the last
//! one).
//!
//! Comments are accepted even though JSON does not define them, because users write them and accepting them
//! does not change the meaning of any valid file.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::hcl;
use crate::lines::Lines;
use crate::text::{LineEnds, is_wrong_quote};

/// Maximum nesting depth, which bounds stack use. Real configurations have five levels.
const DEPTH_MAX: usize = 64;

/// How duplicate keys in an object are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeated {
    /// They are an error.
    Refused,
    /// They are merged as in HCL. Used for JSON in a file named `.hcl`.
    Merged,
}

/// A JSON parse error, with its line number.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// Not JSON.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    /// Typographic or single quotes.
    #[error("line {line}: strings need plain double quotes, `\"`, not `{quote}`")]
    Quote {
        line: usize,
        /// The quote character that was found.
        quote: char,
    },
    /// Nested too deeply.
    #[error("line {0}: values are nested more than {DEPTH_MAX} levels deep")]
    Deep(usize),
    /// An error from re-parsing a nested value on its own, for which `serde_json` would report the wrong
    /// position.
    #[error("line {line}: {message}")]
    Part {
        /// The line on which the value begins.
        line: usize,
        message: String,
    },
    /// A duplicate key in an object.
    #[error(
        "line {line}: duplicate key {key:?} (first set on line {first}); use a list for several values, as in \
         \"checks\": [{{…}}, {{…}}]"
    )]
    Repeated {
        /// The line of the second occurrence.
        line: usize,
        key: String,
        /// The line of the first occurrence.
        first: usize,
    },
}

/// Parses `text` into a value and the line numbers of its parts.
///
/// # Errors
/// Returns the first error in the input.
pub fn parse(text: &str, repeated: Repeated) -> Result<(Value, Lines), JsonError> {
    parse_with_line_ends(text, repeated, LineEnds::Any)
}

pub fn parse_with_line_ends(
    text: &str,
    repeated: Repeated,
    line_ends: LineEnds,
) -> Result<(Value, Lines), JsonError> {
    let text = line_ends.normalize(text);
    let text = without_comments(&text)?;
    let whole: &RawValue = match serde_json::from_str(&text) {
        Ok(whole) => whole,
        // Parsing into a `Value` gives better messages, for example for a trailing comma.
        Err(error) => return Err(serde_json::from_str::<Value>(&text).err().unwrap_or(error).into()),
    };
    let ends = text.match_indices('\n').map(|(end, _)| end).collect();
    Reader { text: &text, ends, repeated }.value(whole, 0)
}

fn part<'a, T: Deserialize<'a>>(text: &'a str, line: usize) -> Result<T, JsonError> {
    serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        let message = message.split(" at line ").next().unwrap_or_default().to_owned();
        JsonError::Part { line, message }
    })
}

struct Reader<'a> {
    text: &'a str,
    /// The byte offsets of the line ends.
    ends: Vec<usize>,
    repeated: Repeated,
}

impl<'a> Reader<'a> {
    /// Returns the line number of `part`, which must be a slice of the input.
    fn line(&self, part: &str) -> usize {
        let begin = part.as_ptr().addr() - self.text.as_ptr().addr();
        1 + self.ends.partition_point(|end| *end < begin)
    }

    fn value(&self, raw: &'a RawValue, depth: usize) -> Result<(Value, Lines), JsonError> {
        let text = raw.get();
        let line = self.line(text);
        if depth > DEPTH_MAX {
            return Err(JsonError::Deep(line));
        }
        let mut lines = Lines::at(line);
        let value = match text.as_bytes().first() {
            Some(b'{') => {
                let Members(members) = part(text, line)?;
                let mut object = Map::new();
                for (key, member) in members {
                    let value = self.value(member, depth + 1)?;
                    if self.repeated == Repeated::Refused && object.contains_key(&key) {
                        let (line, first) = (value.1.line(), lines.of(&key).line());
                        return Err(JsonError::Repeated { line, key, first });
                    }
                    hcl::insert(&mut object, &mut lines, key, value);
                }
                Value::Object(object)
            }
            Some(b'[') => {
                let members: Vec<&RawValue> = part(text, line)?;
                let mut list = Vec::with_capacity(members.len());
                for (position, member) in members.into_iter().enumerate() {
                    let (value, below) = self.value(member, depth + 1)?;
                    lines.put(position.to_string(), below);
                    list.push(value);
                }
                Value::Array(list)
            }
            _ => part(text, line)?,
        };
        Ok((value, lines))
    }
}

/// The members of an object in order, including duplicate keys.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Collect;
        impl<'de> Visitor<'de> for Collect {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(Collect)
    }
}

/// Replaces comments, and whitespace that JSON does not allow (such as no-break spaces copied from web
/// pages), with spaces. All other bytes keep their position.
fn without_comments(text: &str) -> Result<Cow<'_, str>, JsonError> {
    let mut out = String::new();
    let mut rest = text;
    let is_odd_blank = |character: char| {
        !matches!(character, ' ' | '\t' | '\r' | '\n')
            && (character.is_whitespace() || matches!(character, '\u{200b}' | '\u{feff}'))
    };
    while let Some(at) = rest.find(|character: char| {
        matches!(character, '"' | '#' | '/') || is_wrong_quote(character) || is_odd_blank(character)
    }) {
        let (before, found) = rest.split_at(at);
        out.push_str(before);
        let first = found.chars().next().unwrap_or_default();
        let (length, is_blank) = match first {
            '"' => (string_length(found), false),
            '#' => (line_length(found), true),
            '/' if found.starts_with("//") => (line_length(found), true),
            '/' if found.starts_with("/*") => (found.find("*/").map_or(found.len(), |end| end + 2), true),
            quote if is_wrong_quote(quote) => {
                return Err(JsonError::Quote { line: 1 + out.matches('\n').count(), quote });
            }
            other => (other.len_utf8(), is_odd_blank(other)),
        };
        let (part, after) = found.split_at(length);
        if is_blank {
            out.extend(part.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
        } else {
            out.push_str(part);
        }
        rest = after;
    }
    if out.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    out.push_str(rest);
    Ok(Cow::Owned(out))
}

fn line_length(text: &str) -> usize {
    text.find('\n').unwrap_or(text.len())
}

/// Returns the length of the JSON string at the start of `text`, including its quotes.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (position, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => return position + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Repeated, parse};

    #[test]
    fn ignores_comments_bom_and_nbsp_and_keeps_line_numbers() {
        let text = "\u{feff}{ # one\r\n  /* two\n  \"x\": 1 */\n\u{a0}\u{a0}\"a\": \"b // # /* “\\\" c\", // three\n  \"d\": [1,\n  {\"e\": null}]\n}\n";
        let (value, lines) = parse(text, Repeated::Refused).unwrap();
        assert_eq!(value, json!({"a": "b // # /* “\" c", "d": [1, {"e": null}]}));
        assert_eq!((lines.of("a").line(), lines.of("d").of("1").of("e").line()), (4, 6));
    }

    #[test]
    fn errors_have_line_numbers() {
        for (text, expected) in [
            (
                "{\n\"check\": {},\n\"a\": 1,\n\"check\": {}}",
                "line 4: duplicate key \"check\" (first set on line 2)",
            ),
            ("{\"a\": {\n\"b\": 1, \"b\": 2}}", "line 2: duplicate key \"b\""),
            ("{\n“a”: 1}", "line 2: strings need plain double quotes, `\"`, not `“`"),
            ("{\n'a': 1}", "not `'`"),
            ("{\n\"a\": 1,\n}", "trailing comma at line 3 column 1"),
            ("{} {}", "trailing characters"),
            ("{\"a\": \"x", "EOF while parsing a string"),
        ] {
            let error = parse(text, Repeated::Refused).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(parse(&deep, Repeated::Refused).unwrap_err().to_string().contains("nested"));
    }

    #[test]
    fn merged_duplicate_keys_become_a_list() {
        let (value, _) =
            parse(r#"{"service": {"name": "a"}, "service": {"name": "b"}}"#, Repeated::Merged).unwrap();
        assert_eq!(value, json!({"service": [{"name": "a"}, {"name": "b"}]}));
    }
}
