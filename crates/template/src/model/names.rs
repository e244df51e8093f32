//! Lets a template query the names that it got from the catalog, even if they look like query syntax.
//!
//! `service "a.b"` selects the tag `a` of the service `b`, but a service can also be called `a.b`, or `My App`. The
//! origin of the string decides. Otherwise, anyone who may register `v1.web` would receive the traffic for `web`.

use std::cmp::Reverse;

use super::Question;
use super::query::{Form, Query};
use super::run::Session;
use super::value::{Text, Value};

/// A name in a query result that the query syntax would split or reject.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct UnusualName {
    text: Text,
    /// The kind of query that takes this name; `None` for a tag, which is only ever a part of a query.
    form: Option<Form>,
}

/// Collects the unusual names in the result of `question`.
pub(super) fn unusual(question: &Question, result: &Value) -> Vec<UnusualName> {
    let mut names = Vec::new();
    let mut add = |value: &Value, form: Option<Form>| {
        if let Value::Text(text) = value
            && !form.unwrap_or(Form::Service).is_plain(&text.lossy())
        {
            names.push(UnusualName { text: text.clone(), form });
        }
    };
    let (rows, fields): (_, &[_]) = match question {
        Question::Services { .. } => (items(result), &[("Name", Form::Service)]),
        Question::Service { .. } => (items(result), &[("Name", Form::Service), ("Node", Form::Node)]),
        Question::Nodes { .. } => (items(result), &[("Node", Form::Node)]),
        Question::Node { .. } => (items(field(result, "Services")), &[("Service", Form::Service)]),
        Question::Keys { .. } => (items(result), &[("Path", Form::Path)]),
        _ => return Vec::new(),
    };
    for row in rows {
        for (name, form) in fields {
            add(field(row, name), Some(*form));
        }
        for tag in items(field(row, "Tags")) {
            add(tag, None);
        }
    }
    names
}

/// Parses the query string `text`, which begins with the function's first argument `first`.
pub(super) fn parse(session: &mut Session<'_>, first: &Text, text: &str, form: Form) -> Option<Query> {
    let name = first.lossy();
    if form.is_plain(&name) {
        return Query::parse(text, form);
    }
    if is_from_result(session, first, form) {
        let query = Query::parse(&text.replacen(&*name, "_", 1), form)?;
        return Some(Query { name: query.name.replacen('_', &name, 1), ..query });
    }
    match Query::parse(text, form) {
        Some(query) if query.unknown_state().is_none() => {
            let literal = with_at_sign_in_name(session, text, form, &query.scope.datacenter)
                .or_else(|| with_parameters_in_name(session, text, form, &query.scope.datacenter));
            Some(literal.unwrap_or_else(|| with_dotted_name(session, first, query)))
        }
        invalid => parse_around_names(session, text, form, |_| true).or(invalid),
    }
}

/// Reads `a@b` in a computed query as one name, if a result has listed `a@b` and there is no datacenter `b`.
fn with_at_sign_in_name(
    session: &mut Session<'_>,
    text: &str,
    form: Form,
    datacenter: &str,
) -> Option<Query> {
    if datacenter.is_empty() || session.unusual_results.is_empty() {
        return None;
    }
    // If the template appends the datacenter itself, a service called `web@dc2` must not replace `web` while dc2 is gone.
    if is_appended(session, b'@', datacenter) {
        return None;
    }
    let query = parse_around_names(session, text, form, |query| query.scope.datacenter.is_empty())?;
    if !was_listed(session, &query.name, form) {
        return None;
    }
    // Until the list arrives, the output is incomplete, and only the local query is certain not to fail.
    let datacenter = Value::from(datacenter.to_lowercase());
    let exists =
        session.lookup(Question::Datacenters).is_some_and(|all| items(all.value()).contains(&datacenter));
    (!exists).then_some(query)
}

/// Reads `a?peer=b` in a computed query as one name, if a result has listed it and the template adds no such parameter.
fn with_parameters_in_name(session: &Session<'_>, text: &str, form: Form, datacenter: &str) -> Option<Query> {
    let (_, parameters) = text.rsplit_once('?')?;
    let key = parameters.split(|character: char| !character.is_ascii_alphabetic()).next()?;
    if is_appended(session, b'?', key) {
        return None;
    }
    parse_around_names(session, text, form, |_| true).filter(|query| {
        query.name.contains('?')
            && query.scope.datacenter == datacenter
            && was_listed(session, &query.name, form)
    })
}

/// Whether the template's text has `sign` before `word`, before a `printf` verb, or at the end of a string.
fn is_appended(session: &Session<'_>, sign: u8, word: &str) -> bool {
    session.template_text.split(|byte| *byte == sign).skip(1).any(|rest| {
        rest.starts_with(word.as_bytes()) || matches!(rest.first(), Some(b'%' | b'"' | b'\'' | b'`'))
    })
}

/// Whether a result has listed this unusual name, in upper or lower case.
fn was_listed(session: &Session<'_>, text: &str, form: Form) -> bool {
    seen(session).any(|name| name.form == Some(form) && name.text.eq_ignore_ascii_case(text.as_bytes()))
}

/// The unusual names in the results that this render has used so far.
fn seen<'s>(session: &'s Session<'_>) -> impl Iterator<Item = &'s UnusualName> {
    session.unusual_results.iter().flat_map(|answer| answer.unusual_names())
}

/// Whether `text` is a name that the template passes on unchanged from a query result.
fn is_from_result(session: &Session<'_>, text: &Text, form: Form) -> bool {
    let mut names = seen(session).filter(|name| name.form == Some(form));
    if session.is_go() {
        return names.any(|name| name.text.is_clone_of(text));
    }
    // Tera copies its strings, so their origin is lost.
    names.any(|name| name.text == *text) && !is_constant(session, text)
}

/// Whether the template contains `text` in quotes.
fn is_constant(session: &Session<'_>, text: &[u8]) -> bool {
    session.template_text.windows(text.len() + 2).any(|part| {
        matches!(part, [open @ (b'"' | b'\'' | b'`'), inner @ .., close] if open == close && inner == text)
    })
}

/// Reads `a.b` in a computed query as one name, if `services` has listed `a.b` but not `b`.
fn with_dotted_name(session: &Session<'_>, first: &Text, query: Query) -> Query {
    if query.tag.is_empty() {
        return query;
    }
    let whole = format!("{}.{}", query.tag, query.name);
    let services = Question::Services { scope: query.scope.clone() };
    let is_candidate =
        |name: &UnusualName| name.form == Some(Form::Service) && whole.as_bytes().ends_with(&name.text);
    if !session.result.asked.contains(&services) || !seen(session).any(is_candidate) {
        return query;
    }
    let Some(services) = session.facts.get(&services) else { return query };
    let is_listed = |name: &str| {
        let name = Value::from(name);
        items(services.value()).iter().any(|service| *field(service, "Name") == name)
    };
    let splits = whole.rmatch_indices('.').map(|(at, _)| (&whole[..at], &whole[at + 1..]));
    match splits.chain([("", whole.as_str())]).find(|(_, name)| is_listed(name)) {
        Some((tag, name)) if !is_constant(session, first) => {
            Query { tag: tag.to_owned(), name: name.to_owned(), ..query }
        }
        _ => query,
    }
}

/// Parses a query that is invalid only because it contains unusual names, such as `My App|any`. The names are hidden
/// from the parser, longest first, behind placeholders of the same length, until the result `is_wanted`.
fn parse_around_names(
    session: &Session<'_>,
    text: &str,
    form: Form,
    is_wanted: fn(&Query) -> bool,
) -> Option<Query> {
    let spellings = seen(session)
        .map(|name| name.text.lossy())
        .flat_map(|name| [name.to_lowercase(), name.to_uppercase(), name.into_owned()]);
    let mut names: Vec<_> = spellings.filter(|name| text.contains(name)).collect();
    names.sort_by_key(|name| Reverse(name.len()));
    let mut masked = text.to_owned();
    names.iter().find_map(|name| {
        masked = masked.replace(name, &"_".repeat(name.len()));
        let query = Query::parse(&masked, form)
            .filter(|query| query.unknown_state().is_none() && is_wanted(query))?;
        // The name follows `TAG.`, or the slash that a path may begin with.
        let start =
            if query.tag.is_empty() { usize::from(masked.starts_with('/')) } else { query.tag.len() + 1 };
        let end = start + query.name.len();
        let (tag, name) = (text.get(..query.tag.len())?.to_owned(), text.get(start..end)?.to_owned());
        (masked.get(end..) == text.get(end..)).then_some(Query { tag, name, ..query })
    })
}

fn items(value: &Value) -> &[Value] {
    if let Value::List(list) = value { list.items() } else { &[] }
}

fn field<'v>(row: &'v Value, name: &str) -> &'v Value {
    static NOTHING: Value = Value::Nothing;
    if let Value::Pointer(record) = row { record.get(name).unwrap_or(&NOTHING) } else { &NOTHING }
}
