//! Shell quoting for commands that print `eval …` and are run as an unquoted `$(command)`.
//!
//! The shell splits the output at whitespace and expands globs. `eval` then joins the parts with single
//! spaces and parses the result as a command line. Quotes are therefore enough unless a word contains
//! consecutive spaces or a glob. Such words are printed as octal escapes for `printf`.

use std::fmt::Write as _;

/// Why a word cannot be quoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WordError {
    /// `$(…)` removes line breaks from the end of the output.
    #[error("it ends in a line break, which `$(…)` removes")]
    EndsInLineBreak,
    /// Process arguments cannot contain NUL.
    #[error("it contains a NUL byte, which is not possible in an argument")]
    Nul,
}

/// Quotes `word` so that `$(…)` and `eval` reproduce it exactly, in both dash and bash.
///
/// Words without special characters are returned unchanged.
///
/// # Errors
/// If `word` contains a NUL byte or ends with a newline.
pub fn eval_word(word: &str) -> Result<String, WordError> {
    if word.contains('\0') {
        return Err(WordError::Nul);
    }
    if !word.is_empty() && word.bytes().all(is_plain) {
        return Ok(word.to_owned());
    }
    if word.ends_with('\n') {
        return Err(WordError::EndsInLineBreak);
    }
    let survives_quotes = word.bytes().all(|byte| is_plain(byte) || b" ~{}!$&<>|;#^\"`".contains(&byte));
    if survives_quotes && !word.contains("  ") {
        return Ok(format!("'{word}'"));
    }
    Ok(format!("\"$(printf '{}')\"", printf_format(word)))
}

/// Characters that are never special in a shell.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_@%+=:,./-".contains(&byte)
}

fn printf_format(word: &str) -> String {
    let mut format = String::new();
    for (position, byte) in word.bytes().enumerate() {
        match byte {
            // printf would read a `-` at the start as an option.
            b'-' if position == 0 => format.push_str("\\055"),
            // Not `\045`, because dash replaces escapes before it looks for `%`.
            b'%' => format.push_str("%%"),
            byte if is_plain(byte) => format.push(char::from(byte)),
            byte => write!(format, "\\{byte:03o}").expect("writing into a String cannot fail"),
        }
    }
    format
}

#[cfg(test)]
mod tests {
    use super::{WordError, eval_word};

    #[track_caller]
    fn check(word: &str, printed: &str) {
        assert_eq!(eval_word(word).as_deref(), Ok(printed));
    }

    #[test]
    fn plain_words_are_unchanged() {
        check("-v", "-v");
        check("/mnt:/data", "/mnt:/data");
        check("A=b,c%d", "A=b,c%d");
    }

    #[test]
    fn quotes_words_with_shell_metacharacters() {
        check("", "''");
        check("A=b c", "'A=b c'");
        check("$HOME;`reboot`", "'$HOME;`reboot`'");
        check("~/data", "'~/data'");
    }

    #[test]
    fn words_with_double_spaces_patterns_or_quotes_become_escapes() {
        check("A=b  c", "\"$(printf 'A=b\\040\\040c')\"");
        check("-*50%", "\"$(printf '\\055\\05250%%')\"");
        check("$(x)", "\"$(printf '\\044\\050x\\051')\"");
        check("it's", "\"$(printf 'it\\047s')\"");
        check("a\nb", "\"$(printf 'a\\012b')\"");
        check("é", "\"$(printf '\\303\\251')\"");
    }

    #[test]
    fn rejects_trailing_newline_and_nul() {
        assert_eq!(eval_word("a\n"), Err(WordError::EndsInLineBreak));
        assert_eq!(eval_word("a\0b"), Err(WordError::Nul));
    }
}
