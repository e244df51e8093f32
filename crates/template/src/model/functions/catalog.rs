//! Template functions that read from the catalog and the KV store.

use super::super::query::{Form, Query};
use super::super::run::Session;
use super::super::syntax::quote::quote;
use super::super::value::records::{
    CA_ROOTS, EXPORTED_SERVICES, IMPORTED_SERVICES, INSTANCES, NODES, PAIRS, PARTITIONS, PEERINGS, SNIPPETS,
};
use super::super::value::types::TEXTS;
use super::super::value::{List, Text, Type, Value};
use super::super::{Question, Scope, names};
use super::{Function, Outcome, fixed, open};

const STRING: Type = Type::String;

pub(super) const FUNCTIONS: &[Function] = &[
    open("datacenters", &[], Type::Bool, datacenters),
    open("node", &[], STRING, node),
    open("nodes", &[], STRING, |session, values| {
        let query = parse(session, values, Form::Nodes, "catalog.nodes")?;
        let question = Question::Nodes { scope: query.scope, near: query.near };
        Ok(list(session, question, NODES))
    }),
    open("services", &[], STRING, |session, values| {
        let query = parse(session, values, Form::Services, "catalog.services")?;
        let question = Question::Services { scope: query.scope };
        Ok(list(session, question, SNIPPETS))
    }),
    open("service", &[], STRING, |session, values| service(session, values, false)),
    open("connect", &[], STRING, |session, values| service(session, values, true)),
    fixed("key", &[STRING], |session, values| {
        let Some(question) = key_question(session, values)? else { return Ok("".into()) };
        let value = session.lookup(question.clone()).map(|answer| answer.value().clone());
        if let Some(Value::Nothing) = value {
            // The template waits until the key exists.
            session.lack(question);
        }
        Ok(value.filter(|value| !value.is_nil()).unwrap_or_else(|| "".into()))
    }),
    fixed("keyExists", &[STRING], |session, values| {
        let Some(question) = key_question(session, values)? else { return Ok(Value::Bool(false)) };
        let exists = session.lookup(question).is_some_and(|answer| !answer.value().is_nil());
        Ok(Value::Bool(exists))
    }),
    fixed("keyOrDefault", &[STRING, STRING], |session, values| {
        let Some(question) = key_question(session, values)? else { return Ok(values[1].clone()) };
        let value = session.lookup(question).map(|answer| answer.value().clone());
        Ok(value.filter(Value::is_true).unwrap_or_else(|| values[1].clone()))
    }),
    fixed("ls", &[STRING], |session, values| keys(session, values, is_direct, true)),
    fixed("safeLs", &[STRING], |session, values| keys(session, values, is_direct, false)),
    fixed("tree", &[STRING], |session, values| keys(session, values, is_key, true)),
    fixed("safeTree", &[STRING], |session, values| keys(session, values, is_key, false)),
    fixed("partitions", &[], |session, _| Ok(list(session, Question::Partitions, PARTITIONS))),
    open("exportedServices", &[], STRING, |session, values| {
        let question = Question::ExportedServices { partition: joined(values, "") };
        Ok(list(session, question, EXPORTED_SERVICES))
    }),
    open("importedServices", &[], STRING, |session, values| {
        let question = Question::ImportedServices { partition: joined(values, "") };
        Ok(list(session, question, IMPORTED_SERVICES))
    }),
    open("peerings", &[], STRING, |session, values| {
        let query = parse(session, values, Form::Services, "list.peering")?;
        let question = Question::Peerings { partition: query.scope.partition };
        Ok(list(session, question, PEERINGS))
    }),
    open("caRoots", &[], STRING, |session, _| Ok(list(session, Question::CaRoots, CA_ROOTS))),
    open("caLeaf", &[], STRING, |session, values| {
        let service = values.first().map(text).filter(|service| !service.is_empty());
        let Some(service) = service else { return Ok(Value::Nil) };
        Ok(session.lookup(Question::CaLeaf { service }).map_or(Value::Nil, |answer| answer.value().clone()))
    }),
];

pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Text(text) => text.lossy().into_owned(),
        _ => String::new(),
    }
}

fn joined(values: &[Value], between: &str) -> String {
    values.iter().map(text).collect::<Vec<_>>().join(between)
}

/// Parses the query that a function's arguments form together.
fn parse(session: &mut Session<'_>, values: &[Value], form: Form, function: &str) -> Result<Query, String> {
    let argument = joined(values, if form == Form::Service { "|" } else { "" });
    let query = match values.first() {
        Some(Value::Text(first)) => names::parse(session, first, &argument, form),
        _ => Query::parse(&argument, form),
    };
    query.ok_or_else(|| format!("{function}: invalid format: {}", quote(argument.as_bytes())))
}

/// Returns the query's result, or an empty list of type `of` until the result arrives.
fn list(session: &mut Session<'_>, question: Question, of: Type) -> Value {
    let answer = session.lookup(question);
    answer.map_or_else(|| Value::List(List::new(of, [])), |answer| answer.value().clone())
}

fn datacenters(session: &mut Session<'_>, values: &[Value]) -> Outcome {
    if values.len() > 1 {
        let count = values.len();
        return Err(format!("datacenters: wrong number of arguments, expected 0 or 1, but got {count}"));
    }
    let all = list(session, Question::Datacenters, TEXTS);
    let (true, Value::List(all)) = (values.first().is_some_and(Value::is_true), &all) else { return Ok(all) };
    let mut reachable = Vec::new();
    for datacenter in all.items() {
        let question = Question::Reachable { datacenter: text(datacenter) };
        if session.lookup(question).is_some_and(|answer| answer.value().is_true()) {
            reachable.push(datacenter.clone());
        }
    }
    Ok(Value::List(List::new(TEXTS, reachable)))
}

fn node(session: &mut Session<'_>, values: &[Value]) -> Outcome {
    let question = if joined(values, "").is_empty() {
        // Without a name, use the agent's own node.
        let Some(own) = session.lookup(Question::AgentName) else { return Ok(Value::Nil) };
        Question::Node { name: text(own.value()), scope: Scope::default() }
    } else {
        let query = parse(session, values, Form::Node, "catalog.node")?;
        Question::Node { name: query.name, scope: query.scope }
    };
    let answer = session.lookup(question);
    Ok(answer.map_or(Value::Nil, |answer| answer.value().clone()))
}

fn service(session: &mut Session<'_>, values: &[Value], connect: bool) -> Outcome {
    if values.first().is_none_or(|name| !name.is_true()) {
        return Ok(Value::List(List::new(INSTANCES, [])));
    }
    let query = parse(session, values, Form::Service, "health.service")?;
    let mut states: Vec<&str> = query.states().collect();
    if let Some(wrong) = query.unknown_state() {
        let (wrong, argument) = (quote(wrong.as_bytes()), quote(joined(values, "|").as_bytes()));
        return Err(format!("health.service: invalid filter: {wrong} in {argument}"));
    }
    if query.filter.is_empty() {
        states.push("passing");
    }
    let (name, scope, near) = (query.name.clone(), query.scope.clone(), query.near.clone());
    let question = Question::Service { name, scope, near, connect };
    let all = list(session, question, INSTANCES);
    let Value::List(instances) = &all else { return Ok(all) };
    if states.contains(&"any") && query.tag.is_empty() {
        return Ok(all);
    }
    let is_wanted = |instance: &&Value| {
        let Value::Pointer(record) = instance else { return false };
        let has_tag = || match record.get("Tags") {
            Some(Value::List(tags)) => {
                tags.items().iter().any(|tag| text(tag).eq_ignore_ascii_case(&query.tag))
            }
            _ => false,
        };
        let state = record.text("Status");
        let has_state = states.iter().any(|wanted| *wanted == "any" || *state == *wanted.as_bytes());
        has_state && (query.tag.is_empty() || has_tag())
    };
    Ok(Value::List(List::new(INSTANCES, instances.items().iter().filter(is_wanted).cloned())))
}

/// Builds the query for a KV key. Returns `None` if the argument is empty.
fn key_question(session: &mut Session<'_>, values: &[Value]) -> Result<Option<Question>, String> {
    if !values[0].is_true() {
        return Ok(None);
    }
    let query = parse(session, &values[..1], Form::Path, "kv.get")?;
    Ok(Some(Question::Key { path: query.name, scope: query.scope }))
}

/// Whether `key` is a direct child of the prefix.
fn is_direct(key: &Text) -> bool {
    !key.is_empty() && !key.contains(&b'/')
}

/// Whether `key` is an entry at any depth, as opposed to a directory-like key ending in `/`.
fn is_key(key: &Text) -> bool {
    !key.is_empty() && !key.ends_with(b"/")
}

/// Returns the KV pairs under a prefix for which `is_wanted` is true.
fn keys(
    session: &mut Session<'_>,
    values: &[Value],
    is_wanted: fn(&Text) -> bool,
    can_be_empty: bool,
) -> Outcome {
    if !values[0].is_true() {
        return Ok(Value::List(List::new(PAIRS, [])));
    }
    let query = parse(session, &values[..1], Form::Path, "kv.list")?;
    let question = Question::Keys { prefix: query.name, scope: query.scope };
    let all = list(session, question.clone(), PAIRS);
    let Value::List(pairs) = &all else { return Ok(all) };
    let is_wanted = |pair: &&Value| matches!(pair, Value::Pointer(record) if is_wanted(&record.text("Key")));
    let chosen = List::new(PAIRS, pairs.items().iter().filter(is_wanted).cloned());
    if chosen.items().is_empty() && !can_be_empty {
        session.lack(question);
    }
    Ok(Value::List(chosen))
}
