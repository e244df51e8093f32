//! Sprig functions for regular expressions. Their argument order differs from that of consul-template's own
//! functions.

use regex::Regex;

use super::super::super::run::Session;
use super::super::super::value::Value;
use super::super::{Function, Outcome, fixed};
use super::{INT, STRING, text_of};

const TWO: &[super::Type] = &[STRING, STRING];
const WITH_COUNT: &[super::Type] = &[STRING, STRING, INT];
const THREE: &[super::Type] = &[STRING, STRING, STRING];

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_regexMatch", TWO, |session, values| {
        Ok(matches(session, values, |pattern, text| Value::Bool(pattern.is_match(text)))
            .unwrap_or(Value::Bool(false)))
    }),
    fixed("sprig_mustRegexMatch", TWO, |session, values| {
        matches(session, values, |pattern, text| Value::Bool(pattern.is_match(text)))
    }),
    fixed("sprig_regexFind", TWO, |session, values| {
        matches(session, values, |pattern, text| pattern.find(text).map_or("", |found| found.as_str()).into())
    }),
    fixed("sprig_regexFindAll", WITH_COUNT, |session, values| {
        let count = count(&values[2]);
        matches(session, values, |pattern, text| {
            Value::texts(pattern.find_iter(text).take(count).map(|found| found.as_str()))
        })
    }),
    fixed("sprig_regexReplaceAll", THREE, |session, values| {
        let new = text_of(&values[2]);
        matches(session, values, |pattern, text| pattern.replace_all(text, &*new.lossy()).into_owned().into())
    }),
    fixed("sprig_regexReplaceAllLiteral", THREE, |session, values| {
        let new = text_of(&values[2]);
        matches(session, values, |pattern, text| {
            pattern.replace_all(text, regex::NoExpand(&new.lossy())).into_owned().into()
        })
    }),
    fixed("sprig_regexSplit", WITH_COUNT, |session, values| {
        let count = count(&values[2]);
        matches(session, values, |pattern, text| Value::texts(pattern.splitn(text, count)))
    }),
    fixed("sprig_regexQuoteMeta", &[STRING], |_, values| {
        let text = text_of(&values[0]);
        let special = r"\.+*?()|[]{}^$";
        let quoted = text.lossy().chars().fold(String::new(), |mut quoted, character| {
            if special.contains(character) {
                quoted.push('\\');
            }
            quoted.push(character);
            quoted
        });
        Ok(quoted.into())
    }),
];

/// Converts a limit on the number of results. A negative number means no limit.
fn count(value: &Value) -> usize {
    value.as_int().and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX)
}

fn matches(session: &mut Session<'_>, values: &[Value], run: impl FnOnce(&Regex, &str) -> Value) -> Outcome {
    let pattern = session.patterns.get(&text_of(&values[0]).lossy())?;
    Ok(run(&pattern, &text_of(&values[1]).lossy()))
}
