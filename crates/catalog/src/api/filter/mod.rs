//! Evaluates the `?filter=` parameter: boolean expressions over the JSON fields of a row, in the grammar of
//! go-bexpr.

mod limits;
mod parser;
mod rows;

use corediscover_base::regexp::Bounded;
use serde_json::Value;

use self::limits::VISIT_STEPS;
pub use self::limits::{LimitError, Work};
pub use self::rows::{CHECK, CONFIG_ENTRY, HEALTH, MEMBER, NODE, SERVICE, SERVICE_NODE};

/// Why an expression was rejected.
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
    /// The value cannot be parsed as the field's type (number or boolean).
    #[error(
        "Failed to coerce value {value:?} for selector {selector:?}: strconv.{parser}: parsing {value:?}: invalid syntax"
    )]
    Value {
        /// The value.
        value: String,
        /// The field.
        selector: String,
        /// The name of the Go function that parses this type.
        parser: &'static str,
    },
    /// A syntax error. The position is in characters, starting at 1.
    #[error("1:{position} ({offset}): no match found, expected: {expected}")]
    Syntax {
        /// Column.
        position: usize,
        /// Byte offset.
        offset: usize,
        /// The expected tokens.
        expected: &'static str,
    },
    /// An invalid regular expression.
    #[error("Failed to compile regular expression {0:?}")]
    Regex(String),
    /// The filter exceeds a limit.
    #[error(transparent)]
    Limit(#[from] LimitError),
}

/// Type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    /// A string.
    Text,
    /// An integer.
    Number,
    /// A boolean.
    Boolean,
    /// A list of strings.
    Texts,
    /// A map of strings.
    TextMap,
    /// A map of lists of strings.
    TextsMap,
    /// An object with these fields.
    Fields(&'static [(&'static str, Shape)]),
    /// A map of objects with these fields.
    FieldsMap(&'static [(&'static str, Shape)]),
    /// A list of objects with these fields: one matching element is enough.
    FieldsList(&'static [(&'static str, Shape)]),
}

type FieldShapes = &'static [(&'static str, Shape)];

/// The boolean spellings that Go accepts.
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
    /// A field that was omitted because it has Go's zero value: equals this string.
    Zero(&'static str),
}

#[derive(Debug)]
enum Test {
    Equal(String),
    Contains(String),
    Empty,
    Matches(Bounded),
}

impl Filter {
    /// Parses an expression for rows with these fields.
    ///
    /// # Errors
    /// Fails if the expression is malformed or not valid for these fields.
    pub fn parse(text: &str, fields: &'static [(&'static str, Shape)]) -> Result<Self, FilterError> {
        Ok(Self { expression: parser::parse(text, fields)? })
    }

    /// Whether a row, given as JSON, matches. A row that exceeds the work limit on its own does not match.
    pub fn matches(&self, row: &[u8]) -> bool {
        self.matches_within(row, &mut Work::default())
    }

    /// As [`Filter::matches`], for one of the rows of a response. Once `work` is over its limit no row matches, so the caller
    /// must call [`Work::check`] before it uses the results.
    pub fn matches_within(&self, row: &[u8], work: &mut Work) -> bool {
        serde_json::from_slice(row).is_ok_and(|row: Value| self.expression.holds(&row, work) == Ok(true))
    }

    /// Whether a parsed row matches.
    pub(crate) fn evaluate(&self, row: &Value, work: &mut Work) -> Result<bool, LimitError> {
        self.expression.holds(row, work)
    }

    /// The keys that the expression looks up in a top-level map, as `map.key` or as `key in map`.
    pub(crate) fn keys_of(&self, map: &str) -> Vec<&str> {
        let (mut keys, mut pending) = (Vec::new(), vec![&self.expression]);
        while let Some(expression) = pending.pop() {
            match expression {
                Expression::And(left, right) | Expression::Or(left, right) => {
                    pending.extend([&**right, &**left]);
                }
                Expression::Not(inner) => pending.push(inner),
                Expression::Match { path, test, .. } => match (path.as_slice(), test) {
                    ([field, key], _) | ([field], Test::Contains(key)) if field == map => {
                        keys.push(key.as_str());
                    }
                    _ => {}
                },
            }
        }
        keys
    }
}

impl Expression {
    fn holds(&self, row: &Value, work: &mut Work) -> Result<bool, LimitError> {
        work.add(1, VISIT_STEPS)?;
        Ok(match self {
            Self::And(left, right) => left.holds(row, work)? && right.holds(row, work)?,
            Self::Or(left, right) => left.holds(row, work)? || right.holds(row, work)?,
            Self::Not(inner) => !inner.holds(row, work)?,
            Self::Match { path, absent, test } => test.any(row, path, *absent, work)?,
        })
    }
}

impl Test {
    /// Whether the value at `path` passes the test. Where the path crosses a list, one matching element is enough.
    fn any(
        &self,
        value: &Value,
        path: &[String],
        absent: Absent,
        work: &mut Work,
    ) -> Result<bool, LimitError> {
        work.add(1, VISIT_STEPS)?;
        match (path.split_first(), value) {
            (Some(_), Value::Array(rows)) => {
                for row in rows {
                    if self.any(row, path, absent, work)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            (Some((name, rest)), value) => {
                self.any(value.get(name).unwrap_or(&Value::Null), rest, absent, work)
            }
            (None, value) => {
                match (self, value) {
                    (Self::Matches(regex), Value::String(text)) => work.add(text.len(), regex.size)?,
                    (Self::Contains(wanted), Value::String(text)) => {
                        work.add(text.len() + wanted.len(), 1)?;
                    }
                    (Self::Contains(_), Value::Array(items)) => work.add(items.len(), VISIT_STEPS)?,
                    (Self::Equal(wanted), _) => work.add(wanted.len(), 1)?,
                    _ => {}
                }
                Ok(self.holds(value, absent))
            }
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
            (Self::Matches(bounded), Value::String(text)) => bounded.regex.is_match(text),
            (Self::Empty, Value::Null) => true,
            (Self::Empty, Value::String(text)) => text.is_empty(),
            (Self::Empty, Value::Array(items)) => items.is_empty(),
            (Self::Empty, Value::Object(map)) => map.is_empty(),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Filter, FilterError, HEALTH, LimitError, SERVICE_NODE, Work};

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
    fn filter_is_accepted_at_each_limit_and_rejected_above_it() {
        let chain = |comparison: &str, count: usize| vec![comparison; count].join(" or ");
        let nested = |depth: usize| format!("{}Node == x", "not ".repeat(depth));
        let long = |bytes: usize| format!("Node == {}", "x".repeat(bytes - 8));
        for (within, past, want) in [
            (chain("Node == x", 512), chain("Node == x", 513), LimitError::Comparisons),
            (chain("Node matches x", 32), chain("Node matches x", 33), LimitError::Regexes),
            (nested(64), nested(65), LimitError::Depth),
            (long(32_768), long(32_769), LimitError::Bytes),
        ] {
            Filter::parse(&within, SERVICE_NODE).unwrap().matches(ROW.as_bytes());
            assert_eq!(Filter::parse(&past, SERVICE_NODE).unwrap_err(), FilterError::Limit(want));
        }
    }

    #[test]
    fn work_accumulates_over_rows_and_negated_filters_stop_matching_at_the_limit() {
        let filter = Filter::parse("Node not matches `^y[ab]{1000}`", SERVICE_NODE).unwrap();
        let row = format!(r#"{{"Node":"{}"}}"#, "x".repeat(100_000));
        let mut work = Work::default();
        let matched = [(); 4].map(|()| filter.matches_within(row.as_bytes(), &mut work));
        assert_eq!((matched, work.check()), ([true, true, false, false], Err(LimitError::Steps)));
    }

    #[test]
    fn invalid_filters_are_rejected_with_the_reason() {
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
