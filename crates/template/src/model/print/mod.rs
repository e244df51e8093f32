//! Formats values like Go's `fmt` package, for `print`, `printf` and the output of template actions.

mod format;
mod value;

pub(crate) use self::format::sprintf;
pub(crate) use self::value::Printer;
use super::value::{Kind, Type, Value};

/// Writes the value of an action. If the value is not printable, returns its type as the error.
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

/// Formats a value with `%v`.
pub(crate) fn bytes(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    plain(&mut out, value);
    out
}

/// Like [`bytes()`], but converted to UTF-8.
pub(crate) fn text(value: &Value) -> String {
    String::from_utf8_lossy(&bytes(value)).into_owned()
}

/// Go's `fmt.Sprint`: adds a space between two values if neither is a string.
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

/// Go's `fmt.Sprintln`: separates all values with spaces and appends a newline.
pub(crate) fn sprintln(values: &[Value]) -> Vec<u8> {
    let mut out = values.iter().map(bytes).collect::<Vec<_>>().join(&b' ');
    out.push(b'\n');
    out
}
