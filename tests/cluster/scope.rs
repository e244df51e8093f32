//! Lets the gate run the core of a long scenario, while `make test-slow` runs all of it.

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The feature's main job, and the steps that protect data and access.
    Core,
    Full,
}
