//! Sprig functions for dictionaries, which are maps with string keys. Mutations are visible through every
//! reference to the map.

use super::super::super::value::types::{LIST, MAP};
use super::super::super::value::{Key, Map, Type, Value};
use super::super::group::merged;
use super::super::{Function, Outcome, fixed, open};
use super::{ANY, STRING, text_of};

const MAP_AND_KEY: &[Type] = &[MAP, STRING];

pub(super) const FUNCTIONS: &[Function] = &[
    open("sprig_dict", &[], ANY, |_, values| {
        let value = |pair: &[Value]| pair.get(1).cloned().unwrap_or_else(|| "".into());
        Ok(Value::Map(Map::of_any(values.chunks(2).map(|pair| (text_of(&pair[0]), value(pair))))))
    }),
    fixed("sprig_get", MAP_AND_KEY, |_, values| {
        Ok(map(&values[0]).get(&key(&values[1])).unwrap_or_else(|| "".into()))
    }),
    fixed("sprig_set", &[MAP, STRING, ANY], |_, values| {
        map(&values[0]).insert(key(&values[1]), values[2].clone());
        Ok(values[0].clone())
    }),
    fixed("sprig_unset", MAP_AND_KEY, |_, values| {
        map(&values[0]).remove(&key(&values[1]));
        Ok(values[0].clone())
    }),
    fixed("sprig_hasKey", MAP_AND_KEY, |_, values| {
        Ok(Value::Bool(map(&values[0]).get(&key(&values[1])).is_some()))
    }),
    open("sprig_pluck", &[STRING], MAP, |_, values| {
        let key = key(&values[0]);
        Ok(Value::list(values[1..].iter().filter_map(|dict| map(dict).get(&key))))
    }),
    open("sprig_keys", &[], ANY, |_, values| {
        let mut keys = Vec::new();
        for value in values {
            let Value::Map(map) = value else {
                return Err(format!("keys: argument must be a map, got {}", value.type_name()));
            };
            keys.extend(map.entries().keys().map(|key| text_of(&key.value())));
        }
        Ok(Value::texts(keys))
    }),
    fixed("sprig_values", &[MAP], |_, values| Ok(Value::list(map(&values[0]).entries().values().cloned()))),
    open("sprig_pick", &[MAP], STRING, |_, values| Ok(chosen(values, true))),
    open("sprig_omit", &[MAP], STRING, |_, values| Ok(chosen(values, false))),
    open("sprig_merge", &[MAP], MAP, |_, values| Ok(merged_all(values, false))),
    open("sprig_mergeOverwrite", &[MAP], MAP, |_, values| Ok(merged_all(values, true))),
    fixed("sprig_deepCopy", &[ANY], |_, values| copied(&values[0], 0)),
    open("sprig_dig", &[], ANY, |_, values| {
        let [path @ .., default, dict] = values else {
            return Err("dig needs at least three arguments".to_owned());
        };
        if path.is_empty() {
            return Err("dig needs at least three arguments".to_owned());
        }
        let mut value = dict.clone();
        for name in path {
            let Value::Map(map) = &value else {
                let found = value.type_name();
                return Err(format!("interface conversion: interface {{}} is {found}, not {MAP}"));
            };
            match map.get(&key(name)) {
                Some(inner) => value = inner,
                None => return Ok(default.clone()),
            }
        }
        Ok(value)
    }),
];

fn map(value: &Value) -> Map {
    match value {
        Value::Map(map) => map.clone(),
        _ => Map::nil(MAP),
    }
}

fn key(name: &Value) -> Key {
    Key::Text(text_of(name))
}

/// Returns the entries whose keys are listed or, if `named` is false, those whose keys are not.
fn chosen(values: &[Value], named: bool) -> Value {
    let names: Vec<Key> = values[1..].iter().map(key).collect();
    let entries = map(&values[0]).entries();
    let chosen = entries.iter().filter(|(key, _)| names.contains(key) == named);
    Value::Map(Map::new(MAP, chosen.map(|(key, value)| (key.clone(), value.clone()))))
}

fn merged_all(values: &[Value], replaces: bool) -> Value {
    for more in &values[1..] {
        merged(&values[0], more, replaces);
    }
    values[0].clone()
}

/// Returns a deep copy of `value` that shares no maps with it.
fn copied(value: &Value, depth: usize) -> Outcome {
    /// Bounds the recursion, because a map can contain itself.
    const DEPTH_MAX: usize = 100;
    if depth > DEPTH_MAX {
        return Err(format!("more than {DEPTH_MAX} levels of nesting"));
    }
    match value {
        Value::Map(map) if !map.is_nil() => {
            let entries = map.entries();
            let entries = entries.iter().map(|(key, value)| Ok((key.clone(), copied(value, depth + 1)?)));
            Ok(Value::Map(Map::new(map.of(), entries.collect::<Result<Vec<_>, String>>()?)))
        }
        Value::List(list) if list.of() == LIST => {
            let items = list.items().iter().map(|item| copied(item, depth + 1));
            Ok(Value::list(items.collect::<Result<Vec<_>, String>>()?))
        }
        other => Ok(other.clone()),
    }
}
