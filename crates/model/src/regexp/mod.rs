//! Regular expressions that users give, with Go's error texts.

mod budget;

use regex::{Regex, RegexBuilder};

pub use self::budget::{Bounded, Budget, LimitError};

/// Largest compiled expression in bytes. Agents evaluate those that others send them.
pub const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Compiles a regular expression. One from a request must pass a [`Budget`] first.
///
/// # Errors
/// What Go says about an invalid one; for rare mistakes, what the crate `regex` says.
pub fn compile(text: &str) -> Result<Regex, String> {
    let compiled = RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build();
    compiled.map_err(|error| format!("error parsing regexp: {}", reason(text, &error.to_string())))
}

/// `told` has the expression, a line that marks the mistake, and the cause after `error: `.
fn reason(text: &str, told: &str) -> String {
    /// Before the expression and the mark.
    const INDENTATION: usize = 4;
    let last = told.lines().last().unwrap_or_default();
    let cause = last.strip_prefix("error: ").unwrap_or(last);
    let mark = told.lines().nth(2).and_then(|line| line.chars().position(|one| one == '^'));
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
    fn invalid_expressions_are_refused_in_gos_words() {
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
