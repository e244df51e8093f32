//! Regular expressions in Go's syntax.

use std::collections::HashMap;

use corediscover_base::regexp;
use regex::Regex;

use super::super::value::{Type, Value};
use super::{Function, fixed};

const STRING: Type = Type::String;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("regexMatch", &[STRING, STRING], |session, values| {
        let [Value::Text(pattern), Value::Text(text)] = values else { return Ok(Value::Nothing) };
        Ok(Value::Bool(session.patterns.get(&pattern.lossy())?.is_match(&text.lossy())))
    }),
    fixed("regexReplaceAll", &[STRING, STRING, STRING], |session, values| {
        let [Value::Text(pattern), Value::Text(new), Value::Text(text)] = values else {
            return Ok(Value::Nothing);
        };
        let pattern = session.patterns.get(&pattern.lossy())?;
        Ok(pattern.replace_all(&text.lossy(), &*new.lossy()).into_owned().into())
    }),
];

/// A cache of compiled regular expressions for one render, because loops reuse the same pattern.
#[derive(Debug, Default)]
pub(crate) struct Patterns(HashMap<String, Regex>);

impl Patterns {
    /// Compiles `pattern`, or returns it from the cache.
    pub(crate) fn get(&mut self, pattern: &str) -> Result<Regex, String> {
        if let Some(known) = self.0.get(pattern) {
            return Ok(known.clone());
        }
        // On failure, compile the untranslated pattern so that the error refers to what the user wrote.
        let compiled = regexp::compile(&translated(pattern)).or_else(|_| regexp::compile(pattern))?;
        self.0.insert(pattern.to_owned(), compiled.clone());
        Ok(compiled)
    }
}

/// Translates a Go pattern for the `regex` crate. In Go, `\d`, `\w`, `\s` and `\b` match only ASCII, `\Q…\E`
/// is literal, and `[`, `&` and `~` have no special meaning inside brackets.
fn translated(pattern: &str) -> String {
    let mut result = String::with_capacity(pattern.len());
    let mut rest = pattern.chars();
    // The start of the current character class, where `]` is a literal.
    let mut class: Option<usize> = None;
    while let Some(character) = rest.next() {
        match (character, class) {
            ('\\', _) => match rest.next() {
                Some('Q') => {
                    let (literal, after) = rest.as_str().split_once("\\E").unwrap_or((rest.as_str(), ""));
                    result.push_str(&regex::escape(literal));
                    rest = after.chars();
                }
                Some(escaped) => escape(&mut result, escaped, class.is_some()),
                None => result.push('\\'),
            },
            ('[', None) => {
                result.push('[');
                if rest.as_str().starts_with('^') {
                    rest.next();
                    result.push('^');
                }
                class = Some(result.len());
            }
            ('[', Some(_)) if !rest.as_str().starts_with(':') => result.push_str("\\["),
            ('[', Some(_)) => {
                let name: String = rest.by_ref().take_while(|one| *one != ']').collect();
                result.extend(["[", &name, "]"]);
            }
            (']', Some(start)) if start == result.len() => result.push_str("\\]"),
            (']', Some(_)) => {
                result.push(']');
                class = None;
            }
            ('&' | '~', Some(_)) => result.extend(['\\', character]),
            _ => result.push(character),
        }
    }
    result
}

fn escape(result: &mut String, escaped: char, is_in_class: bool) {
    let plain = match escaped {
        'd' => "[0-9]",
        'D' => "[^0-9]",
        'w' => "[0-9A-Za-z_]",
        'W' => "[^0-9A-Za-z_]",
        's' => "[\\t\\n\\f\\r ]",
        'S' => "[^\\t\\n\\f\\r ]",
        'b' if !is_in_class => "(?-u:\\b)",
        'B' if !is_in_class => "(?-u:\\B)",
        _ => {
            result.extend(['\\', escaped]);
            return;
        }
    };
    result.push_str(plain);
}

#[cfg(test)]
mod tests {
    use super::Patterns;

    #[test]
    fn patterns_match_as_in_go() {
        let mut patterns = Patterns::default();
        for (pattern, text, want) in [
            (r"^v\d+$", "v12", true),
            (r"^\d$", "٣", false),
            (r"^\w+$", "über", false),
            (r"^[^\s/]+$", "a/b", false),
            (r"^[[a]$", "[", true),
            (r"^[]a]+$", "]a", true),
            (r"^[a&&b]+$", "&ab", true),
            (r"^[[:alpha:][]+$", "a[", true),
            (r"^\Qa.b\E$", "a.b", true),
            (r"^\Qa.b\E$", "axb", false),
            (r"\bweb\b", "a web b", true),
            (r"^[\d.]+$", "10.0.0.1", true),
        ] {
            assert_eq!(patterns.get(pattern).unwrap().is_match(text), want, "{pattern} {text}");
        }
        assert_eq!(patterns.get("(").unwrap_err(), "error parsing regexp: missing closing ): `(`");
    }
}
