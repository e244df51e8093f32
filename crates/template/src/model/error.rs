//! Template errors and their source positions.

use std::collections::BTreeSet;
use std::fmt;

use super::Question;

/// The end of every message about a limit on the work of a render.
pub(super) const LIMIT_ADVICE: &str = "; check the values that control the template's loops and repetitions";

/// The phase in which an error occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// While parsing. Unlike a rendering error, this cannot be resolved by new data.
    Parse,
    /// While rendering.
    Execute,
}

/// An error in a template, or a failed function call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemplateError {
    pub phase: Phase,
    /// The template's name, usually the path of its file.
    pub file: String,
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    /// The template node being evaluated, formatted as Go does. Empty for parse errors.
    pub context: String,
    /// The error message, including the name of the function that failed, if any.
    pub message: String,
    /// Queries that had no result yet. The error may disappear once their results arrive.
    pub missing: BTreeSet<Question>,
}

impl TemplateError {
    /// Whether the render was stopped by a limit. The message identifies this, because nothing else passes through Tera and
    /// `executeTemplate`.
    pub(crate) fn exceeds_limit(&self) -> bool {
        self.message.ends_with(LIMIT_ADVICE)
    }

    /// Removes the details of a message that may quote a value. Searching it for secrets would miss transformed ones.
    pub(crate) fn without_values(mut self) -> Self {
        const HIDDEN: &str = "the details are hidden, because the template handles secrets";
        const ABOUT_TYPES: [&str; 7] = [
            "can't evaluate field",
            "nil pointer evaluating",
            "nil data; no entry",
            "map has no entry for key",
            "wrong type for value",
            "wrong number of args",
            "invalid value; expected",
        ];
        if let Some((before, _)) = self.context.split_once('=') {
            self.context = format!("{before}=…");
        }
        if !ABOUT_TYPES.iter().any(|start| self.message.starts_with(start)) {
            let call =
                self.message.split_inclusive(": ").next().filter(|call| call.starts_with("error calling "));
            let advice = if self.exceeds_limit() { LIMIT_ADVICE } else { "" };
            self.message = format!("{}{HIDDEN}{advice}", call.unwrap_or_default());
        }
        self
    }
}

impl std::error::Error for TemplateError {}

/// `in.ctmpl:2:4: at <parseInt "x">: error calling parseInt: …`
impl fmt::Display for TemplateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}: ", self.file, self.line, self.column)?;
        if !self.context.is_empty() {
            write!(f, "at <{}>: ", self.context)?;
        }
        f.write_str(&self.message)
    }
}

/// Returns the 1-based line and column of the byte offset `at`.
pub(super) fn position(text: &[u8], at: usize) -> (usize, usize) {
    let before = &text[..at.min(text.len())];
    let start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
    let line = before.split(|byte| *byte == b'\n').count();
    (line, 1 + String::from_utf8_lossy(&before[start..]).chars().count())
}
