//! Limits on the size of a filter, and on the work of applying it to the rows of one response.

use crate::regexp;

/// Longest filter in bytes.
pub(super) const BYTES_MAX: usize = 32 * 1024;
/// Most comparisons in a filter. A chain of `and` or `or` uses one stack frame for each.
pub(super) const COMPARISONS_MAX: usize = 512;
/// Most `matches` operators in a filter.
pub(super) const REGEXES_MAX: usize = 32;
/// Largest compiled regular expression in bytes.
pub(super) const REGEX_BYTES_MAX: usize = 256 * 1024;
/// How deep parentheses and `not` may nest; each level costs stack.
pub(super) const DEPTH_MAX: usize = 64;
/// Most steps for one response. A step is the comparison of one byte, which takes about a nanosecond.
const STEPS_MAX: u64 = 2_000_000_000;
/// The steps for visiting one field or one element of a list.
pub(super) const VISIT_STEPS: u64 = 32;

/// The limit that a filter exceeds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// It is too long.
    #[error("a filter is limited to {BYTES_MAX} bytes; split it over several requests")]
    Bytes,
    /// It has too many comparisons.
    #[error("a filter is limited to {COMPARISONS_MAX} comparisons; split it over several requests")]
    Comparisons,
    /// It has too many regular expressions.
    #[error("a filter is limited to {REGEXES_MAX} `matches` operators; combine the expressions with |")]
    Regexes,
    /// It nests too deeply.
    #[error("a filter is limited to {DEPTH_MAX} levels of parentheses and `not`; flatten it")]
    Depth,
    /// Its regular expressions are too expensive.
    #[error(transparent)]
    Regex(#[from] regexp::LimitError),
    /// Applying it to all rows is too much work.
    #[error(
        "a filter is limited to {STEPS_MAX} steps for one response (its size times the bytes that it compares); use fewer \
         comparisons or shorter regular expressions, or put a selective comparison first"
    )]
    Steps,
}

/// The work that a filter has done for one response. It is counted and not timed, so that a busy machine refuses nothing more.
#[derive(Debug, Default)]
pub struct Work {
    steps: u64,
}

impl Work {
    /// Counts `steps` for each of `count` items, before the work is done.
    pub(super) fn add(&mut self, count: usize, steps: u64) -> Result<(), LimitError> {
        self.steps = self.steps.saturating_add(steps.saturating_mul(count as u64));
        self.check()
    }

    /// Checks that the work so far was within the limit.
    ///
    /// # Errors
    /// If it was not. Some rows were then not evaluated.
    pub fn check(&self) -> Result<(), LimitError> {
        if self.steps > STEPS_MAX { Err(LimitError::Steps) } else { Ok(()) }
    }
}
