//! Wall-clock time limits. Only `make soak` enforces them, because a busy machine can exceed any limit.

use std::time::Duration;

/// Whether the tests run under `make soak`, which sets `COREDISCOVER_SOAK_MINUTES`.
pub(crate) fn is_on() -> bool {
    std::env::var_os("COREDISCOVER_SOAK_MINUTES").is_some()
}

/// Under `make soak`, fails if `what` took longer than `bound`. Otherwise it checks nothing.
#[track_caller]
pub(crate) fn at_most(what: &str, took: Duration, bound: Duration) {
    assert!(!is_on() || took <= bound, "{what} took {took:?}; the limit is {bound:?}");
}
