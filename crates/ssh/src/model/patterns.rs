//! Matches host names against OpenSSH's patterns (`ssh_config(5)`).

/// Whether `name` matches a list of patterns. A pattern that starts with `!` excludes it.
pub fn is_listed<'a>(patterns: impl Iterator<Item = &'a str>, name: &str) -> bool {
    let mut found = false;
    for pattern in patterns {
        match pattern.strip_prefix('!') {
            Some(pattern) if wildcard(pattern, name) => return false,
            None if wildcard(pattern, name) => found = true,
            _ => {}
        }
    }
    found
}

/// Matches `*` and `?` as in OpenSSH's patterns, ignoring case.
pub(super) fn wildcard(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (pattern.as_bytes(), name.as_bytes());
    let (mut at, mut back) = ((0, 0), None);
    loop {
        match pattern.get(at.0) {
            Some(b'*') => {
                back = Some((at.0 + 1, at.1));
                at.0 += 1;
                continue;
            }
            Some(b'?') if at.1 < name.len() => {
                at = (at.0 + 1, at.1 + 1);
                continue;
            }
            Some(byte) if name.get(at.1).is_some_and(|other| other.eq_ignore_ascii_case(byte)) => {
                at = (at.0 + 1, at.1 + 1);
                continue;
            }
            None if at.1 == name.len() => return true,
            _ => {}
        }
        // No match: let the last `*` match one more character.
        match back {
            Some((star, begin)) if begin < name.len() => {
                back = Some((star, begin + 1));
                at = (star, begin + 1);
            }
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_listed;

    #[test]
    fn names_match_patterns_unless_one_excludes_them() {
        for (patterns, name, want) in [
            ("host-1", "HOST-1", true),
            ("h?st-*", "host-1", true),
            ("*", "", true),
            ("*a*b", "xaybzb", true),
            ("host-*,!host-2", "host-1", true),
            ("host-*,!host-2", "host-2", false),
            ("!host-2", "host-1", false),
            ("10.0.0.*", "10.0.1.1", false),
        ] {
            assert_eq!(is_listed(patterns.split(','), name), want, "{patterns} {name}");
        }
    }
}
