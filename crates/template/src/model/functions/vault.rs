//! Template functions that read from Vault and write to it.

use super::super::run::Session;
use super::super::value::types::TEXTS;
use super::super::value::{List, Type, Value};
use super::super::{Operation, Question, VaultQuery};
use super::catalog::text;
use super::{Function, Outcome, fixed, open};

pub(super) const FUNCTIONS: &[Function] = &[
    open("secret", &[], Type::String, |session, values| {
        lookup(session, values, if values.len() > 1 { Operation::Write } else { Operation::Read })
    }),
    fixed("secrets", &[Type::String], |session, values| {
        let keys = if values[0].is_true() { lookup(session, values, Operation::List)? } else { Value::Nil };
        Ok(if keys.is_nil() { Value::List(List::nil(TEXTS)) } else { keys })
    }),
    open("pkiCert", &[], Type::String, |session, values| {
        lookup(session, values, Operation::Issue { destination: session.options.destination.clone() })
    }),
];

/// The arguments are a path and `key=value` pairs. An empty argument makes a write without parameters.
fn lookup(session: &mut Session<'_>, values: &[Value], operation: Operation) -> Outcome {
    let Some((path, pairs)) = values.split_first() else { return Ok(Value::Nil) };
    // Other results that are still missing may be part of the arguments, and a write cannot be undone.
    let is_early = !session.result.missing.is_empty();
    let path = text(path).trim().trim_matches('/').to_owned();
    if path.is_empty() && !is_early {
        return Err("the path is empty".to_owned());
    }
    let pair = |pair: String| {
        let (key, value) =
            pair.split_once('=').ok_or("the arguments after the path must have the form key=value")?;
        Ok::<_, String>((key.trim().to_owned(), value.trim().to_owned()))
    };
    let data = pairs.iter().map(text).filter(|pair| !pair.is_empty()).map(pair).collect::<Result<_, _>>()?;
    let question = Question::Vault(VaultQuery { operation, path, data });
    if is_early && session.facts.get(&question).is_none() {
        return Ok(Value::Nil);
    }
    Ok(session.lookup(question).map_or(Value::Nil, |answer| answer.value().clone()))
}
