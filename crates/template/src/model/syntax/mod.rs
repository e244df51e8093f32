//! Reads templates in the language of Go's `text/template`.

mod expressions;
mod lexer;
pub(crate) mod nodes;
mod number;
mod parser;
pub(crate) mod quote;

pub(crate) use self::number::Number;
pub(crate) use self::parser::{Trees, parse};
