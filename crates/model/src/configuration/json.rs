//! Reads JSON with the lines of its values. `serde_json` alone keeps the last of two equal keys without a word.
//!
//! Comments, which JSON does not have, are skipped: people write them, and no file gets another meaning by that.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::hcl;
use crate::lines::Lines;
use crate::text::is_wrong_quote;

/// Deepest nesting. Configurations have five levels, and each level uses stack.
const DEPTH_MAX: usize = 64;

/// What two equal keys in an object mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeated {
    /// A mistake.
    Refused,
    /// In a file named `.hcl`: as in HCL.
    Merged,
}

/// Why a text is not accepted; names the line.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// Not JSON.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    /// Typographic or single quotes.
    #[error("line {line}: a string has plain double quotes, `\"`, not `{quote}`")]
    Quote {
        /// The line.
        line: usize,
        /// The quote.
        quote: char,
    },
    /// Too many levels.
    #[error("line {0}: more than {DEPTH_MAX} values are nested")]
    Deep(usize),
    /// An error in a value that is parsed again by itself, so that its own position would be wrong.
    #[error("line {line}: {message}")]
    Part {
        /// The line on which the value begins.
        line: usize,
        /// The problem.
        message: String,
    },
    /// Two equal keys in one object.
    #[error(
        "line {line}: {key:?} is there a second time, after line {first}; several values are a list, as in \
         \"checks\": [{{…}}, {{…}}]"
    )]
    Repeated {
        /// The line of the second one.
        line: usize,
        /// The key.
        key: String,
        /// The line of the first one.
        first: usize,
    },
}

/// Parses a text into a value and the lines of what is in it.
///
/// # Errors
/// With the first mistake.
pub fn parse(text: &str, repeated: Repeated) -> Result<(Value, Lines), JsonError> {
    let text = without_comments(text)?;
    let whole: &RawValue = match serde_json::from_str(&text) {
        Ok(whole) => whole,
        // A whole value has the better messages, such as that about a trailing comma.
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
    /// Where the lines end.
    ends: Vec<usize>,
    repeated: Repeated,
}

impl<'a> Reader<'a> {
    /// The line of a part of the text.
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

/// The members of an object in their order, with equal keys.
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

/// The text with spaces in the place of comments and of blanks that JSON does not know, such as the no-break spaces of
/// web pages. All else keeps its position.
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

/// The length of the string at the beginning of the text, with its quotes.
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
    fn comments_and_blanks_of_web_pages_change_nothing_and_lines_stay() {
        let text = "\u{feff}{ # one\r\n  /* two\n  \"x\": 1 */\n\u{a0}\u{a0}\"a\": \"b // # /* “\\\" c\", // three\n  \"d\": [1,\n  {\"e\": null}]\n}\n";
        let (value, lines) = parse(text, Repeated::Refused).unwrap();
        assert_eq!(value, json!({"a": "b // # /* “\" c", "d": [1, {"e": null}]}));
        assert_eq!((lines.of("a").line(), lines.of("d").of("1").of("e").line()), (4, 6));
    }

    #[test]
    fn mistakes_are_named_with_their_lines() {
        for (text, told) in [
            (
                "{\n\"check\": {},\n\"a\": 1,\n\"check\": {}}",
                "line 4: \"check\" is there a second time, after line 2",
            ),
            ("{\"a\": {\n\"b\": 1, \"b\": 2}}", "line 2: \"b\" is there a second time"),
            ("{\n“a”: 1}", "line 2: a string has plain double quotes, `\"`, not `“`"),
            ("{\n'a': 1}", "not `'`"),
            ("{\n\"a\": 1,\n}", "trailing comma at line 3 column 1"),
            ("{} {}", "trailing characters"),
            ("{\"a\": \"x", "EOF while parsing a string"),
        ] {
            let error = parse(text, Repeated::Refused).unwrap_err().to_string();
            assert!(error.contains(told), "{text}: {error}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(parse(&deep, Repeated::Refused).unwrap_err().to_string().contains("nested"));
    }

    #[test]
    fn in_a_file_of_hcl_equal_keys_are_a_list() {
        let (value, _) =
            parse(r#"{"service": {"name": "a"}, "service": {"name": "b"}}"#, Repeated::Merged).unwrap();
        assert_eq!(value, json!({"service": [{"name": "a"}, {"name": "b"}]}));
    }
}
