//! Tracks the template node being evaluated, for error messages.

use super::super::Options;
use super::super::syntax::nodes::{Call, Command, Operand, Pipe};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Place<'t> {
    /// Evaluation has not started.
    Start,
    Pipe(&'t Pipe),
    Command(&'t Command),
    Operand(&'t Operand),
    Template(&'t Call),
    /// A pipeline whose value is printed.
    Action(&'t Pipe),
}

impl Place<'_> {
    pub(super) fn at(self) -> usize {
        match self {
            Self::Start => 0,
            Self::Pipe(pipe) | Self::Action(pipe) => pipe.at,
            Self::Command(command) => command.at,
            Self::Operand(operand) => operand.at,
            Self::Template(call) => call.at,
        }
    }

    /// Formats the node as Go does.
    pub(super) fn text(self, options: &Options) -> String {
        let action = |inner: String| {
            let or = |own: &String, usual: &str| if own.is_empty() { usual.to_owned() } else { own.clone() };
            format!("{}{inner}{}", or(&options.left_delimiter, "{{"), or(&options.right_delimiter, "}}"))
        };
        match self {
            Self::Start => String::new(),
            Self::Pipe(pipe) => pipe.to_string(),
            Self::Command(command) => command.to_string(),
            Self::Operand(operand) => operand.term.to_string(),
            Self::Template(call) => action(call.to_string()),
            Self::Action(pipe) => action(pipe.to_string()),
        }
    }
}
