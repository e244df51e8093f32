//! The functions of templates: one file for each family.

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
mod yaml;
mod yaml_text;
mod yaml_write;

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) use self::pattern::Patterns;
use super::run::Session;
use super::value::{Type, Value};

/// A result, or why there is none.
pub(crate) type Outcome = Result<Value, String>;

/// A function with its types: a template that passes others is wrong.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) takes: &'static [Type],
    /// The type of any number of further arguments.
    pub(crate) rest: Option<Type>,
    pub(crate) run: Run,
}

/// A function that is known, so that a template which does not reach it works, but that is refused where it is called.
pub(crate) const fn refused(name: &'static str, reason: &'static str) -> Function {
    Function { name, takes: &[], rest: Some(Type::Any), run: Run::Refused(reason) }
}

/// What a function does.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Run {
    /// Works on arguments that have the right number and types.
    Call(fn(&mut Session<'_>, &[Value]) -> Outcome),
    /// Evaluates its arguments up to the first one that is false.
    And,
    /// Up to the first one that is true.
    Or,
    /// Never runs, for this reason.
    Refused(&'static str),
}

/// A function with a fixed number of arguments.
pub(crate) const fn fixed(
    name: &'static str,
    takes: &'static [Type],
    run: fn(&mut Session<'_>, &[Value]) -> Outcome,
) -> Function {
    Function { name, takes, rest: None, run: Run::Call(run) }
}

/// A function with any number of arguments of the type `rest` at the end.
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

/// The function with this name.
pub(crate) fn find(name: &str) -> Option<&'static Function> {
    BY_NAME.get(name)
}

/// All functions.
pub(crate) fn all() -> impl Iterator<Item = &'static Function> {
    BY_NAME.values()
}
