//! Compiles user-supplied regular expressions, with Go's error messages.

mod budget;

use regex::{Regex, RegexBuilder};

pub use self::budget::{Bounded, Budget, LimitError};

/// Maximum size of a compiled expression. Agents evaluate expressions that other agents send them.
pub const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Compiles a regular expression. An expression from a request must pass a [`Budget`] first.
///
/// # Errors
/// Returns Go's message for common syntax errors, and that of the `regex` crate for the rest.
pub fn compile(text: &str) -> Result<Regex, String> {
    let compiled = RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build();
    compiled.map_err(|error| format!("error parsing regexp: {}", reason(text, &error.to_string())))
}

/// Converts a `regex` error to Go's wording. `message` contains the expression, a line of `^` markers, and the
/// cause after `error: `.
fn reason(text: &str, message: &str) -> String {
    /// The indentation of the expression and the marker line.
    const INDENTATION: usize = 4;
    let last = message.lines().last().unwrap_or_default();
    let cause = last.strip_prefix("error: ").unwrap_or(last);
    let mark = message.lines().nth(2).and_then(|line| line.chars().position(|one| one == '^'));
    let from_mark = || text.chars().skip(mark.unwrap_or(0).saturating_sub(INDENTATION));
    match cause {
        "unclosed character class" => format!("missing closing ]: `{}`", from_mark().collect::<String>()),
        "unclosed group" => format!("missing closing ): `{text}`"),
        "unopened group" => format!("unexpected ): `{text}`"),
        "repetition operator missing expression" => {
            format!("missing argument to repetition operator: `{}`", from_mark().take(1).collect::<String>())
        }
        other => format!("{other}: `{text}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn invalid_expressions_get_gos_error_messages() {
        for (text, want) in [
            ("[", "missing closing ]: `[`"),
            ("web[a-", "missing closing ]: `[a-`"),
            ("(", "missing closing ): `(`"),
            ("a(b", "missing closing ): `a(b`"),
            ("a)", "unexpected ): `a)`"),
            ("*", "missing argument to repetition operator: `*`"),
        ] {
            assert_eq!(compile(text).unwrap_err(), format!("error parsing regexp: {want}"));
        }
        assert!(compile("(a{1000}){1000}").unwrap_err().contains("size limit"));
        assert!(compile("^web-[0-9]+$").unwrap().is_match("web-12"));
    }
}
