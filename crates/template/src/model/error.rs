//! Where a template is wrong, and why.

use std::collections::BTreeSet;
use std::fmt;

use super::Question;

/// When the mistake was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// While the template was read: it can never work.
    Parse,
    /// While it was filled.
    Execute,
}

/// A mistake in a template, or a function that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemplateError {
    /// When it was found.
    pub phase: Phase,
    /// The name that the template was given.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The part of the template that was at work, as Go writes it; empty while it is read.
    pub context: String,
    /// The cause, with the function's name.
    pub message: String,
    /// What was asked and not known yet: the failure may be over when it is.
    pub missing: BTreeSet<Question>,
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

/// The line and the column, from 1, of the byte `at`.
pub(super) fn position(text: &[u8], at: usize) -> (usize, usize) {
    let before = &text[..at.min(text.len())];
    let start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
    let line = before.split(|byte| *byte == b'\n').count();
    (line, 1 + String::from_utf8_lossy(&before[start..]).chars().count())
}
