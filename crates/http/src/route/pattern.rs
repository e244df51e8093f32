//! Matches request paths against the path of a route.

/// The prefix of every path.
pub(crate) const VERSION: &str = "/v1/";

/// A route's path, split at its parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pattern {
    /// The path between `/v1/` and the parameter.
    pub(crate) before: &'static str,
    /// The path after the parameter; `None` for a path without one.
    pub(crate) after: Option<&'static str>,
}

impl Pattern {
    pub(crate) const fn new(path: &'static str) -> Self {
        let (_, rest) = path.split_at(VERSION.len());
        let mut star = 0;
        while star < rest.len() && rest.as_bytes()[star] != b'*' {
            star += 1;
        }
        let (before, end) = rest.split_at(star);
        let after = if end.is_empty() { None } else { Some(end.split_at(1).1) };
        Self { before, after }
    }

    /// Matches a path without its `/v1/` prefix. Returns the parameter, which is empty if the route has none,
    /// or `None` if the path does not match.
    pub(crate) fn parameter<'a>(&self, rest: &'a str) -> Option<&'a str> {
        let parameter = rest.strip_prefix(self.before)?;
        match self.after {
            Some(after) => parameter.strip_suffix(after),
            None => parameter.is_empty().then_some(parameter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn parameter_may_be_in_the_middle_of_a_path() {
        let pattern = Pattern::new("/v1/a/*/run");
        assert_eq!(pattern.parameter("a/x/y/run"), Some("x/y"));
        assert_eq!(pattern.parameter("a/x/y"), None);
        assert_eq!(pattern.parameter("a/run"), None);
    }
}
