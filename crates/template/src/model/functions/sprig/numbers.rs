//! Sprig number functions. Strings are parsed as numbers, and non-numeric values are treated as 0.

use super::super::super::print;
use super::super::super::value::Value;
use super::super::{Function, fixed, open};
use super::decimal::{ADD, DIVIDE, MULTIPLY, Operation, SUBTRACT};
use super::{ANY, INT, STRING, float_from, int_of, text_of};

const BY_ZERO: &str = "runtime error: integer divide by zero";

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_atoi", &[STRING], |_, values| {
        Ok(Value::Int(text_of(&values[0]).lossy().parse().unwrap_or_default()))
    }),
    fixed("sprig_int", &[ANY], |_, values| Ok(Value::Int(int_of(&values[0])))),
    fixed("sprig_int64", &[ANY], |_, values| Ok(Value::Int64(int_of(&values[0])))),
    fixed("sprig_float64", &[ANY], |_, values| Ok(Value::Float(float_from(&values[0])))),
    fixed("sprig_toDecimal", &[ANY], |_, values| {
        let octal = i64::from_str_radix(&print::text(&values[0]), 8);
        Ok(Value::Int64(octal.unwrap_or_default()))
    }),
    fixed("sprig_add1", &[ANY], |_, values| Ok(Value::Int64(int_of(&values[0]).wrapping_add(1)))),
    open("sprig_add", &[], ANY, |_, values| {
        Ok(Value::Int64(values.iter().map(int_of).fold(0, i64::wrapping_add)))
    }),
    fixed("sprig_sub", &[ANY, ANY], |_, values| {
        Ok(Value::Int64(int_of(&values[0]).wrapping_sub(int_of(&values[1]))))
    }),
    fixed("sprig_div", &[ANY, ANY], |_, values| match int_of(&values[1]) {
        0 => Err(BY_ZERO.to_owned()),
        divisor => Ok(Value::Int64(int_of(&values[0]).wrapping_div(divisor))),
    }),
    fixed("sprig_mod", &[ANY, ANY], |_, values| match int_of(&values[1]) {
        0 => Err(BY_ZERO.to_owned()),
        divisor => Ok(Value::Int64(int_of(&values[0]).wrapping_rem(divisor))),
    }),
    open("sprig_mul", &[ANY], ANY, |_, values| {
        Ok(Value::Int64(values.iter().map(int_of).fold(1, i64::wrapping_mul)))
    }),
    fixed("sprig_add1f", &[ANY], |_, values| Ok(Value::Float(ADD.run(float_from(&values[0]), 1.0)))),
    open("sprig_addf", &[], ANY, |_, values| {
        Ok(Value::Float(values.iter().map(float_from).fold(0.0, |sum, number| ADD.run(sum, number))))
    }),
    open("sprig_subf", &[ANY], ANY, |_, values| Ok(in_turn(&SUBTRACT, values))),
    open("sprig_mulf", &[ANY], ANY, |_, values| Ok(in_turn(&MULTIPLY, values))),
    open("sprig_divf", &[ANY], ANY, |_, values| Ok(in_turn(&DIVIDE, values))),
    open("sprig_max", &[ANY], ANY, |_, values| Ok(Value::Int64(largest(values)))),
    open("sprig_biggest", &[ANY], ANY, |_, values| Ok(Value::Int64(largest(values)))),
    open("sprig_min", &[ANY], ANY, |_, values| {
        Ok(Value::Int64(values.iter().map(int_of).min().unwrap_or_default()))
    }),
    open("sprig_maxf", &[ANY], ANY, |_, values| {
        Ok(Value::Float(values.iter().map(float_from).fold(f64::NEG_INFINITY, f64::max)))
    }),
    open("sprig_minf", &[ANY], ANY, |_, values| {
        Ok(Value::Float(values.iter().map(float_from).fold(f64::INFINITY, f64::min)))
    }),
    fixed("sprig_ceil", &[ANY], |_, values| Ok(Value::Float(float_from(&values[0]).ceil()))),
    fixed("sprig_floor", &[ANY], |_, values| Ok(Value::Float(float_from(&values[0]).floor()))),
    open("sprig_round", &[ANY, INT], super::Type::Float64, |_, values| {
        let up_from = values.get(2).map_or(0.5, float_from);
        let power = 10_f64.powf(float_from(&values[1]));
        let shifted = power * float_from(&values[0]);
        let rounded = if shifted.fract() >= up_from { shifted.ceil() } else { shifted.floor() };
        Ok(Value::Float(rounded / power))
    }),
];

fn largest(values: &[Value]) -> i64 {
    values.iter().map(int_of).max().unwrap_or_default()
}

fn in_turn(operation: &Operation, values: &[Value]) -> Value {
    let numbers = values.iter().map(float_from);
    Value::Float(numbers.reduce(|one, two| operation.run(one, two)).unwrap_or_default())
}
