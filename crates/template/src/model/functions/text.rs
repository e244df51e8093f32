//! Template functions for string manipulation.

use super::super::run::Session;
use super::super::value::types::{TEXT_MAP, TEXTS};
use super::super::value::{Key, List, Map, Text, Type, Value, characters};
use super::{Function, Outcome, fixed};

const STRING: Type = Type::String;

/// Declares a function that takes a string, or an option and a string.
macro_rules! on_text {
    ($name:literal, $run:expr) => {
        fixed($name, &[STRING], |_, values| {
            let Value::Text(text) = &values[0] else { return Ok(Value::Nothing) };
            let run: fn(&Text) -> Value = $run;
            Ok(run(text))
        })
    };
    ($name:literal with $run:expr) => {
        fixed($name, &[STRING, STRING], |_, values| {
            let [Value::Text(option), Value::Text(text)] = values else { return Ok(Value::Nothing) };
            let run: fn(&Text, &Text) -> Value = $run;
            Ok(run(option, text))
        })
    };
}

pub(super) const FUNCTIONS: &[Function] = &[
    on_text!("toLower", |text| lower(text).into()),
    on_text!("toUpper", |text| upper(text).into()),
    on_text!("toTitle", |text| title(text).into()),
    on_text!("trimSpace", |text| trim_space(text).into()),
    on_text!("trim" with |cut, text| trim(text, cut).into()),
    on_text!("trimPrefix" with |prefix, text| text.strip_prefix(&**prefix).unwrap_or(text).into()),
    on_text!("trimSuffix" with |suffix, text| text.strip_suffix(&**suffix).unwrap_or(text).into()),
    fixed("replaceAll", &[STRING, STRING, STRING], |_, values| {
        let [Value::Text(old), Value::Text(new), Value::Text(text)] = values else {
            return Ok(Value::Nothing);
        };
        Ok(replace(text, old, new).into())
    }),
    on_text!("split" with |separator, text| {
        let text = trim_space(text);
        if text.is_empty() { Value::List(List::new(TEXTS, [])) } else { Value::texts(split(text, separator, None)) }
    }),
    fixed("splitToMap", &[STRING, STRING, STRING], |_, values| {
        let [Value::Text(between), Value::Text(sign), Value::Text(text)] = values else {
            return Ok(Value::Nothing);
        };
        let parts = split(trim_space(text), between, None);
        let pairs = parts.into_iter().filter_map(|part| {
            let at = find(part, sign)?;
            Some((Key::Text(part[..at].into()), part[at + sign.len()..].into()))
        });
        Ok(Value::Map(Map::new(TEXT_MAP, pairs)))
    }),
    fixed("join", &[STRING, TEXTS], |_, values| {
        let [Value::Text(between), Value::List(list)] = values else { return Ok("".into()) };
        Ok(join(list.items(), between).into())
    }),
    fixed("indent", &[Type::Int, STRING], |session, values| {
        let [Value::Int(spaces), Value::Text(text)] = values else { return Ok(Value::Nothing) };
        indent(session, *spaces, text)
    }),
];

/// Maps characters one to one, as Go does. A character that would expand to several is left unchanged.
fn map(text: &[u8], change: impl Fn(char) -> char) -> Vec<u8> {
    let mut mapped = Vec::with_capacity(text.len());
    for (character, _) in characters(text) {
        mapped.extend_from_slice(change(character).encode_utf8(&mut [0; 4]).as_bytes());
    }
    mapped
}

fn single(mut mapped: impl Iterator<Item = char>, own: char) -> char {
    match (mapped.next(), mapped.next()) {
        (Some(only), None) => only,
        _ => own,
    }
}

pub(super) fn upper_of(character: char) -> char {
    single(character.to_uppercase(), character)
}

pub(super) fn lower_of(character: char) -> char {
    // This is the only character whose lower-case form has two characters.
    if character == 'İ' { 'i' } else { single(character.to_lowercase(), character) }
}

pub(super) fn lower(text: &[u8]) -> Vec<u8> {
    map(text, lower_of)
}

pub(super) fn upper(text: &[u8]) -> Vec<u8> {
    map(text, upper_of)
}

/// Upper-cases the first letter of each word. Word boundaries follow Unicode's rules: `it's` is one word,
/// `x-y` is two.
fn title(text: &[u8]) -> Vec<u8> {
    const INSIDE_WORDS: &str = "'.:·‘’․‧";
    let mut titled = Vec::with_capacity(text.len());
    let (mut is_inside, mut was_sign) = (false, false);
    for (character, bytes) in characters(text) {
        let is_sign = INSIDE_WORDS.contains(character);
        is_inside &= !(was_sign && is_sign);
        was_sign = is_sign;
        let is_cased = character.is_lowercase() || character.is_uppercase();
        if is_cased && !is_inside {
            titled.extend_from_slice(upper_of(character).encode_utf8(&mut [0; 4]).as_bytes());
        } else {
            titled.extend_from_slice(bytes);
        }
        is_inside = is_cased || (is_inside && (is_sign || character == '_' || character.is_alphanumeric()));
    }
    titled
}

pub(super) fn trim_space(text: &[u8]) -> &[u8] {
    match std::str::from_utf8(text) {
        Ok(text) => text.trim().as_bytes(),
        Err(_) => text.trim_ascii(),
    }
}

pub(super) fn trim<'a>(text: &'a [u8], cut: &Text) -> &'a [u8] {
    let cut = cut.lossy();
    match std::str::from_utf8(text) {
        Ok(text) => text.trim_matches(|character| cut.contains(character)).as_bytes(),
        Err(_) => text,
    }
}

pub(super) fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    if part.is_empty() {
        return Some(0);
    }
    text.windows(part.len()).position(|window| window == part)
}

/// Splits `text` at `separator` into at most `count` parts. An empty separator splits between all characters.
pub(super) fn split<'a>(text: &'a [u8], separator: &[u8], count: Option<usize>) -> Vec<&'a [u8]> {
    let count = count.unwrap_or(usize::MAX);
    let (mut parts, mut rest) = (Vec::new(), text);
    if separator.is_empty() {
        for (_, bytes) in characters(text) {
            if parts.len() + 1 == count {
                parts.push(rest);
                break;
            }
            parts.push(bytes);
            rest = &rest[bytes.len()..];
        }
        return parts;
    }
    while parts.len() + 1 < count
        && let Some(at) = find(rest, separator)
    {
        parts.push(&rest[..at]);
        rest = &rest[at + separator.len()..];
    }
    if count > 0 {
        parts.push(rest);
    }
    parts
}

/// Replaces every occurrence of `old`. An empty `old` matches before each character and at the end.
pub(super) fn replace(text: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    if old.is_empty() {
        let mut replaced = new.to_vec();
        for (_, bytes) in characters(text) {
            replaced.extend_from_slice(bytes);
            replaced.extend_from_slice(new);
        }
        return replaced;
    }
    split(text, old, None).join(new)
}

pub(super) fn join(items: &[Value], between: &[u8]) -> Vec<u8> {
    let texts = items.iter().map(|item| if let Value::Text(text) = item { &**text } else { &[] });
    texts.collect::<Vec<_>>().join(between)
}

/// Returns `count` spaces, after checking that `times` copies of them fit within the size limit.
pub(super) fn blanks(session: &Session<'_>, count: i64, times: usize) -> Result<String, String> {
    let count = usize::try_from(count).map_err(|_| "indent value must be a positive integer".to_owned())?;
    session.check_size(count.saturating_mul(times))?;
    Ok(" ".repeat(count))
}

/// Indents each non-empty line.
fn indent(session: &Session<'_>, spaces: i64, text: &[u8]) -> Outcome {
    let lines: Vec<&[u8]> = text.split(|byte| *byte == b'\n').collect();
    let prefix = blanks(session, spaces, lines.len())?;
    let indent = |line: &&[u8]| if line.is_empty() { Vec::new() } else { [prefix.as_bytes(), line].concat() };
    Ok(lines.iter().map(indent).collect::<Vec<_>>().join(&b'\n').into())
}
