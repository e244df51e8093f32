//! Debugging functions that print values with their types, such as `spew_dump`.

use super::super::print;
use super::super::syntax::quote::quote;
use super::super::value::{Record, Type, Value};
use super::{Function, open};

/// Maximum nesting depth that is printed. The limit is needed because a map can contain itself.
const DEPTH_MAX: usize = 100;

pub(super) const FUNCTIONS: &[Function] = &[
    open("spew_sdump", &[], Type::Any, |_, values| Ok(dump(values).into())),
    open("spew_dump", &[], Type::Any, |session, values| {
        session.result.printed.extend_from_slice(dump(values).as_bytes());
        Ok("".into())
    }),
    open("spew_sprintf", &[Type::String], Type::Any, |_, values| Ok(formatted(values).into())),
    open("spew_printf", &[Type::String], Type::Any, |session, values| {
        session.result.printed.extend_from_slice(&formatted(values));
        Ok("".into())
    }),
];

fn formatted(values: &[Value]) -> Vec<u8> {
    match values {
        [Value::Text(format), values @ ..] => print::sprintf(format, values),
        _ => Vec::new(),
    }
}

/// Formats each value with its type, starting on a new line.
fn dump(values: &[Value]) -> String {
    values.iter().map(|value| shown(value, 0) + "\n").collect()
}

fn shown(value: &Value, depth: usize) -> String {
    let of = value.of().filter(|of| *of != Type::Any);
    let of = of.map_or_else(|| "interface {}".to_owned(), |of| of.to_string());
    match value {
        Value::NilPointer(_) => format!("({of})(<nil>)"),
        _ if value.is_nil() => format!("({of}) <nil>"),
        Value::Text(text) => format!("({of}) (len={}) {}", text.len(), quote(text)),
        Value::List(list) => {
            let count = list.items().len();
            let items = list.items().iter().map(|item| (String::new(), item.clone()));
            format!("({of}) (len={count} cap={count}) {}", nested(items, depth))
        }
        Value::Map(map) | Value::Scratch(map) => {
            let entries = map.entries();
            let pairs = entries.iter().map(|(key, value)| (shown(&key.value(), depth) + ": ", value.clone()));
            format!("({of}) (len={}) {}", entries.len(), nested(pairs, depth))
        }
        Value::Struct(record) => format!("({of}) {}", nested(fields(record), depth)),
        Value::Pointer(record) => format!("({of})({})", nested(fields(record), depth)),
        other => format!("({of}) {}", print::text(other)),
    }
}

fn fields(record: &Record) -> impl Iterator<Item = (String, Value)> {
    let fields = record.schema.fields.iter().zip(&record.fields);
    fields.map(|(field, value)| (format!("{}: ", field.name), value.clone()))
}

/// Formats the elements of a value in braces, each preceded by its label.
fn nested(parts: impl Iterator<Item = (String, Value)>, depth: usize) -> String {
    if depth == DEPTH_MAX {
        return "{…}".to_owned();
    }
    let (outer, inner) = (" ".repeat(depth), " ".repeat(depth + 1));
    let parts = parts.map(|(before, value)| format!("{inner}{before}{}", shown(&value, depth + 1)));
    let parts = parts.collect::<Vec<_>>().join(",\n");
    let end = if parts.is_empty() { "" } else { "\n" };
    format!("{{\n{parts}{end}{outer}}}")
}

#[cfg(test)]
mod tests {
    use super::super::super::value::{Map, Value};
    use super::super::tests::call;

    #[test]
    fn values_are_shown_with_their_types() {
        let list = Value::texts(["a", "b"]);
        let map = Map::of_any([("n".into(), Value::Int(2)), ("none".into(), Value::Nil)]);
        let want = "([]string) (len=2 cap=2) {\n (string) (len=1) \"a\",\n (string) (len=1) \"b\"\n}\n\
            (map[string]interface {}) (len=2) {\n (string) (len=1) \"n\": (int) 2,\n (string) (len=4) \"none\": (interface {}) <nil>\n}\n";
        assert_eq!(call("spew_sdump", &[list.clone(), Value::Map(map)]), want);
        assert_eq!(call("spew_sprintf", &["%v %d".into(), list, Value::Int(2)]), "[a b] 2");
        assert_eq!(call("spew_dump", &["a".into()]), "");
    }
}
