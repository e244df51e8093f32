//! JSON as Go's `encoding/json` reads and writes it.

use corediscover_catalog::encoding::{go, syntax};
use serde_json::Value as Json;

use super::super::value::numbers::format_float;
use super::super::value::{Key, Map, Record, Text, Type, Value};
use super::{Function, Outcome, fixed, layout};

const ANY: Type = Type::Any;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("toJSON", &[ANY], |_, values| written(&values[0], "toJSON", Style::ESCAPED)),
    fixed("toJSONPretty", &[ANY], |_, values| {
        written(&values[0], "toJSONPretty", Style { pretty: true, ..Style::ESCAPED })
    }),
    fixed("toUnescapedJSON", &[ANY], |_, values| written(&values[0], "toUnescapedJSON", Style::PLAIN)),
    fixed("toUnescapedJSONPretty", &[ANY], |_, values| {
        written(&values[0], "toUnescapedJSONPretty", Style { pretty: true, ..Style::PLAIN })
    }),
];

fn written(value: &Value, function: &str, style: Style) -> Outcome {
    write(value, style).map(Value::from).map_err(|reason| format!("{function}: {reason}"))
}

/// Parses JSON. All numbers become floats.
pub(super) fn parse(text: &Text) -> Outcome {
    syntax::parse_whole(text).map(|json| value(&json)).map_err(|error| error.to_string())
}

fn value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(truth) => Value::Bool(*truth),
        Json::Number(number) => Value::Float(number.as_f64().unwrap_or_default()),
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => Value::list(items.iter().map(value)),
        Json::Object(entries) => {
            Value::Map(Map::of_any(entries.iter().map(|(key, json)| (key.as_str().into(), value(json)))))
        }
    }
}

/// JSON output options.
#[derive(Debug, Clone, Copy)]
pub(super) struct Style {
    /// Whether to put each element on its own line.
    pub(super) pretty: bool,
    /// Whether to escape `<`, `>` and `&`.
    pub(super) html: bool,
}

impl Style {
    pub(super) const ESCAPED: Self = Self { pretty: false, html: true };
    pub(super) const PLAIN: Self = Self { pretty: false, html: false };
}

/// Maximum nesting depth of the output. The limit is needed because a map can contain itself.
const DEPTH_MAX: usize = 100;

struct Writer {
    out: Vec<u8>,
    escape_html: bool,
    depth: usize,
}

/// Serializes a value as JSON.
pub(super) fn write(value: &Value, style: Style) -> Result<Vec<u8>, String> {
    let mut writer = Writer { out: Vec::new(), escape_html: style.html, depth: 0 };
    writer.value(value)?;
    Ok(if style.pretty { go::indent_with(&writer.out, b"  ") } else { writer.out })
}

impl Writer {
    fn raw(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    fn value(&mut self, value: &Value) -> Result<(), String> {
        match value {
            Value::Nothing | Value::Nil | Value::NilPointer(_) => self.raw("null"),
            Value::Bool(truth) => self.raw(&truth.to_string()),
            Value::Int(number) | Value::Int64(number) | Value::Duration(number) => {
                self.raw(&number.to_string());
            }
            Value::Uint8(number) => self.raw(&number.to_string()),
            Value::Uint64(number) => self.raw(&number.to_string()),
            Value::Float(number) if number.is_finite() => go::append_f64(&mut self.out, *number),
            Value::Float(number) => {
                return Err(format!("json: unsupported value: {}", format_float(*number, 'g', None)));
            }
            Value::Number(text) => self.raw(&text.lossy()),
            Value::Text(text) => self.text(text),
            Value::Time(time) => self.text(layout::format(time, layout::RFC3339_EXACT).as_bytes()),
            Value::List(list) if list.is_nil() => self.raw("null"),
            Value::Map(map) if map.is_nil() => self.raw("null"),
            Value::List(list) => {
                let items = list.items().iter().map(|item| (None, item.clone())).collect();
                self.nested(*b"[]", items)?;
            }
            Value::Map(map) => {
                let entries = map.entries();
                let key = |key: &Key| match key {
                    Key::Text(text) => Ok(text.clone()),
                    Key::Int(number) if map.key_type() == Type::Int => Ok(number.to_string().into()),
                    _ => Err(format!("json: unsupported type: {}", map.of())),
                };
                if map.key_type() == Type::Any {
                    return Err(format!("json: unsupported type: {}", map.of()));
                }
                let entries = entries.iter().map(|(name, value)| Ok((Some(key(name)?), value.clone())));
                let mut entries = entries.collect::<Result<Vec<_>, String>>()?;
                entries.sort_by(|(one, _), (two, _)| one.cmp(two));
                self.nested(*b"{}", entries)?;
            }
            Value::Struct(record) | Value::Pointer(record) => self.nested(*b"{}", fields(record))?,
            Value::Scratch(_) => self.raw("{}"),
            Value::Channel(_) => return Err(format!("json: unsupported type: {}", Type::Channel)),
        }
        Ok(())
    }

    /// Writes an array or an object. Only the elements of an object have names.
    fn nested(&mut self, [open, close]: [u8; 2], items: Vec<(Option<Text>, Value)>) -> Result<(), String> {
        if self.depth == DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} levels of nesting"));
        }
        self.depth += 1;
        self.out.push(open);
        for (position, (name, item)) in items.into_iter().enumerate() {
            if position > 0 {
                self.out.push(b',');
            }
            if let Some(name) = name {
                self.text(&name);
                self.out.push(b':');
            }
            self.value(&item)?;
        }
        self.depth -= 1;
        self.out.push(close);
        Ok(())
    }

    fn text(&mut self, text: &[u8]) {
        go::append_lossy_str(&mut self.out, text, self.escape_html);
    }
}

fn fields(record: &Record) -> Vec<(Option<Text>, Value)> {
    let fields = record.schema.fields.iter().zip(&record.fields);
    let shown = fields.filter(|(field, value)| !field.omit_empty || value.is_true());
    shown.map(|(field, value)| (Some(field.json.into()), value.clone())).collect()
}
