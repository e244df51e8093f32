//! Parses YAML (and hence JSON) into a tree whose nodes record their position and quoting style.
//!
//! Types are resolved as in YAML 1.1, because coreos-cloudinit and cloud-init use that. serde-saphyr, which is used in tests,
//! keeps positions but not the quoting style.

use granit_parser::{Event, Parser, ScalarStyle, StructureStyle};

/// Maximum nesting depth, which bounds stack usage. Real user-data has fewer than ten levels.
const DEPTH_MAX: usize = 64;
/// Words that are booleans in YAML 1.1 and strings in YAML 1.2.
const OLD_BOOLEANS: [&str; 6] = ["y", "n", "yes", "no", "on", "off"];

/// A YAML key or value, with its position in the file.
#[derive(Debug)]
pub(super) struct Node {
    /// The line number, starting at 1.
    pub(super) line: usize,
    /// The column number, starting at 1.
    pub(super) column: usize,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Scalar {
        text: String,
        style: Style,
    },
    List {
        items: Vec<Node>,
        flow: bool,
    },
    Map {
        entries: Vec<(Node, Node)>,
        flow: bool,
    },
    /// `*name`. Its value is checked where it is defined.
    Alias,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    /// In quotes, or with a tag such as `!!str` or `!!binary`.
    Quoted,
    /// `|` and `>`: the text starts on the next line.
    Block,
}

/// The type of a scalar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Null,
    Bool,
    Int,
    Float,
    Text,
}

/// A syntax error and its position.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) reason: String,
}

impl Node {
    /// The text of a scalar.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.kind {
            Kind::Scalar { text, .. } => Some(text),
            Kind::List { .. } | Kind::Map { .. } | Kind::Alias => None,
        }
    }

    /// The items of a list; empty for other nodes.
    pub(super) fn items(&self) -> &[Node] {
        match &self.kind {
            Kind::List { items, .. } => items,
            Kind::Scalar { .. } | Kind::Map { .. } | Kind::Alias => &[],
        }
    }

    /// The keys and values of a map; empty for other nodes.
    pub(super) fn entries(&self) -> &[(Node, Node)] {
        match &self.kind {
            Kind::Map { entries, .. } => entries,
            Kind::Scalar { .. } | Kind::List { .. } | Kind::Alias => &[],
        }
    }

    /// Looks up a key, which may be spelled with `-` or `_`. If the key is duplicated, the last value is
    /// used. A null value returns `None`, because the programs that read these files treat it as absent.
    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        let is_key = |node: &Node| node.text().is_some_and(|text| text.replace('-', "_") == key);
        let value = self.entries().iter().rfind(|(name, _)| is_key(name)).map(|(_, value)| value);
        value.filter(|value| value.scalar_type() != Some(Type::Null))
    }

    /// Calls `see` for this node and all nodes below it, in the order of the file.
    pub(super) fn visit<'a>(&'a self, see: &mut dyn FnMut(&'a Node)) {
        see(self);
        self.items().iter().for_each(|item| item.visit(see));
        for (key, value) in self.entries() {
            key.visit(see);
            value.visit(see);
        }
    }

    /// The type of a scalar.
    pub(super) fn scalar_type(&self) -> Option<Type> {
        match &self.kind {
            Kind::Scalar { text, style: Style::Plain } => Some(resolve(text)),
            Kind::Scalar { .. } => Some(Type::Text),
            Kind::List { .. } | Kind::Map { .. } | Kind::Alias => None,
        }
    }

    /// Whether versions of YAML read this value differently, such as `0744`, `12:30:45`, `off` and `1_000`.
    pub(super) fn is_ambiguous(&self) -> bool {
        let Kind::Scalar { text, style: Style::Plain } = &self.kind else { return false };
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_octal = text.len() > 1 && text.starts_with('0') && is_number(text);
        let is_sixties = text.contains(':')
            && text.split(':').enumerate().all(|(position, part)| {
                is_number(part) && (position == 0 || part.len() == 1 || (part.len() == 2 && part < "60"))
            });
        let is_grouped = text.contains('_')
            && text.starts_with(|first: char| first.is_ascii_digit())
            && is_number(&text.replace('_', ""));
        is_octal
            || is_sixties
            || is_grouped
            || OLD_BOOLEANS.iter().any(|word| text.eq_ignore_ascii_case(word))
    }
}

fn resolve(text: &str) -> Type {
    let is_word = |words: &[&str]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_word(&["", "~", "null"]) {
        return Type::Null;
    }
    if is_word(&OLD_BOOLEANS) || is_word(&["true", "false"]) {
        return Type::Bool;
    }
    let digits = text.trim_start_matches(['+', '-']).replace('_', "");
    let is_based = |prefix: &str, radix: u32| {
        digits.strip_prefix(prefix).is_some_and(|rest| u64::from_str_radix(rest, radix).is_ok())
    };
    if digits.starts_with(|first: char| first.is_ascii_digit())
        && (digits.parse::<u64>().is_ok() || is_based("0x", 16) || is_based("0b", 2) || is_based("0o", 8))
    {
        return Type::Int;
    }
    let is_numeric = digits.starts_with(|first: char| first.is_ascii_digit() || first == '.')
        && digits.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte));
    if is_numeric && digits.parse::<f64>().is_ok() { Type::Float } else { Type::Text }
}

/// A list or map whose end has not been read yet.
struct OpenCollection {
    node: Node,
    key: Option<Node>,
}

/// Parses the first YAML document in `text`. Returns `None` if it is empty.
pub(super) fn parse(text: &str) -> Result<Option<Node>, Fault> {
    let mut open: Vec<OpenCollection> = Vec::new();
    let mut root = None;
    for next in Parser::new_from_str(text) {
        let (event, span) = next.map_err(|error| Fault {
            line: error.marker().line(),
            column: error.marker().col() + 1,
            reason: error.info(),
        })?;
        let (line, column) = (span.start.line(), span.start.col() + 1);
        let node = |kind| Node { line, column, kind };
        let is_flow = |style| style == StructureStyle::Flow;
        let done = match event {
            Event::Scalar { value: text, style, tag, .. } => {
                let style = match style {
                    ScalarStyle::Plain { .. } if tag.is_none() => Style::Plain,
                    ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. } => Style::Block,
                    _ => Style::Quoted,
                };
                // The parser reports the first content line of a block, but we need the line with the `|` or
                // `>`.
                let key = open.last().and_then(|outer| outer.key.as_ref());
                let line = match style {
                    Style::Block => key.map_or(line.saturating_sub(1).max(1), |key| key.line),
                    Style::Plain | Style::Quoted => line,
                };
                Node { line, column, kind: Kind::Scalar { text: text.into_owned(), style } }
            }
            Event::Alias { .. } => node(Kind::Alias),
            Event::SequenceStart { style, .. } => {
                open.push(OpenCollection {
                    node: node(Kind::List { items: Vec::new(), flow: is_flow(style) }),
                    key: None,
                });
                OpenCollection::limit(&open)?;
                continue;
            }
            Event::MappingStart { style, .. } => {
                open.push(OpenCollection {
                    node: node(Kind::Map { entries: Vec::new(), flow: is_flow(style) }),
                    key: None,
                });
                OpenCollection::limit(&open)?;
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => match open.pop() {
                Some(ended) => ended.node,
                None => continue,
            },
            Event::DocumentEnd { .. } => break,
            _ => continue,
        };
        let Some(outer) = open.last_mut() else {
            root = Some(done);
            continue;
        };
        match &mut outer.node.kind {
            Kind::List { items, .. } => items.push(done),
            Kind::Map { entries, .. } => match outer.key.take() {
                Some(key) => entries.push((key, done)),
                None => outer.key = Some(done),
            },
            Kind::Scalar { .. } | Kind::Alias => {}
        }
    }
    Ok(root)
}

impl OpenCollection {
    fn limit(open: &[Self]) -> Result<(), Fault> {
        match open.last() {
            Some(last) if open.len() > DEPTH_MAX => Err(Fault {
                line: last.node.line,
                column: last.node.column,
                reason: format!("more than {DEPTH_MAX} levels of nesting"),
            }),
            _ => Ok(()),
        }
    }
}

/// The line where a second document starts. [`parse`] does not read it.
pub(super) fn second_document(text: &str) -> Option<usize> {
    let events = Parser::new_from_str(text).map_while(Result::ok);
    let mut starts = events.filter(|(event, _)| matches!(event, Event::DocumentStart { .. }));
    starts.nth(1).map(|(_, span)| span.start.line().max(1))
}

/// Double-quotes a string for YAML. `text` must not contain control characters.
pub(super) fn quoted(text: &str) -> String {
    let mut result = String::from("\"");
    for character in text.chars() {
        if matches!(character, '"' | '\\') {
            result.push('\\');
        }
        result.push(character);
    }
    result.push('"');
    result
}

#[cfg(test)]
mod tests {
    use super::{Type, parse, second_document};

    #[test]
    fn nodes_have_a_position_a_type_and_a_style() {
        let root = parse("a: 1\nb-c:\n  - \"x\"\n  - 0744\n").unwrap().unwrap();
        let list = root.get("b_c").unwrap();
        let mode = &list.items()[1];
        assert_eq!((mode.line, mode.column), (4, 5));
        assert!(mode.is_ambiguous() && !list.items()[0].is_ambiguous());
        assert_eq!(root.get("a").unwrap().scalar_type(), Some(Type::Int));
    }

    #[test]
    fn scalars_have_the_types_of_yaml_1_1() {
        for (text, wanted) in [
            ("off", Type::Bool),
            ("True", Type::Bool),
            ("~", Type::Null),
            ("12", Type::Int),
            ("-0x1f", Type::Int),
            ("1.5", Type::Float),
            ("1e3", Type::Float),
            ("1.2.3", Type::Text),
            ("0.5s", Type::Text),
            ("\"12\"", Type::Text),
        ] {
            let root = parse(&format!("a: {text}\n")).unwrap().unwrap();
            assert_eq!(root.entries()[0].1.scalar_type(), Some(wanted), "{text}");
            assert_eq!(root.get("a").is_none(), wanted == Type::Null, "{text}");
        }
        for (text, ambiguous) in [
            ("0744", true),
            ("12:30:45", true),
            ("4:7", true),
            ("12:75", false),
            ("NO", true),
            ("1_000", true),
            ("true", false),
            ("07a", false),
            ("8600", false),
            ("a:1", false),
        ] {
            let root = parse(&format!("a: {text}\n")).unwrap().unwrap();
            assert_eq!(root.get("a").unwrap().is_ambiguous(), ambiguous, "{text}");
        }
    }

    #[test]
    fn detects_a_second_document() {
        for (text, line) in [
            ("a: 1\n", None),
            ("---\na: 1\n...\n", None),
            ("a: 1\n---\nb: 2\n", Some(2)),
            ("---\na: 1\n---\n", Some(3)),
        ] {
            assert_eq!(second_document(text), line, "{text}");
        }
    }

    #[test]
    fn errors_and_deep_nesting_are_reported_with_a_position() {
        assert_eq!(parse("a: b\nc: \"d\ne: f\n").unwrap_err().line, 2, "the line of the unclosed quote");
        assert!(parse(&"- ".repeat(1000)).unwrap_err().reason.contains("nesting"));
        assert!(parse("").unwrap().is_none());
    }
}
