//! `?cached` and the `Cache-Control` header, which limit the age of a response served from the local replica.

use std::time::Duration;

use super::error::HttpError;
use super::request::Request;

/// The client's limits on the age of a cached response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheControl {
    /// `None` for any age.
    max_age: Option<Duration>,
    /// The maximum age that is acceptable when the leader is unreachable.
    stale_if_error: Duration,
}

impl CacheControl {
    /// Parses the header as Consul does. Returns `None` if a duration is not a valid number of seconds.
    fn parse(text: &str) -> Option<Self> {
        let mut control = Self { max_age: None, stale_if_error: Duration::ZERO };
        for directive in text.split(',') {
            let directive = directive.trim().to_ascii_lowercase();
            let seconds = |text: &str| text.trim().parse().ok().map(Duration::from_secs);
            if directive == "must-revalidate" {
                control.max_age = Some(Duration::ZERO);
            } else if let Some(text) = directive.strip_prefix("max-age=") {
                let age = seconds(text)?;
                control.max_age = Some(control.max_age.map_or(age, |other| other.min(age)));
            } else if let Some(text) = directive.strip_prefix("stale-if-error=") {
                control.stale_if_error = seconds(text)?;
            }
        }
        Some(control)
    }

    /// Whether data of this age is acceptable. Always false for a replica that has never been in contact with
    /// a leader.
    pub(crate) fn takes(&self, age: Duration) -> bool {
        age < NEVER && self.max_age.is_none_or(|max| age < max)
    }

    /// Like [`CacheControl::takes`], for use after the request to the leader failed.
    pub(crate) fn takes_after_error(&self, age: Duration) -> bool {
        age < NEVER && age <= self.stale_if_error
    }
}

/// An age that exceeds any agent's uptime. A replica that has never been in contact with a leader reports a
/// greater age.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// The source of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The local replica, with the time since it was last in sync with the leader.
    Copy(Duration),
    /// The leader was queried, or the request blocked for a change.
    Fetched,
}

impl Request {
    /// The cache limits of a `?cached` request; `None` without `?cached`.
    pub(crate) fn cached(&self) -> Result<Option<CacheControl>, HttpError> {
        if !self.query.has("cached") {
            return Ok(None);
        }
        if self.query.has("consistent") {
            let text = "Cannot specify ?cached with ?consistent, conflicting semantics.";
            return Err(HttpError::invalid(text));
        }
        let control = CacheControl::parse(&self.cache_control);
        control.map(Some).ok_or_else(|| HttpError::invalid("Invalid Cache-Control header."))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::CacheControl;

    #[test]
    fn applies_max_age_must_revalidate_and_stale_if_error() {
        let seconds = Duration::from_secs;
        for (text, taken, refused, after_error) in [
            ("", 1_000_000, None, 0),
            ("no-transform", 1_000_000, None, 0),
            ("max-age=30", 29, Some(30), 0),
            ("max-age=0", 0, Some(0), 0),
            ("Max-Age=30, must-revalidate", 0, Some(0), 0),
            ("max-age=30, stale-if-error=60", 29, Some(30), 60),
        ] {
            let control = CacheControl::parse(text).unwrap();
            assert_eq!(control.takes(seconds(taken)), refused != Some(0), "{text}");
            assert!(refused.is_none_or(|age| !control.takes(seconds(age))), "{text}");
            assert!(control.takes_after_error(seconds(after_error)), "{text}");
            assert!(!control.takes_after_error(seconds(after_error + 1)), "{text}");
            assert!(!control.takes(Duration::MAX), "{text}: there was never a leader");
        }
        assert_eq!(CacheControl::parse("max-age=soon"), None);
        assert_eq!(CacheControl::parse("stale-if-error=-1"), None);
    }
}
