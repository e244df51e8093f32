//! The built-in functions of Go templates, except for comparisons.

use super::super::print;
use super::super::syntax::quote::is_printable;
use super::super::value::numbers::int;
use super::super::value::{Key, List, Type, Value, characters};
use super::{Function, Outcome, Run, fixed, open, url};

const ANY: Type = Type::Any;
const REFLECT: Type = Type::Reflect;

pub(super) const FUNCTIONS: &[Function] = &[
    Function { name: "and", takes: &[REFLECT], rest: Some(REFLECT), run: Run::And },
    Function { name: "or", takes: &[REFLECT], rest: Some(REFLECT), run: Run::Or },
    fixed("not", &[REFLECT], |_, values| Ok(Value::Bool(!values[0].is_true()))),
    open("call", &[REFLECT], REFLECT, |_, values| match values[0].of() {
        Some(of) => Err(format!("non-function of type {of}")),
        None => Err("call of nil".to_owned()),
    }),
    open("html", &[], ANY, |_, values| Ok(html(&joined(values)).into())),
    open("js", &[], ANY, |_, values| Ok(js(&joined(values)).into())),
    open("urlquery", &[], ANY, |_, values| Ok(url::escape_query(&joined(values)).into())),
    open("index", &[REFLECT], REFLECT, |_, values| index(&values[0], &values[1..])),
    open("slice", &[REFLECT], REFLECT, |_, values| slice(&values[0], &values[1..])),
    fixed("len", &[REFLECT], |_, values| match (values[0].len(), values[0].of()) {
        (Some(length), _) => Ok(Value::Int(int(length))),
        (None, Some(of)) if !values[0].is_nil() => Err(format!("len of type {of}")),
        _ => Err("len of nil pointer".to_owned()),
    }),
    open("print", &[], ANY, |_, values| Ok(print::sprint(values).into())),
    open("printf", &[Type::String], ANY, |_, values| match values {
        [Value::Text(format), values @ ..] => Ok(print::sprintf(format, values).into()),
        _ => Ok(Value::Nothing),
    }),
    open("println", &[], ANY, |_, values| Ok(print::sprintln(values).into())),
];

/// Concatenates the arguments of an escaping function into one string.
fn joined(values: &[Value]) -> Vec<u8> {
    let shown = |value: &Value| match value {
        Value::Nothing | Value::Nil => Value::from("<no value>"),
        Value::Pointer(record) => Value::Struct(record.clone()),
        other => other.clone(),
    };
    print::sprint(&values.iter().map(shown).collect::<Vec<_>>())
}

fn html(text: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(text.len());
    for byte in text {
        match byte {
            0 => escaped.extend_from_slice("\u{fffd}".as_bytes()),
            b'"' => escaped.extend_from_slice(b"&#34;"),
            b'\'' => escaped.extend_from_slice(b"&#39;"),
            b'&' => escaped.extend_from_slice(b"&amp;"),
            b'<' => escaped.extend_from_slice(b"&lt;"),
            b'>' => escaped.extend_from_slice(b"&gt;"),
            byte => escaped.push(*byte),
        }
    }
    escaped
}

fn js(text: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(text.len());
    for (character, bytes) in characters(text) {
        match character {
            '\\' | '\'' | '"' => {
                escaped.push(b'\\');
                escaped.extend_from_slice(bytes);
            }
            '<' | '>' | '&' | '=' | '\0'..=' ' if character != ' ' => {
                escaped.extend_from_slice(format!("\\u{:04X}", u32::from(character)).as_bytes());
            }
            character if character.is_ascii() || is_printable(character) => escaped.extend_from_slice(bytes),
            other => escaped.extend_from_slice(format!("\\u{:04X}", u32::from(other)).as_bytes()),
        }
    }
    escaped
}

/// Converts `index` to a position in `0..=last`. A position equal to the length is only valid for `slice`.
fn position(index: &Value, last: usize) -> Result<usize, String> {
    let number = match (index.as_int(), index.as_uint(), index.of()) {
        (Some(number), ..) => i128::from(number),
        (_, Some(number), _) => i128::from(number),
        (None, None, None) => return Err("cannot index slice/array with nil".to_owned()),
        (None, None, Some(of)) => return Err(format!("cannot index slice/array with type {of}")),
    };
    let fits = usize::try_from(number).ok().filter(|position| *position <= last);
    fits.ok_or_else(|| format!("index out of range: {number}"))
}

/// `index x 1 2 3` is `x[1][2][3]`.
fn index(item: &Value, indexes: &[Value]) -> Outcome {
    if matches!(item, Value::Nothing | Value::Nil) {
        return Err("index of untyped nil".to_owned());
    }
    let mut item = item.clone();
    for index in indexes {
        item = match &item {
            Value::Text(text) => {
                let at = position(index, text.len())?;
                Value::Uint8(*text.get(at).ok_or("reflect: string index out of range")?)
            }
            Value::List(list) => {
                let at = position(index, list.items().len())?;
                list.items().get(at).cloned().ok_or("reflect: slice index out of range")?
            }
            Value::Map(map) => {
                let wanted = map.key_type();
                let key = Key::from_value(index).filter(|_| index.of().is_none_or(|of| fits_key(of, wanted)));
                let Some(key) = key.filter(|key| *key != Key::Nil || wanted == ANY) else {
                    return Err(match index.of() {
                        Some(of) => format!("value has type {of}; should be {wanted}"),
                        None => format!("value is nil; should be of type {wanted}"),
                    });
                };
                map.get(&key).unwrap_or_else(|| Value::zero(map.of().element()))
            }
            Value::Nothing | Value::Nil | Value::NilPointer(_) => {
                return Err("index of nil pointer".to_owned());
            }
            other => return Err(format!("can't index item of type {}", other.type_name())),
        };
    }
    Ok(item)
}

/// Whether a value of type `of` can be used as a key of type `wanted`. Any integer type can index a map with
/// `int` keys.
fn fits_key(of: Type, wanted: Type) -> bool {
    of.fits(wanted) || (of.kind() == wanted.kind() && wanted == Type::Int)
}

/// `slice x 1 2` is `x[1:2]`.
fn slice(item: &Value, indexes: &[Value]) -> Outcome {
    let length = match item {
        Value::Nothing | Value::Nil => return Err("slice of untyped nil".to_owned()),
        Value::Text(_) if indexes.len() == 3 => return Err("cannot 3-index slice a string".to_owned()),
        Value::Text(text) => text.len(),
        Value::List(list) => list.items().len(),
        other => return Err(format!("can't slice item of type {}", other.type_name())),
    };
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let mut bounds = [0, length, length];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = position(index, length)?;
    }
    let [start, end, capacity] = bounds;
    for (low, high) in [(start, end), (end, capacity)] {
        if low > high {
            return Err(format!("invalid slice index: {low} > {high}"));
        }
    }
    Ok(match item {
        Value::Text(text) => Value::from(&text[start..end]),
        Value::List(list) => Value::List(List::new(list.of(), list.items()[start..end].iter().cloned())),
        other => other.clone(),
    })
}
