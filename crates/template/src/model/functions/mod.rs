//! The registry of template functions. Each family of functions has its own file.

mod builtin;
mod catalog;
mod compare;
mod group;
mod hash;
mod json;
mod layout;
mod math;
pub(crate) mod methods;
mod outside;
mod parse;
mod pattern;
mod refused;
mod spew;
mod sprig;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod time;
mod toml;
mod url;
mod vault;
mod yaml;
mod yaml_text;
mod yaml_write;

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) use self::pattern::Patterns;
use super::run::Session;
use super::value::{Type, Value};

/// The return value of a function, or an error message.
pub(crate) type Outcome = Result<Value, String>;

/// A template function and its signature. Passing arguments of other types is an error.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) takes: &'static [Type],
    /// The type of the variadic arguments, if the function takes any.
    pub(crate) rest: Option<Type>,
    pub(crate) run: Run,
}

/// Declares an unsupported function. Templates that mention it still parse, and only fail if they call it.
pub(crate) const fn refused(name: &'static str, reason: &'static str) -> Function {
    Function { name, takes: &[], rest: Some(Type::Any), run: Run::Refused(reason) }
}

/// The implementation of a function.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Run {
    /// Called with arguments whose number and types have been checked.
    Call(fn(&mut Session<'_>, &[Value]) -> Outcome),
    /// Evaluates its arguments up to the first one that is false.
    And,
    /// Evaluates its arguments up to the first one that is true.
    Or,
    /// Unsupported: always fails with this reason.
    Refused(&'static str),
}

/// Declares a function with a fixed number of arguments.
pub(crate) const fn fixed(
    name: &'static str,
    takes: &'static [Type],
    run: fn(&mut Session<'_>, &[Value]) -> Outcome,
) -> Function {
    Function { name, takes, rest: None, run: Run::Call(run) }
}

/// Declares a variadic function whose trailing arguments have the type `rest`.
pub(crate) const fn open(
    name: &'static str,
    takes: &'static [Type],
    rest: Type,
    run: fn(&mut Session<'_>, &[Value]) -> Outcome,
) -> Function {
    Function { name, takes, rest: Some(rest), run: Run::Call(run) }
}

const FAMILIES: &[&[Function]] = &[
    builtin::FUNCTIONS,
    catalog::FUNCTIONS,
    compare::FUNCTIONS,
    group::FUNCTIONS,
    hash::FUNCTIONS,
    json::FUNCTIONS,
    math::FUNCTIONS,
    methods::FUNCTIONS,
    outside::FUNCTIONS,
    parse::FUNCTIONS,
    pattern::FUNCTIONS,
    refused::FUNCTIONS,
    spew::FUNCTIONS,
    text::FUNCTIONS,
    time::FUNCTIONS,
    toml::FUNCTIONS,
    vault::FUNCTIONS,
    yaml_write::FUNCTIONS,
];

static BY_NAME: LazyLock<HashMap<&'static str, Function>> = LazyLock::new(|| {
    let families = FAMILIES.iter().chain(sprig::FAMILIES);
    let mut all: HashMap<_, _> = families.copied().flatten().map(|one| (one.name, *one)).collect();
    for name in sprig::SAME_WITH_ERRORS {
        if let Some(same) = all.get(&*sprig::without_must(name)).copied() {
            all.insert(name, Function { name, ..same });
        }
    }
    all
});

/// The current name of a function that early consul-template releases called `name`.
pub(crate) fn successor(name: &str) -> Option<&'static str> {
    match name {
        "key_exists" => Some("keyExists"),
        "key_or_default" => Some("keyOrDefault"),
        _ => None,
    }
}

/// Looks up a function by its current or former name.
pub(crate) fn find(name: &str) -> Option<&'static Function> {
    BY_NAME.get(successor(name).unwrap_or(name))
}

pub(crate) fn all() -> impl Iterator<Item = &'static Function> {
    BY_NAME.values()
}
