//! Methods that templates can call on values, such as `.Tags.Contains` and `scratch.Set`.

use super::super::run::Session;
use super::super::syntax::quote::quote;
use super::super::value::types::{LIST, MAP};
use super::super::value::{Key, List, Map, Type, Value};
use super::super::vault::PEMS;
use super::{Function, Outcome, fixed, time};

const ANY: Type = Type::Any;
const STRING: Type = Type::String;

pub(super) const FUNCTIONS: &[Function] =
    &[fixed("scratch", &[], |session, _| Ok(Value::Scratch(session.scratch.clone())))];

/// Looks up the method `name` of the type `of`.
pub(crate) fn find(of: Type, name: &str) -> Option<&'static Function> {
    let methods = match of {
        Type::Tags => TAGS,
        Type::Checks => CHECKS,
        Type::Scratch => SCRATCH,
        Type::Number => NUMBER,
        Type::Time => time::TIME_METHODS,
        Type::Duration => time::DURATION_METHODS,
        Type::Struct(schema) if *schema == PEMS => CERTIFICATE,
        _ => return None,
    };
    methods.iter().find(|method| method.name == name)
}

static TAGS: &[Function] = &[fixed("Contains", &[Type::Tags, STRING], |_, values| match &values[0] {
    Value::List(tags) => Ok(Value::Bool(tags.items().contains(&values[1]))),
    _ => Ok(Value::Bool(false)),
})];

static NUMBER: &[Function] = &[
    fixed("String", &[Type::Number], |_, values| parse_number::<String>(&values[0]).map(Value::from)),
    fixed("Int64", &[Type::Number], |_, values| parse_number(&values[0]).map(Value::Int64)),
    fixed("Float64", &[Type::Number], |_, values| parse_number(&values[0]).map(Value::Float)),
];

fn parse_number<T: std::str::FromStr>(value: &Value) -> Result<T, String> {
    let Value::Number(text) = value else { return Err("the value is not a number".to_owned()) };
    text.lossy().parse().map_err(|_| "the number does not fit this type".to_owned())
}

/// `.Data` lets a template treat the result of `pkiCert` like that of `secret`.
static CERTIFICATE: &[Function] = &[fixed("Data", &[Type::Struct(&PEMS)], |_, values| Ok(values[0].clone()))];

static CHECKS: &[Function] = &[fixed("AggregatedStatus", &[Type::Checks], |_, values| {
    let Value::List(checks) = &values[0] else { return Ok("".into()) };
    let states = ["critical", "warning"];
    let has = |state: &&str| {
        checks.items().iter().any(
            |check| matches!(check, Value::Pointer(record) if *record.text("Status") == *state.as_bytes()),
        )
    };
    Ok(states.into_iter().find(|state| has(state)).unwrap_or("passing").into())
})];

/// Methods of `scratch`, which stores values for the duration of one render.
static SCRATCH: &[Function] = &[
    fixed("Key", &[Type::Scratch, STRING], |session, values| {
        Ok(Value::Bool(key(&values[1]).is_some_and(|key| session.scratch.get(&key).is_some())))
    }),
    fixed("Get", &[Type::Scratch, STRING], |session, values| {
        Ok(key(&values[1]).and_then(|key| session.scratch.get(&key)).unwrap_or(Value::Nil))
    }),
    fixed("Set", &[Type::Scratch, STRING, ANY], |session, values| {
        Ok(set(&session.scratch, &values[1], &values[2], true))
    }),
    fixed("SetX", &[Type::Scratch, STRING, ANY], |session, values| {
        Ok(set(&session.scratch, &values[1], &values[2], false))
    }),
    fixed("MapSet", &[Type::Scratch, STRING, STRING, ANY], |session, values| map_set(session, values, true)),
    fixed("MapSetX", &[Type::Scratch, STRING, STRING, ANY], |session, values| {
        map_set(session, values, false)
    }),
    fixed("MapValues", &[Type::Scratch, STRING], |session, values| {
        let map = key(&values[1]).and_then(|key| session.scratch.get(&key));
        Ok(match map {
            Some(Value::Map(map)) if map.of() == MAP => Value::list(map.entries().values().cloned()),
            _ => Value::List(List::nil(LIST)),
        })
    }),
];

fn key(name: &Value) -> Option<Key> {
    Key::from_value(name)
}

fn set(map: &Map, name: &Value, value: &Value, replaces: bool) -> Value {
    if let Some(key) = key(name)
        && (replaces || map.get(&key).is_none())
    {
        map.insert(key, value.clone());
    }
    "".into()
}

fn map_set(session: &mut Session<'_>, values: &[Value], replaces: bool) -> Outcome {
    let [_, Value::Text(name), inner, value] = values else { return Ok("".into()) };
    let key = Key::Text(name.clone());
    let map = session.scratch.get(&key).unwrap_or_else(|| Value::Map(Map::new(MAP, [])));
    match &map {
        Value::Map(entries) if entries.of() == MAP => {
            session.scratch.insert(key, map.clone());
            Ok(set(entries, inner, value, replaces))
        }
        _ => Err(format!("{} is not a map", quote(name))),
    }
}
