//! Template functions that parse strings into values.

use super::super::syntax::quote::quote;
use super::super::value::{Map, Text, Type, Value};
use super::{Function, Outcome, fixed, json, yaml};

const STRING: Type = Type::String;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("parseBool", &[STRING], |_, values| {
        parse(values, "parseBool", "ParseBool", Value::Bool(false), |text| match text {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(Value::Bool(true)),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(Value::Bool(false)),
            _ => None,
        })
    }),
    fixed("parseFloat", &[STRING], |_, values| {
        parse(values, "parseFloat", "ParseFloat", Value::Float(0.0), |text| {
            let is_word = !text.contains(|character: char| character.is_ascii_digit());
            text.parse().ok().filter(|number: &f64| number.is_finite() || is_word).map(Value::Float)
        })
    }),
    fixed("parseInt", &[STRING], |_, values| {
        parse(values, "parseInt", "ParseInt", Value::Int64(0), |text| text.parse().ok().map(Value::Int64))
    }),
    fixed("parseUint", &[STRING], |_, values| {
        parse(values, "parseUint", "ParseUint", Value::Uint64(0), |text| {
            let is_plain = !text.starts_with('+');
            is_plain.then(|| text.parse().ok().map(Value::Uint64)).flatten()
        })
    }),
    fixed("parseJSON", &[STRING], |_, values| structure(values, json::parse)),
    fixed("parseYAML", &[STRING], |_, values| structure(values, yaml::parse)),
];

/// Parses the first argument with `read`. An empty string yields `empty`.
fn parse(
    values: &[Value],
    function: &str,
    go: &str,
    empty: Value,
    read: fn(&str) -> Option<Value>,
) -> Outcome {
    let Value::Text(text) = &values[0] else { return Ok(empty) };
    if text.is_empty() {
        return Ok(empty);
    }
    read(&text.lossy()).ok_or_else(|| {
        let digits = text.strip_prefix(b"-").or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
        let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
        let is_signed_uint = go == "ParseUint" && digits.len() < text.len();
        let reason = if is_number && !is_signed_uint && go != "ParseBool" {
            "value out of range"
        } else {
            "invalid syntax"
        };
        format!("{function}: strconv.{go}: parsing {}: {reason}", quote(text))
    })
}

fn structure(values: &[Value], read: fn(&Text) -> Outcome) -> Outcome {
    match &values[0] {
        Value::Text(text) if !text.is_empty() => read(text),
        _ => Ok(Value::Map(Map::of_any([]))),
    }
}
