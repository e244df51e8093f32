//! Converts between template values and Tera values.

use std::collections::HashMap;

use tera::{Map, Value as TeraValue};

use super::super::print;
use super::super::value::numbers::{float, whole};
use super::super::value::types::LIST;
use super::super::value::{Key, List, Type, Value};

/// Maximum nesting depth that is converted. The limit is needed because a map can contain itself.
const DEPTH_MAX: usize = 100;

/// The lists and maps passed to Tera, keyed by address, so that their original types can be restored when
/// Tera passes them back. Each entry keeps its value alive, so that the address is not reused.
#[derive(Debug, Default)]
pub(super) struct Conversions(HashMap<usize, (TeraValue, Value)>);

impl Conversions {
    pub(super) fn given(&mut self, value: &Value, depth: usize) -> TeraValue {
        let own = match value {
            Value::Nothing | Value::Nil | Value::NilPointer(_) => return TeraValue::none(),
            _ if depth > DEPTH_MAX => return TeraValue::none(),
            Value::Bool(truth) => return (*truth).into(),
            Value::Int(number) | Value::Int64(number) => return (*number).into(),
            Value::Uint8(number) => return (*number).into(),
            Value::Uint64(number) => return (*number).into(),
            // JSON numbers are all floats, but whole numbers such as ports should become integers.
            Value::Float(number) if float(whole(*number)).to_bits() == number.to_bits() => {
                return whole(*number).into();
            }
            Value::Float(number) => return (*number).into(),
            Value::Number(text) => {
                let text = text.lossy();
                return text
                    .parse::<i64>()
                    .map_or_else(|_| text.parse::<f64>().unwrap_or_default().into(), Into::into);
            }
            Value::Text(text) => return (&*text.lossy()).into(),
            Value::Time(_) | Value::Duration(_) => return print::text(value).into(),
            Value::Channel(channel) => {
                return std::iter::from_fn(|| channel.take()).map(TeraValue::from).collect::<Vec<_>>().into();
            }
            Value::List(list) => {
                // Allocate even for an empty list, because its address is the key in `Conversions`.
                let mut items = Vec::with_capacity(list.items().len().max(1));
                items.extend(list.items().iter().map(|item| self.given(item, depth + 1)));
                TeraValue::from(items)
            }
            Value::Map(map) | Value::Scratch(map) => {
                let entries = map.entries();
                let entries = entries.iter().map(|(key, value)| (text_of(key), self.given(value, depth + 1)));
                entries.map(|(key, value)| (key.into(), value)).collect::<Map>().into()
            }
            Value::Struct(record) | Value::Pointer(record) => {
                let fields = record.schema.fields.iter().zip(&record.fields);
                let fields = fields.map(|(field, value)| (field.name.into(), self.given(value, depth + 1)));
                fields.collect::<Map>().into()
            }
        };
        if let Some(address) = address(&own) {
            self.0.insert(address, (own.clone(), value.clone()));
        }
        own
    }

    pub(super) fn taken(&self, own: &TeraValue) -> Value {
        if let Some((_, value)) = address(own).and_then(|address| self.0.get(&address)) {
            return value.clone();
        }
        if let Some(items) = own.as_array() {
            return Value::list(items.iter().map(|item| self.taken(item)));
        }
        if let Some(map) = own.as_map() {
            let entries = map.iter().map(|(key, value)| (key.to_string().into(), self.taken(value)));
            return Value::Map(super::super::value::Map::of_any(entries));
        }
        if let Some(text) = own.as_str() {
            return text.into();
        }
        if let Some(truth) = own.as_bool() {
            return Value::Bool(truth);
        }
        if let Some(number) = own.as_i64().filter(|_| !own.is_f64()) {
            return Value::Int(number);
        }
        own.as_f64().map_or(Value::Nil, Value::Float)
    }
}

fn text_of(key: &Key) -> String {
    print::text(&key.value())
}

fn address(own: &TeraValue) -> Option<usize> {
    let list = own.as_array().map(|items| items.as_ptr().addr());
    list.or_else(|| own.as_map().map(|map| std::ptr::from_ref(map).addr()))
}

/// Coerces a value to the parameter type `of`, because Tera has fewer types than Go.
pub(super) fn suited(value: Value, of: Type) -> Value {
    match (&value, of) {
        (Value::Int(number), Type::Int64) => Value::Int64(*number),
        (Value::Int(number), Type::Float64) => Value::Float(float(*number)),
        (Value::List(list), Type::List(Type::String)) if list.of() == LIST => {
            let all_texts = list.items().iter().all(|item| matches!(item, Value::Text(_)));
            if all_texts { Value::List(List::new(of, list.items().iter().cloned())) } else { value }
        }
        _ => value,
    }
}
