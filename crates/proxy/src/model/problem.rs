//! The reasons why a service, an instance or a tag is not served.

use std::fmt;

use serde::Serialize;

/// The length at which a service's name is cut in reports, which repeat the name for each of its tags.
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ProblemKind {
    /// A restriction cannot be applied, so no route leads to the service.
    Closed,
    /// A tag or name takes requests from another service.
    HidesService,
    IgnoredTag,
    /// An instance has no usable address, or the service has no usable name.
    NotServed,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Problem<'a> {
    pub(super) kind: ProblemKind,
    pub(super) service: &'a str,
    /// Empty if no single tag is the cause.
    pub(super) tag: &'a str,
    pub(super) reason: String,
}

pub(super) fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// Writes the message for the log.
impl fmt::Display for Problem<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, service, tag, reason } = self;
        match kind {
            ProblemKind::Closed if tag.is_empty() => {
                write!(out, "the service {service:?} is closed on every route: {reason}")
            }
            ProblemKind::Closed => write!(
                out,
                "the service {service:?} is closed on every route until its tag {tag:?} is corrected or removed, \
                 because that restriction cannot be applied: {reason}"
            ),
            ProblemKind::IgnoredTag => write!(out, "the tag {tag:?} of {service:?} is not used: {reason}"),
            ProblemKind::HidesService => write!(out, "the service {service:?} hides another: {reason}"),
            ProblemKind::NotServed => out.write_str(reason),
        }
    }
}
