//! Compares strings and JSON with recordings in which placeholders stand for values that vary between runs.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Map, Number, Value};

/// `{{index:3}}`, or `{{num}}` without a number.
static MARK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{\{(\w+)(?::(\d+))?\}\}").unwrap());
/// Maximum number of characters of a value in a failure message.
const SHOWN_MAX: usize = 300;

/// Matches any value.
const ANY: &str = "{{any}}";

/// The kind and the number of a placeholder.
type Mark<'a> = (&'a str, Option<u32>);

fn mark_of<'a>(found: &Captures<'a>) -> Mark<'a> {
    let number = found.get(2).map(|number| number.as_str().parse().unwrap());
    (found.get(1).unwrap().as_str(), number)
}

/// Returns the placeholder if it is the entire string.
fn only_mark(text: &str) -> Option<Mark<'_>> {
    let found = MARK.captures(text)?;
    (found[0].len() == text.len()).then(|| mark_of(&found))
}

/// The regular expression for the values of a placeholder kind.
fn form(kind: &str) -> &'static str {
    match kind {
        "uuid" => "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}",
        "index" | "mark" => "[0-9]+",
        "hash" => r#"[^\s"]+"#,
        "num" => r"-?[0-9]+(?:\.[0-9]+)?",
        "time" => r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:]{8}(?:\.[0-9]+)?Z",
        _ => panic!("unknown placeholder kind {kind}"),
    }
}

/// Truncates a value for a failure message.
fn shown(value: &Value) -> String {
    value.to_string().chars().take(SHOWN_MAX).collect()
}

/// Prefixes each difference with its location.
pub(super) fn at(place: &str, differences: impl IntoIterator<Item = String>) -> Vec<String> {
    differences.into_iter().map(|difference| format!("{place}: {difference}")).collect()
}

/// The values of the placeholders in one run.
#[derive(Clone, Default)]
pub(super) struct Bindings(BTreeMap<(String, u32), Vec<u8>>);

impl Bindings {
    /// Binds a placeholder to a value, or returns the conflict. A placeholder always has the same value,
    /// different placeholders of one kind have different values, and index placeholders are ordered by their
    /// numbers.
    fn bind(&mut self, (kind, number): Mark<'_>, value: &[u8]) -> Option<String> {
        let number = number?;
        let name = |number: u32| format!("{{{{{kind}:{number}}}}}");
        let text = |value: &[u8]| String::from_utf8_lossy(&value[..value.len().min(80)]).into_owned();
        let this = (kind.to_owned(), number);
        if let Some(known) = self.0.get(&this) {
            let changed = || format!("{} was {}, is now {}", name(number), text(known), text(value));
            return (known != value).then(changed);
        }
        let index = |value: &[u8]| -> u64 { text(value).parse().unwrap() };
        for ((_, other), known) in self.0.iter().filter(|((of, _), _)| of == kind) {
            let (one, two) = (name(number), name(*other));
            if known == value {
                return Some(format!("{one} is the same as {two}: {}", text(value)));
            }
            if kind == "index" && (*other < number) != (index(known) < index(value)) {
                return Some(format!("{one} is {}, out of order with {two}: {}", text(value), text(known)));
            }
        }
        self.0.insert(this, value.to_owned());
        None
    }

    fn value(&self, (kind, number): Mark<'_>) -> Option<&Vec<u8>> {
        self.0.get(&(kind.to_owned(), number?))
    }

    /// Replaces the placeholders in part of a request with the values of this run.
    pub(super) fn fill(&self, text: &str) -> String {
        let value = |found: &Captures<'_>| match self.value(mark_of(found)) {
            Some(value) => String::from_utf8_lossy(value).into_owned(),
            None => found[0].to_owned(),
        };
        MARK.replace_all(text, value).into_owned()
    }

    /// Builds a request body from a string or JSON, replacing its placeholders.
    pub(super) fn fill_body(&self, body: &Value) -> Vec<u8> {
        match body {
            Value::Null => Vec::new(),
            Value::String(text) => match only_mark(text).and_then(|mark| self.value(mark)) {
                Some(bytes) => bytes.clone(),
                None => self.fill(text).into_bytes(),
            },
            json => self.fill_json(json).to_string().into_bytes(),
        }
    }

    fn fill_json(&self, json: &Value) -> Value {
        match json {
            Value::String(text) => match only_mark(text) {
                Some(("index", _)) => self.fill(text).parse::<u64>().unwrap().into(),
                _ => self.fill(text).into(),
            },
            Value::Array(values) => values.iter().map(|value| self.fill_json(value)).collect(),
            Value::Object(fields) => {
                fields.iter().map(|(name, value)| (name.clone(), self.fill_json(value))).collect()
            }
            other => other.clone(),
        }
    }

    /// Compares the received bytes with the placeholder `wanted`.
    pub(super) fn compare_bytes(&mut self, wanted: &str, got: &[u8]) -> Option<String> {
        self.bind(only_mark(wanted).unwrap(), got)
    }

    /// Returns the differences between the expected and the received string.
    pub(super) fn compare_text(&mut self, wanted: &str, got: &str) -> Vec<String> {
        let wrong = || vec![format!("expected {wanted:?}, got {got:?}")];
        let (mut pattern, mut marks, mut end) = (vec![r"\A".to_owned()], Vec::new(), 0);
        for found in MARK.captures_iter(wanted) {
            let (whole, mark) = (found.get(0).unwrap(), mark_of(&found));
            pattern.push(format!("{}({})", regex::escape(&wanted[end..whole.start()]), form(mark.0)));
            marks.push(mark);
            end = whole.end();
        }
        if marks.is_empty() {
            return if wanted == got { Vec::new() } else { wrong() };
        }
        pattern.push(format!(r"{}\z", regex::escape(&wanted[end..])));
        let Some(found) = Regex::new(&pattern.concat()).unwrap().captures(got) else { return wrong() };
        let values = found.iter().skip(1).map(|value| value.unwrap().as_str());
        marks.into_iter().zip(values).filter_map(|(mark, value)| self.bind(mark, value.as_bytes())).collect()
    }

    /// Returns the differences between the expected and the received JSON value at `place`.
    pub(super) fn compare(
        &mut self,
        wanted: &Value,
        got: &Value,
        place: &str,
        any_order: bool,
    ) -> Vec<String> {
        let wrong = || vec![format!("{place}: expected {}, got {}", shown(wanted), shown(got))];
        if matches!(wanted, Value::String(text) if text == ANY) {
            return Vec::new();
        }
        if let Value::String(text) = wanted
            && let Some(mark @ ("index" | "num", _)) = only_mark(text)
        {
            let Value::Number(number) = got else { return wrong() };
            return at(place, self.bind(mark, number.to_string().as_bytes()));
        }
        match (wanted, got) {
            (Value::String(wanted), Value::String(got)) => at(place, self.compare_text(wanted, got)),
            (Value::Object(wanted), Value::Object(got)) => self.compare_fields(wanted, got, place, any_order),
            (Value::Array(wanted), Value::Array(got)) => self.compare_lists(wanted, got, place, any_order),
            (Value::Number(one), Value::Number(two)) if is_same_number(one, two) => Vec::new(),
            _ if wanted == got => Vec::new(),
            _ => wrong(),
        }
    }

    fn compare_fields(
        &mut self,
        wanted: &Map<String, Value>,
        got: &Map<String, Value>,
        place: &str,
        any_order: bool,
    ) -> Vec<String> {
        let mut all = Vec::new();
        for (name, value) in wanted {
            let place = format!("{place}.{name}");
            match got.get(name) {
                Some(found) => all.extend(self.compare(value, found, &place, any_order)),
                None => all.push(format!("{place}: missing, expected {}", shown(value))),
            }
        }
        let surplus = got.iter().filter(|(name, _)| !wanted.contains_key(*name));
        all.extend(surplus.map(|(name, value)| format!("{place}.{name}: not expected: {}", shown(value))));
        all
    }

    fn compare_lists(
        &mut self,
        wanted: &[Value],
        got: &[Value],
        place: &str,
        any_order: bool,
    ) -> Vec<String> {
        if wanted.len() != got.len() {
            let (one, two) = (wanted.len(), got.len());
            return vec![format!(
                "{place}: expected {one} elements, got {two}: {}",
                shown(&Value::from(got))
            )];
        }
        let mut got: Vec<&Value> = got.iter().collect();
        if any_order {
            // Pair each expected element with the first received one that matches, or else with a leftover one.
            let mut places = Vec::new();
            for value in wanted {
                let fitting = got.iter().enumerate().find_map(|(other, found)| {
                    let mut seen = self.clone();
                    let differences = seen.compare(value, found, place, true);
                    differences.is_empty().then_some((other, seen))
                });
                places.push(fitting.map(|(other, seen)| {
                    *self = seen;
                    got.remove(other)
                }));
            }
            let mut rest = got.into_iter();
            got = places.into_iter().filter_map(|found| found.or_else(|| rest.next())).collect();
        }
        let mut all = Vec::new();
        for (position, (value, found)) in wanted.iter().zip(got).enumerate() {
            all.extend(self.compare(value, found, &format!("{place}[{position}]"), any_order));
        }
        all
    }
}

/// Whether two numbers are equal, treating `0` and `0.0` as the same.
fn is_same_number(one: &Number, two: &Number) -> bool {
    one == two || ((one.is_f64() || two.is_f64()) && one.as_f64() == two.as_f64())
}
