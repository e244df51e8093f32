//! Go's comparisons: `eq`, `ne`, `lt`, `le`, `gt`, `ge`.

use std::cmp::Ordering;

use super::super::value::{Kind, Type, Value};
use super::{Function, Outcome, fixed, open};

const TWO: &[Type] = &[Type::Reflect, Type::Reflect];

pub(super) const FUNCTIONS: &[Function] = &[
    open("eq", &[Type::Reflect], Type::Reflect, |_, values| {
        let [first, others @ ..] = values else { return Err(NO_OTHER.to_owned()) };
        if others.is_empty() {
            return Err(NO_OTHER.to_owned());
        }
        for other in others {
            if equal(first, other)? {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    }),
    fixed("ne", TWO, |_, values| Ok(Value::Bool(!equal(&values[0], &values[1])?))),
    fixed("lt", TWO, |_, values| Ok(Value::Bool(less(&values[0], &values[1])?))),
    fixed("le", TWO, |_, values| at_most(&values[0], &values[1])),
    fixed("gt", TWO, |_, values| match at_most(&values[0], &values[1])? {
        Value::Bool(at_most) => Ok(Value::Bool(!at_most)),
        other => Ok(other),
    }),
    fixed("ge", TWO, |_, values| Ok(Value::Bool(!less(&values[0], &values[1])?))),
];

const NO_OTHER: &str = "missing argument for comparison";
const BAD_TYPE: &str = "invalid type for comparison";

/// Returns the value's kind if it is one of Go's basic, directly comparable kinds.
fn basic_kind(value: &Value) -> Option<Kind> {
    value
        .kind()
        .filter(|kind| matches!(kind, Kind::Bool | Kind::Int | Kind::Uint | Kind::Float | Kind::String))
}

/// Compares two integers of any signedness and type.
fn integers(one: &Value, two: &Value) -> Option<Ordering> {
    let wide = |value: &Value| value.as_int().map(i128::from).or_else(|| value.as_uint().map(i128::from));
    Some(wide(one)?.cmp(&wide(two)?))
}

fn incompatible(one: &Value, two: &Value) -> String {
    format!("incompatible types for comparison: {} and {}", one.type_name(), two.type_name())
}

pub(super) fn equal(one: &Value, two: &Value) -> Result<bool, String> {
    if let Some(order) = integers(one, two) {
        return Ok(order == Ordering::Equal);
    }
    if let (Value::Text(one) | Value::Number(one), Value::Text(two) | Value::Number(two)) = (one, two) {
        return Ok(one == two);
    }
    match (basic_kind(one), basic_kind(two)) {
        (None, None) => {}
        (first, second) if first == second => return Ok(one == two),
        _ if matches!(one, Value::Nothing | Value::Nil) || matches!(two, Value::Nothing | Value::Nil) => {
            return Ok(false);
        }
        _ => return Err(incompatible(one, two)),
    }
    if one.is_nil() || two.is_nil() {
        return Ok(one.is_nil() == two.is_nil());
    }
    match (one, two) {
        (Value::List(_) | Value::Map(_), _) | (_, Value::List(_) | Value::Map(_)) => {
            Err(format!("non-comparable type {}", two.type_name()))
        }
        _ => Ok(one == two),
    }
}

fn less(one: &Value, two: &Value) -> Result<bool, String> {
    if let Some(order) = integers(one, two) {
        return Ok(order == Ordering::Less);
    }
    match (one, two) {
        (Value::Float(one), Value::Float(two)) => Ok(one < two),
        (Value::Text(one) | Value::Number(one), Value::Text(two) | Value::Number(two)) => Ok(one < two),
        _ => match (basic_kind(one), basic_kind(two)) {
            (Some(first), Some(second)) if first != second => Err(incompatible(one, two)),
            _ => Err(BAD_TYPE.to_owned()),
        },
    }
}

fn at_most(one: &Value, two: &Value) -> Outcome {
    Ok(Value::Bool(less(one, two)? || equal(one, two)?))
}
