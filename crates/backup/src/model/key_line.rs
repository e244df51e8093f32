//! Splits a line of `authorized_keys`, `allowed_signers` or a `.pub` file into its options and its SSH key.

/// The options that leave the key's owner with full access. `namespaces` is part of every signer's line.
const UNRESTRICTED: [&str; 3] = ["environment", "namespaces", "no-touch-required"];
/// The restricting options that have neither a value nor the prefix `no-`.
const RESTRICTING: [&str; 4] = ["cert-authority", "restrict", "touch-required", "verify-required"];

#[derive(Debug, PartialEq, Eq)]
pub struct KeyLine<'a> {
    /// The key's type, such as `ssh-ed25519`.
    pub kind: &'a str,
    /// The key in Base64.
    pub blob: &'a str,
    /// The name of the first option that restricts the key. Its value is left out, because a command can contain secrets.
    pub restriction: Option<&'a str>,
}

impl<'a> KeyLine<'a> {
    /// Returns `None` if the line has no SSH key.
    pub fn parse(line: &'a str) -> Option<Self> {
        let fields = split_unquoted(line, char::is_whitespace);
        let is_kind = |field: &str| ["ssh-", "ecdsa-", "sk-"].iter().any(|start| field.starts_with(start));
        // Every key begins with the length of its type's name, whose first three bytes are zero.
        let at = fields.windows(2).position(|pair| is_kind(pair[0]) && pair[1].starts_with("AAAA"))?;
        let mut options = fields[..at].iter().flat_map(|field| split_unquoted(field, |c| c == ','));
        Some(Self { kind: fields[at], blob: fields[at + 1], restriction: options.find_map(restriction) })
    }
}

/// Returns the name of a restricting option. Other words before the key are the principals of `allowed_signers`.
fn restriction(option: &str) -> Option<&str> {
    let name = option.split_once('=').map_or(option, |(name, _)| name);
    let lowercase = name.to_ascii_lowercase();
    let restricts = option.contains('=')
        || RESTRICTING.contains(&lowercase.as_str())
        || (lowercase.starts_with("no-") && !name.contains('@'))
        // The markers of `known_hosts`, such as `@revoked`.
        || name.starts_with('@');
    (restricts && !UNRESTRICTED.contains(&lowercase.as_str())).then_some(name)
}

/// Splits at the separators outside double quotes. As in sshd, `\"` does not end a quoted value.
fn split_unquoted(line: &str, is_separator: impl Fn(char) -> bool) -> Vec<&str> {
    let (mut is_quoted, mut previous) = (false, ' ');
    let fields = line.split(|character| {
        is_quoted ^= character == '"' && previous != '\\';
        previous = character;
        !is_quoted && is_separator(character)
    });
    fields.filter(|field| !field.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::KeyLine;

    #[test]
    fn restricting_options_are_distinguished_from_principals_and_harmless_options() {
        for (before, restriction) in [
            ("", None),
            ("alice", None),
            ("no-reply@example.com,ssh-admin namespaces=\"git,restrict\"", None),
            ("environment=\"A=b, restrict\",pty,no-touch-required", None),
            ("command=\"borg serve\"", Some("command")),
            ("pty,Command=\"echo \\\"a ssh-rsa AAAAother b\\\"\"", Some("Command")),
            ("restrict,pty", Some("restrict")),
            ("no-X11-forwarding", Some("no-X11-forwarding")),
            ("from=\"10.0.0.1,10.0.0.2\"", Some("from")),
            ("cert-authority", Some("cert-authority")),
            ("*@example.com cert-authority", Some("cert-authority")),
            ("alice valid-before=\"20200101\"", Some("valid-before")),
            ("@revoked *", Some("@revoked")),
        ] {
            let line = format!("{before}\tssh-ed25519 AAAAkey bob's \"command=x");
            let expected = KeyLine { kind: "ssh-ed25519", blob: "AAAAkey", restriction };
            assert_eq!(KeyLine::parse(&line), Some(expected), "{line}");
        }
    }

    #[test]
    fn keys_in_comments_and_quoted_values_are_ignored() {
        let line = KeyLine::parse("ecdsa-sha2-nistp256 AAAAkey replaces ssh-rsa AAAAold").unwrap();
        assert_eq!((line.kind, line.blob), ("ecdsa-sha2-nistp256", "AAAAkey"));
        assert_eq!(KeyLine::parse("command=\"unclosed ssh-ed25519 AAAAkey"), None);
    }
}
