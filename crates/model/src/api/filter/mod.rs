//! `?filter=`: boolean expressions over the JSON fields of a row (the grammar of go-bexpr).
//!
//! The parser checks every selector and operator against the fields that the rows can have.

mod rows;

use regex::Regex;
use serde_json::Value;

pub use self::rows::{CHECK, HEALTH, MEMBER, NODE, SERVICE, SERVICE_NODE};

/// How deep parentheses and `not` may nest; each level costs stack.
const DEPTH_MAX: usize = 64;
/// Largest compiled regular expression in bytes: limits the memory of one request.
const REGEX_BYTES_MAX: usize = 256 * 1024;

/// Why an expression was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// Rows have no such field.
    #[error("Selector {0:?} is not valid")]
    Selector(String),
    /// The operator does not work on this field.
    #[error("Invalid match operator {operator:?} for selector {selector:?}")]
    Operator {
        /// The operator.
        operator: &'static str,
        /// The field.
        selector: String,
    },
    /// The field is a number or a boolean, and the value is none.
    #[error(
        "Failed to coerce value {value:?} for selector {selector:?}: strconv.{parser}: parsing {value:?}: invalid syntax"
    )]
    Value {
        /// The value.
        value: String,
        /// The field.
        selector: String,
        /// Go's function that reads such values.
        parser: &'static str,
    },
    /// Not an expression; the position counts characters from 1.
    #[error("1:{position} ({offset}): no match found, expected: {expected}")]
    Syntax {
        /// Column.
        position: usize,
        /// Bytes before it.
        offset: usize,
        /// What is allowed there.
        expected: &'static str,
    },
    /// Not a regular expression.
    #[error("Failed to compile regular expression {0:?}")]
    Regex(String),
}

/// Type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    /// Text.
    Text,
    /// An integer.
    Number,
    /// A boolean.
    Boolean,
    /// A list of texts.
    Texts,
    /// A map of texts.
    TextMap,
    /// An object with these fields.
    Fields(&'static [(&'static str, Shape)]),
    /// A map of objects with these fields.
    FieldsMap(&'static [(&'static str, Shape)]),
    /// A list of objects with these fields: one matching element is enough.
    FieldsList(&'static [(&'static str, Shape)]),
}

type Named = &'static [(&'static str, Shape)];

/// How Go's tools write a boolean.
const TRUE: [&str; 6] = ["1", "t", "T", "TRUE", "true", "True"];
const FALSE: [&str; 6] = ["0", "f", "F", "FALSE", "false", "False"];

/// A parsed expression, valid for one type of row.
#[derive(Debug)]
pub struct Filter {
    expression: Expression,
}

#[derive(Debug)]
enum Expression {
    And(Box<Self>, Box<Self>),
    Or(Box<Self>, Box<Self>),
    Not(Box<Self>),
    Match { path: Vec<String>, absent: Absent, test: Test },
}

/// How a field that is absent from the JSON compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absent {
    /// A missing key of a map: equals no value.
    Nothing,
    /// A field that was omitted because it has Go's zero value: equals this text.
    Zero(&'static str),
}

#[derive(Debug)]
enum Test {
    Equal(String),
    Contains(String),
    Empty,
    Matches(Regex),
}

impl Filter {
    /// Parses an expression for rows with these fields.
    ///
    /// # Errors
    /// When it is not an expression, or not valid for these rows.
    pub fn parse(text: &str, fields: &'static [(&'static str, Shape)]) -> Result<Self, FilterError> {
        let mut parser = Parser { text, position: 0, fields };
        let expression = parser.alternatives(0)?;
        parser.skip_blanks();
        if parser.position < text.len() {
            return Err(parser.wrong("\"and\", \"or\" or the end"));
        }
        Ok(Self { expression })
    }

    /// Whether a row, given as JSON, matches.
    pub fn matches(&self, row: &[u8]) -> bool {
        serde_json::from_slice(row).is_ok_and(|row: Value| self.expression.holds(&row))
    }
}

impl Expression {
    fn holds(&self, row: &Value) -> bool {
        match self {
            Self::And(left, right) => left.holds(row) && right.holds(row),
            Self::Or(left, right) => left.holds(row) || right.holds(row),
            Self::Not(inner) => !inner.holds(row),
            Self::Match { path, absent, test } => test.any(row, path, *absent),
        }
    }
}

impl Test {
    /// Whether the value at `path` passes the test. Where the path crosses a list, one matching element is enough.
    fn any(&self, value: &Value, path: &[String], absent: Absent) -> bool {
        match (path.split_first(), value) {
            (Some(_), Value::Array(rows)) => rows.iter().any(|row| self.any(row, path, absent)),
            (Some((name, rest)), value) => self.any(value.get(name).unwrap_or(&Value::Null), rest, absent),
            (None, value) => self.holds(value, absent),
        }
    }

    fn holds(&self, value: &Value, absent: Absent) -> bool {
        match (self, value) {
            (Self::Equal(wanted), Value::String(text)) => text == wanted,
            (Self::Equal(wanted), Value::Number(number)) => {
                wanted.parse::<i64>().ok() == number.as_i64() && number.is_i64() | number.is_u64()
            }
            (Self::Equal(wanted), Value::Bool(value)) => TRUE.contains(&wanted.as_str()) == *value,
            (Self::Equal(wanted), Value::Null) => matches!(absent, Absent::Zero(zero) if zero == wanted),
            (Self::Contains(wanted), Value::Array(items)) => items.iter().any(|item| item == wanted),
            (Self::Contains(wanted), Value::Object(map)) => map.contains_key(wanted),
            (Self::Contains(wanted), Value::String(text)) => text.contains(wanted),
            (Self::Matches(regex), Value::String(text)) => regex.is_match(text),
            (Self::Empty, Value::Null) => true,
            (Self::Empty, Value::String(text)) => text.is_empty(),
            (Self::Empty, Value::Array(items)) => items.is_empty(),
            (Self::Empty, Value::Object(map)) => map.is_empty(),
            _ => false,
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    fields: Named,
}

enum Word {
    /// A quoted text.
    Quoted(String),
    /// A selector, name or number.
    Bare(String, Vec<String>),
}

impl Parser<'_> {
    fn rest(&self) -> &str {
        &self.text[self.position..]
    }

    fn skip_blanks(&mut self) {
        self.position += self.rest().len() - self.rest().trim_start().len();
    }

    fn wrong(&self, expected: &'static str) -> FilterError {
        let position = self.text[..self.position].chars().count() + 1;
        FilterError::Syntax { position, offset: self.position, expected }
    }

    /// Consumes a keyword, if it is a whole word.
    fn keyword(&mut self, word: &str) -> bool {
        self.skip_blanks();
        let Some(after) = self.rest().strip_prefix(word) else { return false };
        let symbol = !word.as_bytes()[0].is_ascii_alphabetic();
        if symbol || !after.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_') {
            self.position += word.len();
            return true;
        }
        false
    }

    fn alternatives(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut left = self.conjunction(depth)?;
        while self.keyword("or") {
            left = Expression::Or(Box::new(left), Box::new(self.conjunction(depth)?));
        }
        Ok(left)
    }

    fn conjunction(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut left = self.negation(depth)?;
        while self.keyword("and") {
            left = Expression::And(Box::new(left), Box::new(self.negation(depth)?));
        }
        Ok(left)
    }

    fn negation(&mut self, depth: usize) -> Result<Expression, FilterError> {
        if depth == DEPTH_MAX {
            return Err(self.wrong("fewer levels"));
        }
        if self.keyword("not") {
            return Ok(Expression::Not(Box::new(self.negation(depth + 1)?)));
        }
        if self.keyword("(") {
            let inner = self.alternatives(depth + 1)?;
            return if self.keyword(")") { Ok(inner) } else { Err(self.wrong("\")\"")) };
        }
        self.comparison()
    }

    fn comparison(&mut self) -> Result<Expression, FilterError> {
        let first = self.word()?;
        if self.keyword("in") {
            return self.membership(first, false);
        }
        let mark = self.position;
        if self.keyword("not") && self.keyword("in") {
            return self.membership(first, true);
        }
        self.position = mark;
        let Word::Bare(selector, path) = first else { return Err(self.wrong("\"in\" or \"not in\"")) };
        let (negated, operator) = self.operator()?;
        let test = match operator {
            "==" => Test::Equal(self.value()?),
            "contains" => Test::Contains(self.value()?),
            "matches" => {
                let text = self.value()?;
                let regex = regex::RegexBuilder::new(&text).size_limit(REGEX_BYTES_MAX).build();
                Test::Matches(regex.map_err(|_| FilterError::Regex(text))?)
            }
            _ => Test::Empty,
        };
        self.select(selector, path, test, negated)
    }

    fn operator(&mut self) -> Result<(bool, &'static str), FilterError> {
        if self.keyword("==") {
            return Ok((false, "=="));
        }
        if self.keyword("!=") {
            return Ok((true, "=="));
        }
        if self.keyword("is") {
            let negated = self.keyword("not");
            return if self.keyword("empty") { Ok((negated, "empty")) } else { Err(self.wrong("\"empty\"")) };
        }
        let negated = self.keyword("not");
        for word in ["contains", "matches"] {
            if self.keyword(word) {
                return Ok((negated, word));
            }
        }
        Err(self.wrong("an operator"))
    }

    fn membership(&mut self, value: Word, negated: bool) -> Result<Expression, FilterError> {
        let (Word::Quoted(value) | Word::Bare(value, _)) = value;
        match self.word()? {
            Word::Bare(selector, path) => self.select(selector, path, Test::Contains(value), negated),
            Word::Quoted(_) => Err(self.wrong("a selector")),
        }
    }

    fn value(&mut self) -> Result<String, FilterError> {
        let (Word::Quoted(value) | Word::Bare(value, _)) = self.word()?;
        Ok(value)
    }

    fn word(&mut self) -> Result<Word, FilterError> {
        self.skip_blanks();
        if self.rest().starts_with(['"', '`']) {
            return Ok(Word::Quoted(self.quoted()?));
        }
        let start = self.position;
        let mut path = vec![self.name()?];
        loop {
            if self.rest().starts_with('.') {
                self.position += 1;
                path.push(self.name()?);
            } else if self.rest().starts_with("[\"") || self.rest().starts_with("[`") {
                self.position += 1;
                path.push(self.quoted()?);
                if !self.rest().starts_with(']') {
                    return Err(self.wrong("\"]\""));
                }
                self.position += 1;
            } else {
                return Ok(Word::Bare(self.text[start..self.position].to_owned(), path));
            }
        }
    }

    fn name(&mut self) -> Result<String, FilterError> {
        let is_part = |c: char| c.is_ascii_alphanumeric() || "_-/".contains(c);
        let length = self.rest().find(|c| !is_part(c)).unwrap_or(self.rest().len());
        if length == 0 {
            return Err(self.wrong("a selector or a value"));
        }
        let name = self.rest()[..length].to_owned();
        self.position += length;
        Ok(name)
    }

    fn quoted(&mut self) -> Result<String, FilterError> {
        let raw = self.rest().starts_with('`');
        let mut text = String::new();
        let mut escaped = false;
        for (offset, character) in self.rest()[1..].char_indices() {
            match character {
                character if escaped => {
                    escaped = false;
                    text.push(match character {
                        'n' => '\n',
                        't' => '\t',
                        'r' => '\r',
                        other => other,
                    });
                }
                '\\' if !raw => escaped = true,
                '`' if raw => {
                    self.position += offset + 2;
                    return Ok(text);
                }
                '"' if !raw => {
                    self.position += offset + 2;
                    return Ok(text);
                }
                other => text.push(other),
            }
        }
        self.position = self.text.len();
        Err(self.wrong("the end of the text"))
    }

    fn select(
        &self,
        selector: String,
        path: Vec<String>,
        test: Test,
        negated: bool,
    ) -> Result<Expression, FilterError> {
        let Some((shape, in_map)) = shape_at(self.fields, &path) else {
            return Err(FilterError::Selector(selector));
        };
        let (fits, operator) = match (&test, shape) {
            (Test::Equal(_), Shape::Text | Shape::Number | Shape::Boolean) => (true, ""),
            (Test::Equal(_), _) => (false, if negated { "Not Equal" } else { "Equal" }),
            (Test::Matches(_), shape) => (matches!(shape, Shape::Text), "Matches"),
            (Test::Contains(_), shape) => (!matches!(shape, Shape::Number | Shape::Boolean), "In"),
            (Test::Empty, shape) => (!matches!(shape, Shape::Number | Shape::Boolean), "Is Empty"),
        };
        if !fits {
            return Err(FilterError::Operator { operator, selector });
        }
        if let Test::Equal(value) = &test {
            let parser = match shape {
                Shape::Number if value.parse::<i64>().is_err() => Some("ParseInt"),
                Shape::Boolean if !TRUE.iter().chain(&FALSE).any(|known| known == value) => Some("ParseBool"),
                _ => None,
            };
            if let Some(parser) = parser {
                return Err(FilterError::Value { value: value.clone(), selector, parser });
            }
        }
        let absent = match shape {
            _ if in_map => Absent::Nothing,
            Shape::Number => Absent::Zero("0"),
            Shape::Boolean => Absent::Zero("false"),
            _ => Absent::Zero(""),
        };
        let matching = Expression::Match { path, absent, test };
        Ok(if negated { Expression::Not(Box::new(matching)) } else { matching })
    }
}

/// The type of the field at a path, and whether the last step is a key of a map.
fn shape_at(fields: Named, path: &[String]) -> Option<(Shape, bool)> {
    let (name, rest) = path.split_first()?;
    let (_, shape) = fields.iter().find(|(known, _)| known == name)?;
    match (shape, rest) {
        (shape, []) => Some((*shape, false)),
        (Shape::Fields(inner) | Shape::FieldsList(inner), rest) => shape_at(inner, rest),
        (Shape::TextMap, [_]) => Some((Shape::Text, true)),
        (Shape::FieldsMap(inner), [_, rest @ ..]) if !rest.is_empty() => shape_at(inner, rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Filter, HEALTH, SERVICE_NODE};

    const ROW: &str = r#"{"Node":"n1","ServiceName":"web","ServiceTags":["v1","a b"],"ServicePort":80,
        "ServiceMeta":{"env":"prod"},"ServiceEnableTagOverride":false,"ServiceAddress":"","NodeMeta":null,
        "ServiceTaggedAddresses":{"lan":{"Address":"10.0.0.1","Port":80}}}"#;

    #[test]
    fn expressions_select_rows() {
        for (text, want) in [
            (r#"ServiceName == "web""#, true),
            ("ServiceName == web", true),
            ("ServiceName != web", false),
            ("v1 in ServiceTags", true),
            (r#""v2" not in ServiceTags"#, true),
            ("ServiceTags contains `a b`", true),
            ("ServiceTags not contains v1", false),
            ("ServiceAddress is empty", true),
            ("ServiceTags is not empty", true),
            ("NodeMeta is empty", true),
            ("ServicePort == 80 and ServiceMeta.env == prod", true),
            (r#"ServiceMeta["env"] == "dev""#, false),
            ("ServiceMeta.none == x", false),
            ("ServiceMeta.none != x", true),
            ("ServiceMeta.none == ``", false),
            ("ServiceKind == ``", true),
            ("env in ServiceMeta", true),
            (r#"ServiceName matches "^w.b$""#, true),
            ("ServiceName not matches `x`", true),
            ("not (ServiceName == web or Node == x)", false),
            ("ServiceName == x or ServiceName == web and ServicePort == 81", false),
            ("ServiceEnableTagOverride == false", true),
            ("ServiceTaggedAddresses.lan.Port == 80", true),
            ("ServiceConnect.Native == true or ServiceProxy.DestinationServiceName == web", false),
        ] {
            let filter = Filter::parse(text, SERVICE_NODE).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(filter.matches(ROW.as_bytes()), want, "{text}");
        }
    }

    #[test]
    fn one_matching_element_of_a_list_is_enough() {
        let row = br#"{"Checks":[{"Status":"passing"},{"Status":"critical"}],"Service":{"Tags":["a"]}}"#;
        assert!(Filter::parse("Checks.Status == critical", HEALTH).unwrap().matches(row));
        assert!(!Filter::parse("Checks.Status == warning", HEALTH).unwrap().matches(row));
        assert!(Filter::parse("Service.Tags contains a and Service.Port == 0", HEALTH).unwrap().matches(row));
    }

    #[test]
    fn invalid_filters_are_refused_with_the_reason() {
        for (text, want) in [
            ("Foo == 1", "Selector \"Foo\" is not valid"),
            ("CreateIndex == 1", "Selector \"CreateIndex\" is not valid"),
            ("ServiceTags == v1", "Invalid match operator \"Equal\" for selector \"ServiceTags\""),
            (
                "ServicePort == x",
                "Failed to coerce value \"x\" for selector \"ServicePort\": strconv.ParseInt: parsing \"x\": invalid syntax",
            ),
            (
                "ServiceEnableTagOverride == x",
                "Failed to coerce value \"x\" for selector \"ServiceEnableTagOverride\": strconv.ParseBool: parsing \"x\": invalid syntax",
            ),
            ("ServiceName ==", "1:15 (14): no match found, expected: a selector or a value"),
            ("ServiceName = x", "1:13 (12): no match found, expected: an operator"),
            ("(Node == x", "1:11 (10): no match found, expected: \")\""),
            ("Node == x y", "1:11 (10): no match found, expected: \"and\", \"or\" or the end"),
            ("Node matches `(`", "Failed to compile regular expression \"(\""),
        ] {
            assert_eq!(Filter::parse(text, SERVICE_NODE).unwrap_err().to_string(), want, "{text}");
        }
        assert!(Filter::parse(&"(".repeat(100_000), SERVICE_NODE).is_err());
        assert!(Filter::parse(&"not ".repeat(100_000), SERVICE_NODE).is_err());
    }
}
