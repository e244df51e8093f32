//! How Go's package `fmt` writes values: `print`, `printf`, and every action of a template.

mod format;
mod value;

pub(crate) use self::format::sprintf;
pub(crate) use self::value::Printer;
use super::value::{Kind, Type, Value};

/// What an action writes. Fails with the type of what cannot be written.
pub(crate) fn action(out: &mut Vec<u8>, value: &Value) -> Result<(), Type> {
    match value {
        Value::Text(text) => out.extend_from_slice(text),
        Value::Nothing | Value::Nil => out.extend_from_slice(b"<no value>"),
        Value::Channel(_) => return Err(Type::Channel),
        Value::Pointer(record) => plain(out, &Value::Struct(record.clone())),
        other => plain(out, other),
    }
    Ok(())
}

fn plain(out: &mut Vec<u8>, value: &Value) {
    let mut printer = Printer::new(std::mem::take(out));
    printer.print(value, 'v');
    *out = printer.out;
}

/// A value as `%v` writes it.
pub(crate) fn bytes(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    plain(&mut out, value);
    out
}

/// The same as UTF-8.
pub(crate) fn text(value: &Value) -> String {
    String::from_utf8_lossy(&bytes(value)).into_owned()
}

/// `fmt.Sprint`: a blank between two values of which none is a string.
pub(crate) fn sprint(values: &[Value]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut after_text = true;
    for value in values {
        let is_text = value.kind() == Some(Kind::String);
        if !out.is_empty() && !after_text && !is_text {
            out.push(b' ');
        }
        plain(&mut out, value);
        after_text = is_text;
    }
    out
}

/// `fmt.Sprintln`: a blank between all values, and a newline.
pub(crate) fn sprintln(values: &[Value]) -> Vec<u8> {
    let mut out = values.iter().map(bytes).collect::<Vec<_>>().join(&b' ');
    out.push(b'\n');
    out
}
