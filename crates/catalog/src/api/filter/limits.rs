//! Limits on the size of a filter, and on the work of applying it to the rows of one response.

use corediscover_base::regexp;

/// Maximum filter length in bytes.
pub(super) const BYTES_MAX: usize = 32 * 1024;
/// Maximum number of comparisons in a filter. A chain of `and` or `or` uses one stack frame per comparison.
pub(super) const COMPARISONS_MAX: usize = 512;
/// Maximum number of `matches` operators in a filter.
pub(super) const REGEXES_MAX: usize = 32;
/// Largest compiled regular expression in bytes.
pub(super) const REGEX_BYTES_MAX: usize = 256 * 1024;
/// Maximum nesting depth of parentheses and `not`. Each level uses stack space.
pub(super) const DEPTH_MAX: usize = 64;
/// Maximum number of evaluation steps for one response. A step is the cost of comparing one byte, about a
/// nanosecond.
const STEPS_MAX: u64 = 2_000_000_000;
/// The cost in steps of visiting one field or list element.
pub(super) const VISIT_STEPS: u64 = 32;

/// The limit that a filter exceeds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The filter is too long.
    #[error("a filter is limited to {BYTES_MAX} bytes; split it over several requests")]
    Bytes,
    /// The filter has too many comparisons.
    #[error("a filter is limited to {COMPARISONS_MAX} comparisons; split it over several requests")]
    Comparisons,
    /// The filter has too many regular expressions.
    #[error("a filter is limited to {REGEXES_MAX} `matches` operators; combine the expressions with |")]
    Regexes,
    /// The filter nests too deeply.
    #[error("a filter is limited to {DEPTH_MAX} levels of parentheses and `not`; flatten it")]
    Depth,
    /// The filter's regular expressions are too expensive.
    #[error(transparent)]
    Regex(#[from] regexp::LimitError),
    /// Applying the filter to all rows takes too many steps.
    #[error(
        "a filter is limited to {STEPS_MAX} steps per response (roughly the filter's size times the bytes it \
         compares); use fewer comparisons or shorter regular expressions, or put a selective comparison first"
    )]
    Steps,
}

/// The work that a filter has done for one response. It counts steps instead of time, so that the limit does
/// not depend on machine load.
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
    /// Fails if the limit was exceeded, in which case some rows were not evaluated.
    pub fn check(&self) -> Result<(), LimitError> {
        if self.steps > STEPS_MAX { Err(LimitError::Steps) } else { Ok(()) }
    }
}
