//! Quotes words for the remote shell. SSH sends a single command line, which the user's shell parses.

/// Puts a word in single quotes if a shell would change it.
pub fn quote(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:@%+,=".contains(&byte);
    if !word.is_empty() && !word.starts_with('=') && word.bytes().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Joins words into a command line that works in any login shell. Inside quotes, tcsh rejects line breaks and
/// expands `!`, and fish removes backslashes. A line with those characters is therefore sent encoded, for sh
/// to decode and run.
pub fn command_line<Word: AsRef<str>>(words: &[Word]) -> String {
    let line = words.iter().map(|word| quote(word.as_ref())).collect::<Vec<_>>().join(" ");
    if !words.iter().any(|word| word.as_ref().contains(['\n', '!', '\\'])) {
        return line;
    }
    let encode = |letter: char| match letter {
        '\n' | '!' | '\\' | '\'' => format!(r"\0{:03o}", u32::from(letter)),
        _ => letter.to_string(),
    };
    let encoded: String = line.chars().map(encode).collect();
    format!("sh -c 'eval \"exec $(printf %b \"$0\")\"' '{encoded}'")
}

#[cfg(test)]
mod tests {
    use super::{command_line, quote};

    #[test]
    fn a_shell_reads_a_quoted_word_unchanged() {
        for (word, quoted) in [
            ("web@1.service", "web@1.service"),
            ("", "''"),
            ("a b", "'a b'"),
            ("$(reboot)", "'$(reboot)'"),
            ("it's", r"'it'\''s'"),
            ("a\\x2d.mount", r"'a\x2d.mount'"),
            ("=ls", "'=ls'"),
            ("*", "'*'"),
        ] {
            assert_eq!(quote(word), quoted);
        }
        assert_eq!(command_line(&["cat", "--", "a;b"]), "cat -- 'a;b'");
    }
}
