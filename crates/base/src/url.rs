//! Percent-encoding for the parts of a URL.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode, utf8_percent_encode};

/// All characters except the unreserved ones (RFC 3986 §2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes `text` as one element of a path: everything but unreserved characters (RFC 3986 §2.3).
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Percent-encodes a name or value of a query string like Go's `url.QueryEscape`: a space becomes `+`.
pub fn escape_query(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).to_string().replace("%20", "+")
}

/// Decodes percent-encoding. Returns `None` for an invalid escape, or if the result is not UTF-8.
pub fn unescape(text: &str) -> Option<Cow<'_, str>> {
    if find_invalid_escape(text).is_some() {
        return None;
    }
    percent_decode_str(text).decode_utf8().ok()
}

/// The offset of the first `%` that is not followed by two hexadecimal digits. Go rejects such input, whereas
/// `percent_encoding` passes it through.
pub fn find_invalid_escape(text: &str) -> Option<usize> {
    text.match_indices('%').map(|(at, _)| at).find(|at| {
        let digits = text.as_bytes().get(at + 1..at + 3);
        !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    })
}

#[cfg(test)]
mod tests {
    use super::{escape, escape_query, unescape};

    #[test]
    fn only_a_space_becomes_a_plus_sign_in_a_query() {
        assert_eq!(escape_query(b"a b+%20-._~*\xff"), "a+b%2B%2520-._~%2A%FF");
    }

    #[test]
    fn unescape_rejects_invalid_escapes_and_invalid_utf8() {
        assert_eq!(unescape("a%2fb+%C3%BC%2520").as_deref(), Some("a/b+ü%20"));
        for text in ["%", "a%2", "%zz", "%+1", "%%20", "%aü", "%ff"] {
            assert_eq!(unescape(text), None, "{text}");
        }
    }

    #[test]
    fn path_elements_are_escaped() {
        assert_eq!(escape("core-01:nginx:80"), "core-01%3Anginx%3A80");
        assert_eq!(escape("a/b c?ü"), "a%2Fb%20c%3F%C3%BC");
    }
}
