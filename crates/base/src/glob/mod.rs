//! Matches names against shell-like patterns, with the rules of Go's `path.Match`.

pub mod names;

/// An element of a pattern.
enum Part {
    /// Any number of characters.
    Star,
    /// A single character.
    Any,
    /// This character.
    One(char),
    /// A character within these ranges, or outside of them if negated.
    Class { negated: bool, ranges: Vec<(char, char)> },
}

impl Part {
    fn takes(&self, character: char) -> bool {
        match self {
            Self::Star => false,
            Self::Any => character != '/',
            Self::One(one) => *one == character,
            Self::Class { negated, ranges } => {
                ranges.iter().any(|(low, high)| (*low..=*high).contains(&character)) != *negated
            }
        }
    }
}

/// Matches a pattern as Go's `path.Match`: `*`, `?`, `[a-z]`, `[^a]`, `\x`. An invalid pattern matches nothing.
pub fn glob(pattern: &str, name: &str) -> bool {
    // The scheduler compares many names, and most of them differ from the pattern's literal prefix.
    let literal = pattern.bytes().take_while(|byte| !b"*?[\\".contains(byte));
    if literal.zip(name.bytes()).any(|(wanted, found)| wanted != found) {
        return false;
    }
    let Some(parts) = parse_pattern(pattern) else { return false };
    let name: Vec<char> = name.chars().collect();
    let (mut part, mut at) = (0, 0);
    // The position of the last star in the pattern, and the position in `name` at which its match ends. After
    // a mismatch, it is enough to backtrack to this star and let it match one more character.
    let mut star: Option<(usize, usize)> = None;
    loop {
        match (parts.get(part), name.get(at)) {
            (None, None) => return true,
            (Some(Part::Star), _) => {
                star = Some((part, at));
                part += 1;
            }
            (Some(wanted), Some(character)) if wanted.takes(*character) => {
                part += 1;
                at += 1;
            }
            _ => match star {
                Some((stands, taken)) if name.get(taken).is_some_and(|character| *character != '/') => {
                    star = Some((stands, taken + 1));
                    part = stands + 1;
                    at = taken + 1;
                }
                _ => return false,
            },
        }
    }
}

/// Whether `pattern` is valid for [`glob()`].
pub fn is_pattern(pattern: &str) -> bool {
    parse_pattern(pattern).is_some()
}

fn parse_pattern(pattern: &str) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        parts.push(match character {
            '*' => Part::Star,
            '?' => Part::Any,
            '\\' => Part::One(rest.next()?),
            '[' => {
                let negated = rest.next_if_eq(&'^').is_some();
                let mut ranges = Vec::new();
                while ranges.is_empty() || rest.next_if_eq(&']').is_none() {
                    let low = class_character(rest.next()?, &mut rest)?;
                    let high = match rest.next_if_eq(&'-') {
                        Some(_) => class_character(rest.next()?, &mut rest)?,
                        None => low,
                    };
                    ranges.push((low, high));
                }
                Part::Class { negated, ranges }
            }
            one => Part::One(one),
        });
    }
    Some(parts)
}

fn class_character(character: char, rest: &mut impl Iterator<Item = char>) -> Option<char> {
    match character {
        '-' | ']' => None,
        '\\' => rest.next(),
        one => Some(one),
    }
}

#[cfg(test)]
mod tests {
    use super::{glob, is_pattern};

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, name, want) in [
            ("web@*.service", "web@1.service", true),
            ("web@*.service", "web.service", false),
            ("web.?ervice", "web.service", true),
            ("[a-c]*", "b.service", true),
            ("[^a-c]*", "b.service", false),
            ("[ab]", "b", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("[a", "a", false),
            ("a\\", "a\\", false),
            ("*a*b*.service", "xaxxab.service", true),
            ("*a*b*.service", "xaxx.service", false),
            ("[a\\-]", "-", true),
            ("[-a]", "a", false),
            ("a*", "a/b", false),
            ("*", "", true),
            ("", "", true),
        ] {
            assert_eq!(glob(pattern, name), want, "{pattern} {name}");
        }
        assert!(is_pattern("[a]") && !is_pattern("[a"));
    }
}
