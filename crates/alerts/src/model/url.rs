//! Validates the URL of a webhook or heartbeat. Every part of it may be secret, so no error quotes it.

use corediscover_base::secret::Secret;
use corediscover_catalog::alerts::Format;
use url::Url;

pub const BYTES_MAX: usize = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalid {
    TooLong,
    Whitespace,
    NotHttp,
}

impl std::fmt::Display for Invalid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TooLong => write!(f, "a URL may have at most {BYTES_MAX} bytes"),
            Self::Whitespace => f.write_str("a URL must be one line without spaces"),
            Self::NotHttp => f.write_str("a URL must have the form https://HOST/PATH or http://HOST/PATH"),
        }
    }
}

impl std::error::Error for Invalid {}

pub fn parse(secret: &Secret) -> Result<Url, Invalid> {
    let text = secret.expose();
    if text.len() > BYTES_MAX {
        return Err(Invalid::TooLong);
    }
    // The parser would silently join two lines.
    if text.chars().any(|character| character.is_whitespace() || character.is_control()) {
        return Err(Invalid::Whitespace);
    }
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https")).ok_or(Invalid::NotHttp)
}

/// The format of a well-known service.
pub fn format_of(secret: &Secret) -> Option<Format> {
    match parse(secret).ok()?.host_str()? {
        "hooks.slack.com" => Some(Format::Slack),
        "ntfy.sh" => Some(Format::Ntfy),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Format, Invalid, format_of, parse};

    #[test]
    fn only_a_single_http_url_is_accepted() {
        let long = format!("https://a.test/{}", "x".repeat(BYTES_MAX));
        for (text, expected) in [
            ("https://user:pass@a.test/x?y=z", None),
            ("", Some(Invalid::NotHttp)),
            ("a.test/x", Some(Invalid::NotHttp)),
            ("ftp://a.test/x", Some(Invalid::NotHttp)),
            ("https://a.test/\nhttps://b.test/", Some(Invalid::Whitespace)),
            (&long, Some(Invalid::TooLong)),
        ] {
            assert_eq!(parse(&text.into()).err(), expected, "{text}");
        }
    }

    #[test]
    fn format_is_recognised_by_the_host_alone() {
        let urls = ["https://hooks.slack.com/services/x", "https://ntfy.sh/x", "https://a.test/ntfy.sh"];
        assert_eq!(urls.map(|url| format_of(&url.into())), [Some(Format::Slack), Some(Format::Ntfy), None]);
    }
}
