//! The functions of the Sprig library, which consul-template exposes with the prefix `sprig_`.

mod checks;
mod dates;
mod decimal;
mod dicts;
mod lists;
mod numbers;
mod paths;
mod patterns;
mod random;
mod texts;
mod versions;
mod words;

use super::super::print;
use super::super::value::numbers::{float, float_of, signed, whole};
use super::super::value::{Text, Type, Value};
use super::Function;

const ANY: Type = Type::Any;
const INT: Type = Type::Int;
const STRING: Type = Type::String;

pub(super) const FAMILIES: &[&[Function]] = &[
    random::FUNCTIONS,
    checks::FUNCTIONS,
    dates::FUNCTIONS,
    dicts::FUNCTIONS,
    lists::FUNCTIONS,
    numbers::FUNCTIONS,
    paths::FUNCTIONS,
    patterns::FUNCTIONS,
    texts::FUNCTIONS,
    versions::FUNCTIONS,
];

/// The `must` variants that are aliases of the plain functions, because an error aborts the template in both
/// cases.
pub(super) const SAME_WITH_ERRORS: &[&str] = &[
    "sprig_mustAppend",
    "sprig_mustChunk",
    "sprig_mustCompact",
    "sprig_mustDeepCopy",
    "sprig_mustFirst",
    "sprig_mustHas",
    "sprig_mustInitial",
    "sprig_mustLast",
    "sprig_mustMerge",
    "sprig_mustMergeOverwrite",
    "sprig_mustPrepend",
    "sprig_mustPush",
    "sprig_mustRegexFind",
    "sprig_mustRegexFindAll",
    "sprig_mustRegexReplaceAll",
    "sprig_mustRegexReplaceAllLiteral",
    "sprig_mustRegexSplit",
    "sprig_mustRest",
    "sprig_mustReverse",
    "sprig_mustSlice",
    "sprig_mustUniq",
    "sprig_mustWithout",
];

/// Strips `must` from a name: `sprig_mustAppend` becomes `sprig_append`.
pub(super) fn without_must(name: &str) -> String {
    let bare = name.trim_start_matches("sprig_must");
    let (first, rest) = bare.split_at(1);
    format!("sprig_{}{rest}", first.to_ascii_lowercase())
}

/// Converts a value to a string.
fn text_of(value: &Value) -> Text {
    match value {
        Value::Text(text) | Value::Number(text) => text.clone(),
        other => print::bytes(other).into(),
    }
}

/// Converts a value to an integer, or to 0 if it is not numeric.
fn int_of(value: &Value) -> i64 {
    match value {
        Value::Bool(truth) => i64::from(*truth),
        Value::Float(number) => whole(*number),
        Value::Text(text) | Value::Number(text) => {
            let text = text.lossy();
            let digits = match text.split_once('.') {
                Some((digits, zeros)) if zeros.bytes().all(|byte| byte == b'0') => digits,
                _ => &text,
            };
            super::super::syntax::Number::parse(digits)
                .ok()
                .filter(|number| !number.is_float())
                .and_then(|number| number.int)
                .unwrap_or_default()
        }
        other => other.as_int().or_else(|| other.as_uint().map(signed)).unwrap_or_default(),
    }
}

/// Converts a value to a float, or to 0 if it is not numeric.
fn float_from(value: &Value) -> f64 {
    match value {
        Value::Bool(truth) => f64::from(u8::from(*truth)),
        Value::Float(number) => *number,
        Value::Text(text) | Value::Number(text) => text.lossy().parse().unwrap_or_default(),
        other => other.as_int().map(float).or_else(|| other.as_uint().map(float_of)).unwrap_or_default(),
    }
}

/// The elements of a list of any type.
fn items(value: &Value) -> Option<&[Value]> {
    match value {
        Value::List(list) => Some(list.items()),
        _ => None,
    }
}

fn text(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text,
        _ => &[],
    }
}

/// Converts a length, count or index to `usize`. Negative values become 0.
fn size(value: &Value) -> usize {
    value.as_int().and_then(|number| usize::try_from(number).ok()).unwrap_or_default()
}
