//! Configuration values with line numbers. Types are coerced as in Consul: `"8500"` is a number, a string is
//! a one-element list, and a list of one object is that object.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::duration;
use crate::lines::Lines;

/// A value, and the lines on which it and its parts begin.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a> {
    pub value: &'a Value,
    /// The line numbers of the value and its children.
    pub lines: &'a Lines,
}

/// The result of a type conversion. The error is a message such as `expected a whole number, got "x"`.
pub type Converted<T> = Result<T, String>;

impl<'a> Item<'a> {
    /// Returns the line on which the value starts.
    pub fn line(self) -> usize {
        self.lines.line()
    }

    /// Unwraps a one-element list; returns any other value unchanged.
    #[must_use]
    pub fn single(self) -> Self {
        match self.value {
            Value::Array(list) if list.len() == 1 => Self { value: &list[0], lines: self.lines.of("0") },
            _ => self,
        }
    }

    /// Returns the elements of a list, or the value itself if it is not a list.
    pub fn elements(self) -> Vec<Self> {
        match self.value {
            Value::Array(list) => {
                let lines = |position: usize| self.lines.of(&position.to_string());
                list.iter().enumerate().map(|(at, value)| Self { value, lines: lines(at) }).collect()
            }
            _ => vec![self],
        }
    }

    /// The keys and values of an object, without those that are `null`.
    pub fn members(self) -> Converted<Vec<(&'a str, Self)>> {
        let Self { value, lines } = self.single();
        let Value::Object(object) = value else { return Err(self.expected("an object")) };
        let given = object.iter().filter(|(_, value)| !value.is_null());
        Ok(given.map(|(key, value)| (key.as_str(), Self { value, lines: lines.of(key) })).collect())
    }

    /// Converts to a string. Numbers and booleans are formatted.
    ///
    /// # Errors
    /// As with all conversions, the error names the expected type and the value found.
    pub fn text(self) -> Converted<String> {
        match self.single().value {
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            Value::Bool(boolean) => Ok(boolean.to_string()),
            _ => Err(self.expected("a string")),
        }
    }

    /// Converts to a trimmed string, or `None` if it is empty: configuration management tools write `""` for
    /// unset values.
    pub fn given_text(self) -> Converted<Option<String>> {
        Ok(Some(self.text()?.trim().to_owned()).filter(|text| !text.is_empty()))
    }

    /// Converts to a list of strings.
    pub fn texts(self) -> Converted<Vec<String>> {
        self.elements().into_iter().map(Self::text).collect()
    }

    /// Converts to a map of strings.
    pub fn text_map(self) -> Converted<BTreeMap<String, String>> {
        self.members()?.into_iter().map(|(key, item)| Ok((key.to_owned(), item.text()?))).collect()
    }

    /// Converts to a boolean. Strings such as `"true"` are accepted.
    pub fn boolean(self) -> Converted<bool> {
        let text = self.text().unwrap_or_default().trim().to_ascii_lowercase();
        match text.as_str() {
            "true" | "t" | "1" => Ok(true),
            "false" | "f" | "0" => Ok(false),
            _ => Err(self.expected("true or false")),
        }
    }

    /// Converts to an integer. Numeric strings are accepted.
    pub fn number(self) -> Converted<i64> {
        let number = match self.single().value {
            Value::Number(number) => number.as_i64(),
            Value::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        number.ok_or_else(|| self.expected("a whole number"))
    }

    /// Converts to a duration, in Go's syntax.
    pub fn duration(self) -> Converted<Duration> {
        let text = self.text().unwrap_or_default();
        let text = text.trim();
        match duration::parse_positive(text) {
            Ok(duration) => Ok(duration),
            Err(_) if text.parse::<f64>().is_ok() => Err(duration::without_unit(text)),
            Err(_) => Err(self.expected("a duration such as \"10s\"")),
        }
    }

    /// Whether the value enables anything. Configuration management tools write every key, with `false`,
    /// `""`, `[]`, 0 or -1 for unused ones.
    pub fn asks_for_something(self) -> bool {
        asks_for_something(self.value)
    }

    fn expected(self, wanted: &str) -> String {
        let found = match self.value {
            Value::Object(_) => "an object".to_owned(),
            Value::Array(_) => "a list".to_owned(),
            scalar => scalar.to_string(),
        };
        format!("expected {wanted}, got {found}")
    }
}

fn asks_for_something(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(boolean) => *boolean,
        Value::Number(number) => number.as_f64().is_some_and(|number| number > 0.0),
        Value::String(text) => !matches!(text.trim(), "" | "false" | "0" | "-1"),
        Value::Array(list) => list.iter().any(asks_for_something),
        Value::Object(object) => object.values().any(asks_for_something),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::Item;
    use crate::lines::Lines;

    #[test]
    fn values_are_converted_as_consul_does() {
        let lines = Lines::at(1);
        let item = |value: &'static str| -> Item<'_> {
            let value: Value = serde_json::from_str(value).unwrap();
            Item { value: Box::leak(Box::new(value)), lines: &lines }
        };
        assert_eq!(item(r#""8500""#).number(), Ok(8500));
        assert_eq!(item(r#"[{"a": 1}]"#).text_map().unwrap(), [("a".to_owned(), "1".to_owned())].into());
        assert_eq!(item(r#""a""#).texts().unwrap(), ["a"]);
        assert_eq!(item(r#"" a ""#).given_text(), Ok(Some("a".to_owned())));
        assert_eq!(item(r#"" ""#).given_text(), Ok(None));
        assert_eq!((item("\"True\"").boolean(), item("0").boolean()), (Ok(true), Ok(false)));
        assert_eq!(item("\"10s\"").duration(), Ok(Duration::from_secs(10)));
        assert_eq!(item("0").duration(), Ok(Duration::ZERO));
        assert_eq!(item("10").duration().unwrap_err(), "10 is not a duration: write \"10s\"");
        assert_eq!(item("\"30\"").duration().unwrap_err(), "30 is not a duration: write \"30s\"");
        assert_eq!(item("\"x\"").number().unwrap_err(), "expected a whole number, got \"x\"");
        let nothing = json!([null, false, "", [], {}, 0, -1, "false", {"enabled": false, "keys": [""]}]);
        assert!(!Item { value: &nothing, lines: &lines }.asks_for_something());
        assert!(item(r#"{"a": [0, {"b": "x"}]}"#).asks_for_something());
    }
}
