//! Exposes the template functions to Tera, which calls them with named arguments.

use std::sync::Arc;

use tera::{Error, Kwargs, State, Tera, TeraResult, Value as TeraValue};

use super::super::functions::{Function, Run};
use super::super::run::{Session, fit};
use super::super::value::{Type, Value};
use super::Shared;
use super::values::suited;

/// Argument names of each function, in the positional order of Go templates. Unlisted functions take `value`.
const NAMES: &[(&[&str], &[&str])] = &[
    (&["service", "connect"], &["name", "filter"]),
    (&["node", "caLeaf", "env", "mustEnv"], &["name"]),
    (&["nodes", "services", "caRoots"], &["query"]),
    (&["datacenters"], &["reachable"]),
    (&["exportedServices", "importedServices", "peerings"], &["partition"]),
    (&["key", "keyExists", "ls", "safeLs", "tree", "safeTree", "file"], &["path"]),
    (&["secret", "secrets", "pkiCert"], &["path"]),
    (&["keyOrDefault"], &["path", "default"]),
    (&["envOrDefault"], &["name", "default"]),
    (&["timestamp"], &["layout"]),
    (&["sockaddr"], &["template"]),
    (&["plugin"], &["program"]),
    (&["writeToFile"], &["path", "user", "group", "mode", "flags", "value"]),
    (&["regexMatch"], &["pattern", "value"]),
    (&["regexReplaceAll"], &["pattern", "new", "value"]),
    (&["replaceAll"], &["old", "new", "value"]),
    (&["split", "join"], &["separator", "value"]),
    (&["splitToMap"], &["separator", "key_separator", "value"]),
    (&["trim"], &["characters", "value"]),
    (&["trimPrefix"], &["prefix", "value"]),
    (&["trimSuffix"], &["suffix", "value"]),
    (&["indent"], &["width", "value"]),
    (&["hmacSHA256Hex"], &["value", "key"]),
    (&["byMeta"], &["meta", "value"]),
    (&["contains", "containsAll", "containsAny", "containsNone", "containsNotAll"], &["item", "value"]),
    (&["mergeMap", "mergeMapWithOverride"], &["other", "value"]),
    (&["add", "subtract", "multiply", "divide", "modulo", "minimum", "maximum"], &["by", "value"]),
    (&["printf", "spew_printf", "spew_sprintf"], &["format"]),
];

/// Tera's built-in filters. Our functions with these names are not registered as filters.
const FILTERS_OF_TERA: &[&str] = &["indent", "join", "split", "trim"];

/// Registers `function` with Tera, as a function and as a filter.
pub(super) fn register(tera: &mut Tera, function: &'static Function, shared: &Arc<Shared>) {
    if matches!(function.run, Run::And | Run::Or) {
        return;
    }
    let own = Arc::clone(shared);
    tera.register_function(function.name, move |given: Kwargs, _: &State<'_>| {
        own.call(function, &given, None)
    });
    if !FILTERS_OF_TERA.contains(&function.name) {
        let own = Arc::clone(shared);
        tera.register_filter(function.name, move |value: TeraValue, given: Kwargs, _: &State<'_>| {
            own.call(function, &given, Some(&value))
        });
    }
}

impl Shared {
    fn call(&self, function: &Function, given: &Kwargs, last: Option<&TeraValue>) -> TeraResult<TeraValue> {
        let state = &mut *self.state.lock();
        let mut session = Session::new(None, &self.options, &self.memory);
        session.result = std::mem::take(&mut state.result);
        session.patterns = std::mem::take(&mut state.patterns);
        session.template_text = self.template_text.as_bytes();
        session.unusual_results = std::mem::take(&mut state.unusual_results);
        session.steps = state.steps;
        let outcome = arguments(function, given, last).and_then(|given| {
            let values = given.into_iter().map(|own| state.seen.taken(own));
            session.call(function, &typed(function, values.collect())?)
        });
        state.result = session.result;
        state.patterns = session.patterns;
        state.unusual_results = session.unusual_results;
        state.steps = session.steps;
        match outcome {
            Ok(value) => Ok(state.seen.given(&value, 0)),
            Err(reason) => Err(Error::message(format!("error calling {}: {reason}", function.name))),
        }
    }
}

/// Puts the arguments in positional order: the named ones, then the elements of `args`. A filter's input
/// becomes the argument `value`, or else the last argument.
fn arguments<'a>(
    function: &Function,
    given: &'a Kwargs,
    filtered: Option<&'a TeraValue>,
) -> Result<Vec<&'a TeraValue>, String> {
    const ARGS: &str = "args";
    let names = NAMES.iter().find(|(functions, _)| functions.contains(&function.name));
    let names = names.map_or(&["value"][..], |(_, names)| *names);
    let is_known = |name: &str| name == ARGS || names.contains(&name);
    if let Some((key, _)) = given.iter().find(|(key, _)| !key.as_str().is_some_and(is_known)) {
        return Err(format!(
            "unknown argument `{key}`; the arguments are `{}` and `{ARGS}`",
            names.join("`, `")
        ));
    }
    let by_name =
        |name: &str| given.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value);
    let more = by_name(ARGS);
    let mut filtered = filtered;
    let mut values = Vec::new();
    let mut left_out = None;
    for (position, name) in names.iter().enumerate() {
        let value =
            by_name(name).or_else(|| if *name == "value" && more.is_none() { filtered.take() } else { None });
        match (value, left_out) {
            (Some(_), Some(left_out)) => return Err(format!("the argument `{left_out}` is missing")),
            (Some(value), None) => values.push(value),
            (None, _) if position < function.takes.len() => left_out = Some(name),
            (None, _) => {}
        }
    }
    if let Some(more) = more {
        values.extend(more.as_array().ok_or_else(|| format!("`{ARGS}` is not a list"))?);
    }
    values.extend(filtered);
    Ok(values)
}

/// Checks the number of arguments and converts them to the function's parameter types.
fn typed(function: &Function, values: Vec<Value>) -> Result<Vec<Value>, String> {
    let (wanted, count) = (function.takes.len(), values.len());
    if count < wanted || (count > wanted && function.rest.is_none()) {
        let at_least = if function.rest.is_some() { "at least " } else { "" };
        return Err(format!("expected {at_least}{wanted} arguments, got {count}"));
    }
    let types = function.takes.iter().copied().chain(std::iter::repeat(function.rest.unwrap_or(Type::Any)));
    values.into_iter().zip(types).map(|(value, of)| fit(suited(value, of), of)).collect()
}
