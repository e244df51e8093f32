//! Escapes in URLs, as in Go's `net/url`.

use std::fmt::Write as _;

/// As a part of a query string: a blank becomes `+`.
pub(super) fn escape_query(text: &[u8]) -> String {
    escape(text, "-_.~", true)
}

/// All but letters, digits and the characters in `plain` becomes `%XX`.
pub(super) fn escape(text: &[u8], plain: &str, plus: bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text {
        match byte {
            b' ' if plus => escaped.push('+'),
            byte if byte.is_ascii_alphanumeric() || plain.as_bytes().contains(byte) => {
                escaped.push(char::from(*byte));
            }
            byte => {
                // Writing to a String cannot fail.
                let _infallible = write!(escaped, "%{byte:02X}");
            }
        }
    }
    escaped
}
