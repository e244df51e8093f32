//! Template functions that group services and KV pairs into maps, and that search lists.

use super::super::print;
use super::super::syntax::quote::quote;
use super::super::value::records::{INSTANCES, KEY_PAIR, PAIRS, SNIPPETS};
use super::super::value::types::{LIST, MAP};
use super::super::value::{Key, List, Map, Text, Type, Value};
use super::{Function, Outcome, fixed};

const ANY: Type = Type::Any;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("byKey", &[PAIRS], |_, values| Ok(by_key(&values[0]))),
    fixed("byTag", &[ANY], |_, values| {
        const OF: Type = Type::Map(&Type::String, &LIST);
        by(&values[0], "byTag", OF, |row| match row {
            Value::Pointer(record) => match record.get("Tags") {
                Some(Value::List(tags)) => tags.items().iter().filter_map(Key::from_value).collect(),
                _ => Vec::new(),
            },
            _ => Vec::new(),
        })
    }),
    fixed("byPort", &[ANY], |_, values| {
        const OF: Type = Type::Map(&Type::Int, &LIST);
        if values[0].of() == Some(SNIPPETS) {
            return Err(wrong_type("byPort", &values[0]));
        }
        by(&values[0], "byPort", OF, |row| match row {
            Value::Pointer(record) => record.get("Port").and_then(Key::from_value).into_iter().collect(),
            _ => Vec::new(),
        })
    }),
    fixed("byMeta", &[Type::String, INSTANCES], by_meta),
    fixed("explode", &[PAIRS], |_, values| {
        let map = Map::new(MAP, []);
        for pair in items(&values[0]) {
            let Value::Pointer(record) = pair else { continue };
            let key = record.text("Key");
            explode(&map, &key, record.text("Value").into(), &key)
                .map_err(|error| format!("explode: {error}"))?;
        }
        Ok(Value::Map(map))
    }),
    fixed("explodeMap", &[MAP], |_, values| {
        let map = Map::new(MAP, []);
        let Value::Map(flat) = &values[0] else { return Ok(Value::Map(map)) };
        for (key, value) in flat.entries().iter() {
            let Key::Text(key) = key else { continue };
            explode(&map, key, value.clone(), key).map_err(|error| format!("explodeMap: {error}"))?;
        }
        Ok(Value::Map(map))
    }),
    fixed("mergeMap", &[MAP, MAP], |_, values| Ok(merged(&values[0], &values[1], false))),
    fixed("mergeMapWithOverride", &[MAP, MAP], |_, values| Ok(merged(&values[0], &values[1], true))),
    fixed("in", &[ANY, ANY], |_, values| Ok(Value::Bool(is_in(&values[0], &values[1])))),
    fixed("contains", &[ANY, ANY], |_, values| Ok(Value::Bool(is_in(&values[1], &values[0])))),
    fixed("containsAll", &[LIST, ANY], |_, values| {
        Ok(Value::Bool(items(&values[0]).iter().all(|one| is_in(&values[1], one))))
    }),
    fixed("containsAny", &[LIST, ANY], |_, values| {
        Ok(Value::Bool(items(&values[0]).iter().any(|one| is_in(&values[1], one))))
    }),
    fixed("containsNone", &[LIST, ANY], |_, values| {
        Ok(Value::Bool(!items(&values[0]).iter().any(|one| is_in(&values[1], one))))
    }),
    fixed("containsNotAll", &[LIST, ANY], |_, values| {
        Ok(Value::Bool(!items(&values[0]).iter().all(|one| is_in(&values[1], one))))
    }),
];

fn items(value: &Value) -> &[Value] {
    match value {
        Value::List(list) => list.items(),
        _ => &[],
    }
}

fn wrong_type(function: &str, value: &Value) -> String {
    format!("{function}: wrong argument type {}", value.type_name())
}

/// Groups `rows` by `keys`. A row appears under each of its keys.
fn by(rows: &Value, function: &str, of: Type, keys: fn(&Value) -> Vec<Key>) -> Outcome {
    let known = [INSTANCES, SNIPPETS];
    match rows.of() {
        None | Some(ANY) => {}
        Some(own) if known.contains(&own) => {}
        Some(_) => return Err(wrong_type(function, rows)),
    }
    let mut groups = std::collections::BTreeMap::<Key, Vec<Value>>::new();
    for row in items(rows) {
        for key in keys(row) {
            groups.entry(key).or_default().push(row.clone());
        }
    }
    let element = of.element();
    let groups = groups.into_iter().map(|(key, rows)| (key, Value::List(List::new(element, rows))));
    Ok(Value::Map(Map::new(of, groups)))
}

/// Groups KV pairs by the first path segment, keyed by the rest of the path.
fn by_key(pairs: &Value) -> Value {
    const INNER: Type = Type::Map(&Type::String, &Type::Pointer(&KEY_PAIR));
    const OF: Type = Type::Map(&Type::String, &INNER);
    let groups = Map::new(OF, []);
    for pair in items(pairs) {
        let Value::Pointer(record) = pair else { continue };
        let key = record.text("Key");
        let Some((dir, rest)) = split_once(&key).filter(|(_, rest)| !rest.is_empty()) else { continue };
        let shortened = Value::Pointer(KEY_PAIR.fill(|field| match field {
            "Key" => rest.into(),
            field => record.get(field).cloned().unwrap_or_default(),
        }));
        let dir = Key::Text(dir.into());
        let group = match groups.get(&dir) {
            Some(Value::Map(group)) => group,
            _ => Map::new(INNER, []),
        };
        group.insert(Key::Text(rest.into()), shortened);
        groups.insert(dir, Value::Map(group));
    }
    Value::Map(groups)
}

fn split_once(key: &Text) -> Option<(&[u8], &[u8])> {
    let slash = key.iter().position(|byte| *byte == b'/')?;
    Some((&key[..slash], &key[slash + 1..]))
}

/// Groups instances by the metadata fields in a list such as `version,slot|int`. The values are joined with
/// `_`.
fn by_meta(_: &mut super::Session<'_>, values: &[Value]) -> Outcome {
    const OF: Type = Type::Map(&Type::String, &INSTANCES);
    let Value::Text(selector) = &values[0] else { return Ok(Value::Nothing) };
    let selector = selector.lossy();
    let mut groups = std::collections::BTreeMap::<Key, Vec<Value>>::new();
    for row in items(&values[1]) {
        let Value::Pointer(record) = row else { continue };
        let Some(Value::Map(meta)) = record.get("ServiceMeta") else { continue };
        let part = |selector: &str| {
            let (name, is_number) =
                selector.strip_suffix("|int").map_or((selector, false), |name| (name, true));
            let value = meta.get_text(name).filter(Value::is_true).map(|value| print::text(&value));
            if !is_number {
                return Ok(value.unwrap_or_else(|| format!("_no_{name}_")));
            }
            let value = value.unwrap_or_else(|| "0".to_owned());
            let number = value.parse::<i64>().map_err(|_| {
                format!(
                    "cannot parse {value} as number : strconv.Atoi: parsing {}: invalid syntax",
                    quote(value.as_bytes())
                )
            })?;
            Ok::<_, String>(format!("{number:05}"))
        };
        let parts = selector.split(',').map(part).collect::<Result<Vec<_>, _>>()?;
        let plain = |character: char| {
            if character.is_ascii_alphanumeric() || "_-".contains(character) { character } else { '_' }
        };
        let key: String = parts.join("_").chars().map(plain).collect();
        groups.entry(Key::Text(key.into())).or_default().push(row.clone());
    }
    let groups = groups.into_iter().map(|(key, rows)| (key, Value::List(List::new(INSTANCES, rows))));
    Ok(Value::Map(Map::new(OF, groups)))
}

/// Inserts `value` into nested maps along the `/`-separated `path`.
fn explode(map: &Map, path: &[u8], value: Value, whole: &[u8]) -> Result<(), String> {
    let mut map = map.clone();
    let (mut rest, mut whole) = (path, whole);
    while let Some(slash) = rest.iter().position(|byte| *byte == b'/') {
        let dir = Key::Text(rest[..slash].into());
        let inner = map.get(&dir).unwrap_or_else(|| {
            let inner = Value::Map(Map::new(MAP, []));
            map.insert(dir.clone(), inner.clone());
            inner
        });
        let Value::Map(inner) = inner else {
            let mut shown = print::Printer::new(Vec::new());
            shown.print(&inner, 'q');
            let (whole, dir) = (quote(whole), quote(&rest[..slash]));
            let held = String::from_utf8_lossy(&shown.out).into_owned();
            return Err(format!("not a map: {whole}: {dir} already has value {held}"));
        };
        map = inner;
        whole = rest;
        rest = &rest[slash + 1..];
    }
    if !rest.is_empty() {
        map.insert(Key::Text(rest.into()), value);
    }
    Ok(())
}

/// Merges `from` into `into` and returns `into`. With `replaces`, values in `from` take precedence.
pub(super) fn merged(into: &Value, from: &Value, replaces: bool) -> Value {
    if let (Value::Map(into), Value::Map(from)) = (into, from) {
        merge(into, from, replaces, 0);
    }
    into.clone()
}

fn merge(into: &Map, from: &Map, replaces: bool, depth: usize) {
    /// Bounds the recursion, because a map can contain itself.
    const DEPTH_MAX: usize = 100;
    for (key, value) in from.entries().iter() {
        let old = into.get(key).unwrap_or_default();
        match (&old, value) {
            (Value::Map(old), Value::Map(value)) if depth < DEPTH_MAX && old.len() > 0 => {
                merge(old, value, replaces, depth + 1);
            }
            _ if value.is_nil() && !replaces => {}
            _ if replaces || !old.is_true() => into.insert(key.clone(), value.clone()),
            _ => {}
        }
    }
}

/// Whether a list contains an element, or a string contains a substring.
fn is_in(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Text(whole), Value::Text(part)) => {
            part.is_empty() || whole.windows(part.len()).any(|window| *window == **part)
        }
        (Value::List(list), part) => list.items().iter().any(|item| match (item.as_int(), part.as_int()) {
            (Some(one), Some(two)) => one == two,
            _ => matches!(item, Value::Float(_) | Value::Text(_)) && item == part,
        }),
        _ => false,
    }
}
