//! Lexer and parser for Go's `text/template` language.

mod expressions;
mod lexer;
pub(crate) mod nodes;
mod number;
mod parser;
pub(crate) mod quote;

pub(crate) use self::number::Number;
pub(crate) use self::parser::{Trees, parse};
