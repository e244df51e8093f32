//! `?cached` and the header field `Cache-Control`: how old an answer from this agent's own copy may be.

use std::time::Duration;

use super::error::HttpError;
use super::request::Request;

/// Which cached answers a client takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CacheControl {
    /// `None` for any age.
    max_age: Option<Duration>,
    /// Greater age that will do when the leader cannot be asked.
    stale_if_error: Duration,
}

impl CacheControl {
    /// Parses the header field as Consul does; `None` if a number of seconds is none.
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

    /// Whether what is this old will do. Without any contact to a leader there is nothing to answer with.
    pub(super) fn takes(&self, age: Duration) -> bool {
        age < NEVER && self.max_age.is_none_or(|max| age < max)
    }

    /// As [`CacheControl::takes`], after the leader did not answer.
    pub(super) fn takes_after_error(&self, age: Duration) -> bool {
        age < NEVER && age <= self.stale_if_error
    }
}

/// Longer than any agent runs; the age of a copy that was never filled is greater.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// Where an answer came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// From this agent's copy, which was in agreement with the leader so long ago.
    Copy(Duration),
    /// The leader was asked, or a change was waited for.
    Fetched,
}

impl Request {
    /// What the client allows with `?cached`; `None` if it does not ask for a cached answer.
    pub(super) fn cached(&self) -> Result<Option<CacheControl>, HttpError> {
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
    fn an_answer_may_be_as_old_as_the_client_says() {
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
