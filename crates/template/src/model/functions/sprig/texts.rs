//! Sprig string functions: case conversion, substrings, quoting and padding.

use super::super::super::print;
use super::super::super::run::Session;
use super::super::super::syntax::quote::quote;
use super::super::super::value::types::{TEXT_MAP, TEXTS};
use super::super::super::value::{Key, List, Map, Value, characters};
use super::super::text::{
    blanks, find, join, lower, lower_of, replace, split, trim, trim_space, upper, upper_of,
};
use super::super::{Function, Outcome, fixed, open};
use super::words::{abbreviate, camel_case, initials, lower_words, wrap};
use super::{ANY, INT, STRING, items, size, text, text_of};

const ONE: &[super::Type] = &[STRING];
const TWO: &[super::Type] = &[STRING, STRING];

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_hello", &[], |_, _| Ok("Hello!".into())),
    fixed("sprig_abbrev", &[INT, STRING], |_, values| {
        Ok(abbreviate(text(&values[1]), 0, size(&values[0])).into())
    }),
    fixed("sprig_abbrevboth", &[INT, INT, STRING], |_, values| {
        let (left, right) = (size(&values[0]), size(&values[1]));
        if right < 4 || (left > 0 && right < 7) {
            return Ok(values[2].clone());
        }
        Ok(abbreviate(text(&values[2]), left, right).into())
    }),
    fixed("sprig_trunc", &[INT, STRING], |_, values| {
        let text = text(&values[1]);
        let count =
            size(&Value::Int(values[0].as_int().unwrap_or_default().saturating_abs())).min(text.len());
        let is_end = values[0].as_int().is_some_and(|count| count < 0);
        Ok(if is_end { &text[text.len() - count..] } else { &text[..count] }.into())
    }),
    fixed("sprig_trim", ONE, |_, values| Ok(trim_space(text(&values[0])).into())),
    fixed("sprig_upper", ONE, |_, values| Ok(upper(text(&values[0])).into())),
    fixed("sprig_lower", ONE, |_, values| Ok(lower(text(&values[0])).into())),
    fixed("sprig_title", ONE, |_, values| Ok(at_words(text(&values[0]), is_separator, upper_of).into())),
    fixed("sprig_untitle", ONE, |_, values| {
        Ok(at_words(text(&values[0]), char::is_whitespace, lower_of).into())
    }),
    fixed("sprig_substr", &[INT, INT, STRING], |_, values| {
        let text = text(&values[2]);
        let (start, end) = (values[0].as_int().unwrap_or_default(), values[1].as_int().unwrap_or_default());
        let end = usize::try_from(end).ok().filter(|end| *end <= text.len()).unwrap_or(text.len());
        let part = text.get(usize::try_from(start).unwrap_or(0)..end);
        part.map(Value::from).ok_or_else(|| format!("slice bounds out of range [{start}:{end}]"))
    }),
    fixed("sprig_repeat", &[INT, STRING], |session, values| {
        let (count, text) = (size(&values[0]), text(&values[1]));
        if values[0].as_int().is_some_and(|count| count < 0) {
            return Err("strings: negative Repeat count".to_owned());
        }
        session.check_size(count.saturating_mul(text.len()))?;
        Ok(text.repeat(count).into())
    }),
    fixed("sprig_trimall", TWO, |_, values| Ok(trim(text(&values[1]), &text_of(&values[0])).into())),
    fixed("sprig_trimAll", TWO, |_, values| Ok(trim(text(&values[1]), &text_of(&values[0])).into())),
    fixed("sprig_trimSuffix", TWO, |_, values| {
        let text = text(&values[1]);
        Ok(text.strip_suffix(super::text(&values[0])).unwrap_or(text).into())
    }),
    fixed("sprig_trimPrefix", TWO, |_, values| {
        let text = text(&values[1]);
        Ok(text.strip_prefix(super::text(&values[0])).unwrap_or(text).into())
    }),
    fixed("sprig_nospace", ONE, |_, values| {
        let kept = characters(text(&values[0])).filter(|(character, _)| !character.is_whitespace());
        Ok(kept.flat_map(|(_, bytes)| bytes.iter().copied()).collect::<Vec<u8>>().into())
    }),
    fixed("sprig_initials", ONE, |_, values| Ok(initials(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_swapcase", ONE, |_, values| {
        let swap = |character: char| {
            if character.is_uppercase() { lower_of(character) } else { upper_of(character) }
        };
        Ok(text_of(&values[0]).lossy().chars().map(swap).collect::<String>().into())
    }),
    fixed("sprig_snakecase", ONE, |_, values| Ok(lower_words(&text_of(&values[0]).lossy(), '_').into())),
    fixed("sprig_kebabcase", ONE, |_, values| Ok(lower_words(&text_of(&values[0]).lossy(), '-').into())),
    fixed("sprig_camelcase", ONE, |_, values| Ok(camel_case(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_wrap", &[INT, STRING], |_, values| {
        Ok(wrap(text(&values[1]), size(&values[0]), b"\n", false).into())
    }),
    fixed("sprig_wrapWith", &[INT, STRING, STRING], |_, values| {
        Ok(wrap(text(&values[2]), size(&values[0]), text(&values[1]), true).into())
    }),
    fixed("sprig_contains", TWO, |_, values| {
        Ok(Value::Bool(find(text(&values[1]), text(&values[0])).is_some()))
    }),
    fixed("sprig_hasPrefix", TWO, |_, values| {
        Ok(Value::Bool(text(&values[1]).starts_with(text(&values[0]))))
    }),
    fixed("sprig_hasSuffix", TWO, |_, values| Ok(Value::Bool(text(&values[1]).ends_with(text(&values[0]))))),
    open("sprig_quote", &[], ANY, |_, values| {
        Ok(present(values, |value| quote(&text_of(value)).into_bytes()))
    }),
    open("sprig_squote", &[], ANY, |_, values| {
        Ok(present(values, |value| [b"'", &*print::bytes(value), b"'"].concat()))
    }),
    open("sprig_cat", &[], ANY, |_, values| Ok(present(values, print::bytes))),
    fixed("sprig_indent", &[INT, STRING], |session, values| indent(session, values, "")),
    fixed("sprig_nindent", &[INT, STRING], |session, values| indent(session, values, "\n")),
    fixed("sprig_replace", &[STRING, STRING, STRING], |_, values| {
        Ok(replace(text(&values[2]), text(&values[0]), text(&values[1])).into())
    }),
    fixed("sprig_plural", &[STRING, STRING, INT], |_, values| {
        Ok(values[usize::from(values[2].as_int() != Some(1))].clone())
    }),
    fixed("sprig_toString", &[ANY], |_, values| Ok(text_of(&values[0]).into())),
    fixed("sprig_split", TWO, |_, values| Ok(numbered(split(text(&values[1]), text(&values[0]), None)))),
    fixed("sprig_splitn", &[STRING, INT, STRING], |_, values| {
        let count = usize::try_from(values[1].as_int().unwrap_or_default()).ok();
        Ok(numbered(split(text(&values[2]), text(&values[0]), count)))
    }),
    fixed("sprig_splitList", TWO, |_, values| {
        Ok(Value::texts(split(text(&values[1]), text(&values[0]), None)))
    }),
    fixed("sprig_toStrings", &[ANY], |_, values| Ok(texts(&values[0]))),
    fixed("sprig_join", &[STRING, ANY], |_, values| {
        Ok(join(items(&texts(&values[1])).unwrap_or_default(), text(&values[0])).into())
    }),
    fixed("sprig_sortAlpha", &[ANY], |_, values| {
        let mut all: Vec<_> = items(&texts(&values[0])).unwrap_or_default().iter().map(text_of).collect();
        all.sort_unstable();
        Ok(Value::texts(all))
    }),
];

/// Formats all non-nil values and joins them with spaces.
fn present(values: &[Value], write: impl Fn(&Value) -> Vec<u8>) -> Value {
    let present = values.iter().filter(|value| !matches!(value, Value::Nothing | Value::Nil));
    present.map(write).collect::<Vec<_>>().join(&b' ').into()
}

fn indent(session: &Session<'_>, values: &[Value], before: &str) -> Outcome {
    let lines = text(&values[1]).split(|byte| *byte == b'\n').count();
    let pad = blanks(session, values[0].as_int().unwrap_or_default(), lines)?;
    let between = format!("\n{pad}");
    let indented = replace(text(&values[1]), b"\n", between.as_bytes());
    Ok([before.as_bytes(), pad.as_bytes(), &indented].concat().into())
}

/// Builds the map `{_0: first, _1: second, …}`.
fn numbered(parts: Vec<&[u8]>) -> Value {
    let name = |position: usize| Key::Text(format!("_{position}").into());
    let parts = parts.into_iter().enumerate().map(|(position, part)| (name(position), part.into()));
    Value::Map(Map::new(TEXT_MAP, parts))
}

/// Converts a list to a list of strings, dropping nil elements. Any other value becomes a one-element list.
fn texts(value: &Value) -> Value {
    match (items(value), value) {
        (Some(items), _) => {
            let present = items.iter().filter(|item| !matches!(item, Value::Nothing | Value::Nil));
            Value::texts(present.map(text_of))
        }
        (None, Value::Nothing | Value::Nil) => Value::List(List::new(TEXTS, [])),
        (None, other) => Value::texts([text_of(other)]),
    }
}

/// Whether `title` treats the character as a word separator.
fn is_separator(character: char) -> bool {
    !(character.is_alphanumeric() || character == '_') && (character.is_ascii() || character.is_whitespace())
}

/// Changes the first character of each word.
fn at_words(text: &[u8], is_separator: fn(char) -> bool, change: fn(char) -> char) -> Vec<u8> {
    let mut changed = Vec::with_capacity(text.len());
    let mut is_start = true;
    for (character, bytes) in characters(text) {
        if is_start {
            changed.extend_from_slice(change(character).encode_utf8(&mut [0; 4]).as_bytes());
        } else {
            changed.extend_from_slice(bytes);
        }
        is_start = is_separator(character);
    }
    changed
}
