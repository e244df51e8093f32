//! Upper bounds on wall-clock time. They depend on the load of the machine, so only `make soak` checks them.

use std::time::Duration;

/// Whether the tests run under `make soak`, which sets `COREDISCOVER_SOAK_MINUTES`.
pub fn is_on() -> bool {
    std::env::var_os("COREDISCOVER_SOAK_MINUTES").is_some()
}

/// Under `make soak`, asserts that `what` took no longer than `bound`. Otherwise it checks nothing.
#[track_caller]
pub fn at_most(what: &str, took: Duration, bound: Duration) {
    assert!(!is_on() || took <= bound, "{what} took {took:?}, and the bound is {bound:?}");
}
