//! Serializes values as TOML, matching the output of Go's `BurntSushi/toml`.

use super::super::syntax::quote::quote;
use super::super::value::numbers::format_float;
use super::super::value::{Kind, Text, Type, Value, characters};
use super::{Function, fixed};

/// Maximum nesting depth of the output. The limit is needed because a map can contain itself.
const DEPTH_MAX: usize = 100;

pub(super) const FUNCTIONS: &[Function] = &[fixed("toTOML", &[Type::Any], |_, values| {
    let mut writer = Writer(Vec::new());
    let written = match entries(&values[0]) {
        Ok(Some(entries)) => writer.entries(&[], entries),
        Ok(None) => Err("toml: top-level values must be Go maps or structs".to_owned()),
        Err(reason) => Err(reason),
    };
    written.map_err(|reason| format!("toTOML: {reason}"))?;
    Ok(writer.0.trim_ascii().into())
})];

type Entries = Vec<(Text, Value)>;

/// Returns the entries of a map or a struct, or `None` for other values.
fn entries(value: &Value) -> Result<Option<Entries>, String> {
    match value {
        Value::Map(map) if map.key_type() == Type::String => Ok(Some(
            map.entries()
                .iter()
                .map(|(key, value)| match key.value() {
                    Value::Text(key) => (key, value.clone()),
                    _ => (Text::default(), value.clone()),
                })
                .collect(),
        )),
        Value::Map(_) => Err("toml: cannot encode a map with non-string key type".to_owned()),
        Value::Struct(record) | Value::Pointer(record) => {
            let fields = record.schema.fields.iter().zip(&record.fields);
            Ok(Some(fields.map(|(field, value)| (field.name.into(), value.clone())).collect()))
        }
        _ => Ok(None),
    }
}

fn is_table(value: &Value) -> bool {
    matches!(value, Value::Map(_) | Value::Struct(_) | Value::Pointer(_))
}

/// Whether `value` is an array of tables, which is written as `[[name]]`.
fn is_table_list(value: &Value) -> bool {
    matches!(value, Value::List(list) if !list.items().is_empty() && list.items().iter().all(is_table))
}

/// A key, in quotes if it needs them.
fn key(name: &[u8]) -> Vec<u8> {
    let is_bare = !name.is_empty()
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    if is_bare { name.to_vec() } else { quoted(name) }
}

fn quoted(text: &[u8]) -> Vec<u8> {
    let mut quoted = vec![b'"'];
    for (character, bytes) in characters(text) {
        match character {
            '\t' => quoted.extend_from_slice(b"\\t"),
            '\n' => quoted.extend_from_slice(b"\\n"),
            '\r' => quoted.extend_from_slice(b"\\r"),
            '"' | '\\' => quoted.extend([b'\\', bytes[0]]),
            '\0'..='\u{1f}' | '\u{7f}' => {
                quoted.extend_from_slice(format!("\\u{:04x}", u32::from(character)).as_bytes());
            }
            _ => quoted.extend_from_slice(bytes),
        }
    }
    quoted.push(b'"');
    quoted
}

struct Writer(Vec<u8>);

impl Writer {
    fn write(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }

    /// Writes a newline, except at the start of the output.
    fn new_line(&mut self) {
        if !self.0.is_empty() {
            self.0.push(b'\n');
        }
    }

    /// Writes the entries of a table: plain values first, then nested tables.
    fn entries(&mut self, path: &[Text], entries: Entries) -> Result<(), String> {
        if path.len() > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} levels of nesting"));
        }
        let (tables, values): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|(_, value)| is_table(value) || is_table_list(value));
        for (name, value) in values.into_iter().filter(|(_, value)| !value.is_nil()) {
            self.write(&"  ".repeat(path.len()));
            self.0.extend(key(&name));
            self.write(" = ");
            self.value(&value, 0)?;
            self.write("\n");
        }
        for (name, value) in tables.into_iter().filter(|(_, value)| !value.is_nil()) {
            let path = [path, &[name]].concat();
            match &value {
                Value::List(list) => {
                    for item in list.items() {
                        self.new_line();
                        self.header(&path, "[[", "]]");
                        self.entries(&path, self::entries(item)?.unwrap_or_default())?;
                    }
                }
                table => {
                    if path.len() == 1 {
                        self.new_line();
                    }
                    self.header(&path, "[", "]");
                    self.entries(&path, self::entries(table)?.unwrap_or_default())?;
                }
            }
        }
        Ok(())
    }

    fn header(&mut self, path: &[Text], open: &str, close: &str) {
        self.write(&"  ".repeat(path.len() - 1));
        self.write(open);
        self.0.extend(path.iter().map(|name| key(name)).collect::<Vec<_>>().join(&b'.'));
        self.write(close);
        self.write("\n");
    }

    /// Writes an inline value.
    fn value(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} levels of nesting"));
        }
        match value {
            Value::Number(text) => self.write(&text.lossy()),
            Value::Text(text) => self.0.extend(quoted(text)),
            Value::Bool(truth) => self.write(&truth.to_string()),
            Value::Float(number) if number.is_nan() => self.write("nan"),
            Value::Float(number) if number.is_infinite() => {
                self.write(if *number > 0.0 { "inf" } else { "-inf" });
            }
            Value::Float(number) => {
                let text = format_float(*number, 'f', None);
                self.write(&text);
                self.write(if text.contains('.') { "" } else { ".0" });
            }
            Value::Time(time) => self.write(&time.timestamp().to_string()),
            Value::List(list) => {
                self.write("[");
                for (position, item) in list.items().iter().enumerate() {
                    self.write(if position > 0 { ", " } else { "" });
                    if item.is_nil() {
                        return Err("toml: cannot encode array with nil element".to_owned());
                    }
                    self.value(item, depth + 1)?;
                }
                self.write("]");
            }
            _ => match (entries(value)?, value.as_int(), value.as_uint()) {
                (Some(entries), ..) => self.inline(entries, depth)?,
                (None, Some(number), _) => self.write(&number.to_string()),
                (None, None, Some(number)) => self.write(&number.to_string()),
                (None, None, None) => {
                    let kind = value
                        .kind()
                        .map_or("nil".to_owned(), |kind: Kind| format!("{kind:?}").to_lowercase());
                    return Err(format!("toml: unsupported type: {}", quote(kind.as_bytes())));
                }
            },
        }
        Ok(())
    }

    /// Writes an inline table such as `{a = 1, b = 2}`.
    fn inline(&mut self, entries: Entries, depth: usize) -> Result<(), String> {
        self.write("{");
        let shown = entries.into_iter().filter(|(_, value)| !value.is_nil());
        for (position, (name, value)) in shown.enumerate() {
            self.write(if position > 0 { ", " } else { "" });
            self.0.extend(key(&name));
            self.write(" = ");
            self.value(&value, depth + 1)?;
        }
        self.write("}");
        Ok(())
    }
}
