//! Arithmetic. The operands are reversed, so that a value can be piped in: `10 | divide 2` is 5.

use super::super::print;
use super::super::syntax::quote::quote;
use super::super::value::numbers::{float, float_of, signed};
use super::super::value::{Type, Value};
use super::{Function, fixed};

const TWO: &[Type] = &[Type::Any, Type::Any];

/// Two operands, converted to the type that Go would compute in.
enum Pair {
    Ints(i64, i64),
    Uints(u64, u64),
    Floats(f64, f64),
}

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("add", TWO, |_, values| match pair("add", values)? {
        Pair::Ints(a, b) => Ok(Value::Int64(a.wrapping_add(b))),
        Pair::Uints(a, b) => Ok(Value::Uint64(a.wrapping_add(b))),
        Pair::Floats(a, b) => Ok(Value::Float(a + b)),
    }),
    fixed("subtract", TWO, |_, values| match pair("subtract", values)? {
        Pair::Ints(a, b) => Ok(Value::Int64(a.wrapping_sub(b))),
        Pair::Uints(a, b) => Ok(Value::Uint64(a.wrapping_sub(b))),
        Pair::Floats(a, b) => Ok(Value::Float(a - b)),
    }),
    fixed("multiply", TWO, |_, values| match pair("multiply", values)? {
        Pair::Ints(a, b) => Ok(Value::Int64(a.wrapping_mul(b))),
        Pair::Uints(a, b) => Ok(Value::Uint64(a.wrapping_mul(b))),
        Pair::Floats(a, b) => Ok(Value::Float(a * b)),
    }),
    fixed("divide", TWO, |_, values| match pair("divide", values)? {
        Pair::Ints(_, 0) | Pair::Uints(_, 0) => Err(BY_ZERO.to_owned()),
        Pair::Ints(a, b) => Ok(Value::Int64(a.wrapping_div(b))),
        Pair::Uints(a, b) => Ok(Value::Uint64(a / b)),
        Pair::Floats(a, b) => Ok(Value::Float(a / b)),
    }),
    fixed("modulo", TWO, |_, values| match pair("modulo", values)? {
        Pair::Ints(_, 0) | Pair::Uints(_, 0) => Err(BY_ZERO.to_owned()),
        Pair::Ints(a, b) => Ok(Value::Int64(a.wrapping_rem(b))),
        Pair::Uints(a, b) => Ok(Value::Uint64(a % b)),
        Pair::Floats(..) => {
            let wrong = if matches!(values[1], Value::Float(_)) { &values[1] } else { &values[0] };
            Err(unknown("modulo", wrong))
        }
    }),
    fixed("minimum", TWO, |_, values| {
        let is_first = match pair("minimum", values)? {
            Pair::Ints(a, b) => a < b,
            Pair::Uints(a, b) => a < b,
            Pair::Floats(a, b) => a < b,
        };
        Ok(chosen(values, is_first))
    }),
    fixed("maximum", TWO, |_, values| {
        let is_first = match pair("maximum", values)? {
            Pair::Ints(a, b) => a > b,
            Pair::Uints(a, b) => a > b,
            Pair::Floats(a, b) => a > b,
        };
        Ok(chosen(values, is_first))
    }),
];

const BY_ZERO: &str = "runtime error: integer divide by zero";

fn unknown(function: &str, value: &Value) -> String {
    let shown = quote(&print::bytes(value));
    format!("{function}: unknown type for {shown} ({})", value.type_name())
}

/// Converts the operands to a common type, in reverse order: the last argument comes first.
fn pair(function: &str, values: &[Value]) -> Result<Pair, String> {
    let (b, a) = (&values[0], &values[1]);
    let is_number = |value: &Value| {
        value.as_int().is_some() || value.as_uint().is_some() || matches!(value, Value::Float(_))
    };
    if let Some(wrong) = [a, b].into_iter().find(|value| !is_number(value)) {
        return Err(unknown(function, wrong));
    }
    let as_float = |value: &Value| match value {
        Value::Float(number) => *number,
        other => other.as_int().map(float).or(other.as_uint().map(float_of)).unwrap_or_default(),
    };
    Ok(match (a.as_int(), a.as_uint(), b.as_int(), b.as_uint()) {
        (Some(a), _, Some(b), _) => Pair::Ints(a, b),
        (Some(a), _, _, Some(b)) => Pair::Ints(a, signed(b)),
        (_, Some(a), Some(b), _) => Pair::Ints(signed(a), b),
        (_, Some(a), _, Some(b)) => Pair::Uints(a, b),
        _ => Pair::Floats(as_float(a), as_float(b)),
    })
}

/// Returns one of the two arguments, widened to the largest type of its kind.
fn chosen(values: &[Value], is_last: bool) -> Value {
    let value = if is_last { &values[1] } else { &values[0] };
    match (value.as_int(), value.as_uint()) {
        (Some(number), _) => Value::Int64(number),
        (_, Some(number)) => Value::Uint64(number),
        _ => value.clone(),
    }
}
