//! The option `redirect=CODE,URL`.

use std::fmt;

const URL_BYTES_MAX: usize = 1024;
const HOST: &str = "$host";
const PATH: &str = "$path";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Redirect {
    pub(super) status: u16,
    url: String,
}

impl Redirect {
    pub(super) fn parse(value: &str) -> Result<Self, String> {
        let (status, url) = value.split_once(',').unwrap_or_default();
        let status = status.parse().ok().filter(|status| (300..400).contains(status));
        let status = status.ok_or("`redirect=` takes a status from 300 to 399, a comma and a URL")?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/?#[]@!$&()*+,;=%".contains(&byte);
        if url.len() > URL_BYTES_MAX || !url.bytes().all(is_allowed) {
            return Err(format!(
                "the URL of `redirect=` may have at most {URL_BYTES_MAX} characters, and quotes and other special \
                 characters must be percent-encoded"
            ));
        }
        let (start, end) = url.split_once(PATH).unwrap_or((url, ""));
        // If only slashes preceded `$path`, the request's path could name the host of the new URL.
        let start = if start == url { url } else { start.trim_end_matches('/') };
        if !["http://", "https://", "/"].iter().any(|prefix| start.starts_with(prefix)) {
            return Err(
                "the URL of `redirect=` must begin with `http://HOST`, `https://HOST` or a fixed path"
                    .to_owned(),
            );
        }
        if !(end.is_empty() || end.starts_with('?')) || end.contains(PATH) {
            return Err("only a query may follow `$path` in the URL of `redirect=`".to_owned());
        }
        Ok(Self { status, url: url.to_owned() })
    }

    /// The `Location` header as one of HAProxy's format strings. As in Fabio, `$path` includes the request's
    /// query unless the URL has its own.
    pub(super) fn location(&self) -> String {
        let path = if self.url.contains('?') { "%[path]" } else { "%[pathq]" };
        self.url
            .replace('%', "%%")
            .replace("/$path", PATH)
            .replace(PATH, path)
            .replace(HOST, "%[req.hdr(host)]")
    }
}

impl fmt::Display for Redirect {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "redirect={},{}", self.status, self.url)
    }
}
