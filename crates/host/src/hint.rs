//! Errors with a hint on what the user can do.
//!
//! A hint is a context layer of an [`anyhow::Error`]. `cli::output` prints it last, as `hint: …`.

use std::fmt;

/// Prefix of a hint in an error chain.
pub const HINT_PREFIX: &str = "hint: ";

/// One sentence of advice in an error chain.
#[derive(Debug)]
struct Hint(String);

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{HINT_PREFIX}{}", self.0)
    }
}

/// Adds a hint to an error.
pub trait WithHint<T> {
    /// Adds `advice` (such as "use `--base` to choose other addresses") if this is an error.
    fn hint(self, advice: impl fmt::Display) -> anyhow::Result<T>;
}

impl<T, E: Into<anyhow::Error>> WithHint<T> for Result<T, E> {
    fn hint(self, advice: impl fmt::Display) -> anyhow::Result<T> {
        self.map_err(|error| advise(error.into(), advice))
    }
}

/// Creates an error with a hint: `fault("…", "…")`.
pub fn fault(message: impl fmt::Display, advice: impl fmt::Display) -> anyhow::Error {
    advise(anyhow::anyhow!("{message}"), advice)
}

/// Adds a hint to an error.
pub fn advise(error: anyhow::Error, advice: impl fmt::Display) -> anyhow::Error {
    error.context(Hint(advice.to_string()))
}

/// Adds a hint unless the error already has one.
pub fn advise_if_none(error: anyhow::Error, advice: impl fmt::Display) -> anyhow::Error {
    let advised = error.chain().any(|cause| cause.to_string().starts_with(HINT_PREFIX));
    if advised { error } else { advise(error, advice) }
}

/// The messages of an error chain, without those that only name a layer of the HTTP library. The root cause is always kept.
fn messages(error: &anyhow::Error) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for cause in error.chain() {
        let message = cause.to_string();
        if cause.source().is_none() || !kept.last().is_some_and(|previous| is_http_layer(&message, previous))
        {
            kept.push(message);
        }
    }
    kept
}

/// Whether a message of reqwest or hyper adds nothing to the previous one. A URL is needed unless its server was named.
fn is_http_layer(message: &str, previous: &str) -> bool {
    match message.strip_prefix("error sending request for url (") {
        Some(url) => url.split('/').nth(2).is_some_and(|server| previous.ends_with(server)),
        None => {
            matches!(message, "client error (Connect)" | "client error (SendRequest)" | "tcp connect error")
        }
    }
}

/// The error and its causes on one line, without hints; for machine-readable output.
pub fn causes(error: &anyhow::Error) -> String {
    let texts = messages(error).into_iter().filter(|text| !text.starts_with(HINT_PREFIX));
    texts.collect::<Vec<_>>().join(": ")
}

/// The error and its causes on one line, and the hint on a second line. For responses that clients show to
/// users.
pub fn answer(error: &anyhow::Error) -> String {
    let advice = error.chain().map(ToString::to_string).find(|text| text.starts_with(HINT_PREFIX));
    let mut text = causes(error).trim_end().to_owned();
    if let Some(advice) = advice {
        text.push('\n');
        text.push_str(&advice);
    }
    text
}

/// Splits the output of [`answer`] into error and hint.
pub fn split_answer(text: &str) -> (&str, Option<&str>) {
    let start = format!("\n{HINT_PREFIX}");
    text.split_once(&start).map_or((text, None), |(error, advice)| (error, Some(advice)))
}

/// The error as it is shown to users: `error: …`, one line ` -> cause` for each cause, then `hint: …`. A cause is
/// left out if the line before already ends with its text. Consul's own messages (`Error! No key…`, `Error reloading: …`,
/// `Failed to create new token: …`) get no `error:` prefix, because scripts compare the whole line.
pub fn report(error: &anyhow::Error) -> String {
    let texts = messages(error);
    let (hints, mut causes): (Vec<_>, Vec<_>) =
        texts.into_iter().partition(|text| text.starts_with(HINT_PREFIX));
    causes.dedup_by(|cause, before| before.ends_with(cause.as_str()));
    let mut lines = Vec::new();
    for (position, cause) in causes.iter().enumerate() {
        let has_prefix = ["Error ", "Error!", "Failed "].iter().any(|begin| cause.starts_with(begin));
        lines.push(match position {
            0 if has_prefix => cause.clone(),
            0 => format!("error: {cause}"),
            _ => format!(" -> {cause}"),
        });
    }
    lines.extend(hints);
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::{WithHint as _, advise_if_none, fault, report};

    #[test]
    fn report_lists_the_error_then_its_causes_then_the_hint() {
        let result: Result<(), std::io::Error> = Err(std::io::Error::other("address in use"));
        let error = result.hint("stop the other agent").context("cannot listen on 8500").unwrap_err();
        assert_eq!(
            report(&error),
            "error: cannot listen on 8500\n -> address in use\nhint: stop the other agent"
        );
        assert_eq!(report(&fault("bad", "good")), "error: bad\nhint: good");
        assert_eq!(
            report(&fault("Error! Missing KEY argument", "good")),
            "Error! Missing KEY argument\nhint: good"
        );
        assert_eq!(
            report(&anyhow::anyhow!("Failed to create new token: no")),
            "Failed to create new token: no"
        );
    }

    #[test]
    fn a_report_keeps_the_url_only_if_the_server_was_not_named() {
        let request = "error sending request for url (http://a:1/v1)";
        let failed = |context: &'static str| {
            report(&anyhow::anyhow!("refused").context("tcp connect error").context(request).context(context))
        };
        assert_eq!(failed("cannot reach a:1"), "error: cannot reach a:1\n -> refused");
        assert_eq!(failed("cannot read"), format!("error: cannot read\n -> {request}\n -> refused"));
    }

    #[test]
    fn a_report_omits_repeated_causes_and_has_one_hint() {
        let error = anyhow::anyhow!("no such key").context("cannot read: no such key").context("failed");
        assert_eq!(report(&error), "error: failed\n -> cannot read: no such key");
        let error = advise_if_none(advise_if_none(error, "first"), "second");
        assert_eq!(report(&error), "error: failed\n -> cannot read: no such key\nhint: first");
    }
}
