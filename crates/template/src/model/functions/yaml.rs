//! Parses YAML like Go's `yaml.v2`, with YAML 1.1 types and octal numbers.

use granit_parser::{Event, Parser, ScalarStyle};

use super::super::syntax::Number;
use super::super::value::types::ANY_MAP;
use super::super::value::{Key, Map, Text, Value};
use super::Outcome;

/// Maximum nesting depth. It bounds stack usage, because values are dropped recursively.
const DEPTH_MAX: usize = 100;
/// Maximum number of values after expanding aliases.
const VALUES_MAX: usize = 1_000_000;

/// A list or map whose end has not been read yet.
struct OpenCollection {
    anchor: usize,
    /// The number of values read before this list or map started.
    before: usize,
    items: Vec<Value>,
    is_map: bool,
}

/// Parses the first document in `text`.
pub(super) fn parse(text: &Text) -> Outcome {
    let text = text.lossy();
    let mut open: Vec<OpenCollection> = Vec::new();
    let mut anchors: Vec<(usize, Value, usize)> = Vec::new();
    let mut count = 0;
    for next in Parser::new_from_str(&text) {
        let (event, _) =
            next.map_err(|error| format!("yaml: line {}: {}", error.marker().line(), error.info()))?;
        count += 1;
        let (anchor, size, done) = match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none();
                (anchor, 1, if is_plain { resolve(&text) } else { text.as_ref().into() })
            }
            Event::Alias { anchor_id: id, .. } => {
                let known = anchors.iter().rev().find(|(anchor, ..)| *anchor == id);
                let (_, value, size) = known.ok_or("yaml: unknown anchor")?;
                count += size;
                (0, 0, value.clone())
            }
            Event::SequenceStart { anchor_id: anchor, .. }
            | Event::MappingStart { anchor_id: anchor, .. } => {
                let is_map = matches!(event, Event::MappingStart { .. });
                open.push(OpenCollection { anchor, before: count, items: Vec::new(), is_map });
                if open.len() > DEPTH_MAX {
                    return Err(format!("yaml: more than {DEPTH_MAX} levels of nesting"));
                }
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => match open.pop() {
                Some(ended) => (ended.anchor, count - ended.before, ended.value()?),
                None => continue,
            },
            Event::DocumentEnd { .. } => break,
            _ => continue,
        };
        if count > VALUES_MAX {
            return Err("yaml: document contains excessive aliasing".to_owned());
        }
        if anchor > 0 {
            anchors.push((anchor, done.clone(), size));
        }
        match open.last_mut() {
            Some(outer) => outer.items.push(done),
            None => return Ok(done),
        }
    }
    Ok(Value::Nil)
}

impl OpenCollection {
    fn value(self) -> Outcome {
        if !self.is_map {
            return Ok(Value::list(self.items.into_iter().map(Value::wrapped)));
        }
        let map = Map::new(ANY_MAP, []);
        let mut items = self.items.into_iter();
        while let (Some(name), Some(value)) = (items.next(), items.next()) {
            let is_merge = matches!(&name, Value::Text(text) if **text == *b"<<");
            match (is_merge, &value) {
                (true, Value::Map(more)) => merge(&map, more),
                (true, Value::List(maps)) => {
                    for more in maps.items() {
                        if let Value::Map(more) = more {
                            merge(&map, more);
                        }
                    }
                }
                _ => {
                    let key = Key::from_value(&name);
                    map.insert(
                        key.ok_or_else(|| format!("yaml: invalid map key: {}", name.type_name()))?,
                        value,
                    );
                }
            }
        }
        Ok(Value::Map(map))
    }
}

/// Implements the merge key `<<`: copies the entries of `more` that `map` does not have yet.
fn merge(map: &Map, more: &Map) {
    for (key, value) in more.entries().iter() {
        if map.get(key).is_none() {
            map.insert(key.clone(), value.clone());
        }
    }
}

/// Resolves an unquoted scalar to a typed value.
pub(super) fn resolve(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Nil,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Value::Bool(true);
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Value::Bool(false);
        }
        ".nan" | ".NaN" | ".NAN" => return Value::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => return Value::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => return Value::Float(f64::NEG_INFINITY),
        _ => {}
    }
    let is_number = text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));
    if !is_number || is_date(text) {
        return text.into();
    }
    let plain = text.replace('_', "");
    if let Ok(number) = Number::parse(&plain)
        && !number.is_float()
    {
        match (number.int, number.uint) {
            (Some(int), _) => return Value::Int(int),
            (None, Some(uint)) => return Value::Uint64(uint),
            (None, None) => {}
        }
    }
    let digits = plain.trim_start_matches(['+', '-']);
    let is_float = digits.len() + 1 >= plain.len()
        && digits.contains(|one: char| one.is_ascii_digit())
        && digits.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte));
    match plain.parse() {
        Ok(number) if is_float => Value::Float(number),
        _ => text.into(),
    }
}

/// Whether `text` is a YAML date. Dates are parsed as strings, but must be quoted on output.
pub(super) fn is_date(text: &str) -> bool {
    let Some((day, rest)) = text.split_at_checked(text.find(['T', 't', ' ']).unwrap_or(text.len())) else {
        return false;
    };
    let parts: Vec<&str> = day.split('-').collect();
    let is_number = |part: &str, lengths: std::ops::RangeInclusive<usize>, max: u32| {
        let is_plain = part.bytes().all(|byte| byte.is_ascii_digit());
        lengths.contains(&part.len()) && is_plain && part.parse().is_ok_and(|number: u32| number <= max)
    };
    let [year, month, day] = parts[..] else { return false };
    if !(is_number(year, 4..=4, 9999) && is_number(month, 1..=2, 12) && is_number(day, 1..=2, 31)) {
        return false;
    }
    let clock = rest.get(1..).unwrap_or_default();
    let clock = match (rest.chars().next(), clock.find(['Z', '+', '-'])) {
        (None, _) => return true,
        (Some(' '), None) => clock,
        (Some('T' | 't'), Some(zone)) => &clock[..zone],
        _ => return false,
    };
    let clock = clock.split_once('.').map_or(clock, |(clock, _)| clock);
    let parts: Vec<&str> = clock.split(':').collect();
    parts.len() == 3
        && is_number(parts[0], 1..=2, 23)
        && parts[1..].iter().all(|part| is_number(part, 1..=2, 59))
}

#[cfg(test)]
mod tests {
    use super::super::super::print;
    use super::parse;

    #[test]
    fn values_have_the_types_of_yaml_1_1() {
        for (text, want) in [
            ("- 1\n- 010\n- 0x10\n- 0b11\n- 1.0\n- ~\n- 'q'\n- yes", "[1 8 16 3 1 <nil> q true]"),
            (
                "- 1e3\n- 12:30:45\n- 1_000\n- .5\n- +7\n- 1.2.3\n- - a\n- 0.5s",
                "[1000 12:30:45 1000 0.5 7 1.2.3 [a] 0.5s]",
            ),
            ("a: &x {b: 1}\nc:\n  <<: *x\n  d: 2", "map[a:map[b:1] c:map[b:1 d:2]]"),
            ("on: 1\n2: x\n1.5: z", "map[true:1 1.5:z 2:x]"),
            ("2020-01-02", "2020-01-02"),
            ("- |\n  a\n  b\n- >\n  a\n  b", "[a\nb\n a b\n]"),
            ("# nothing", "<nil>"),
        ] {
            assert_eq!(print::text(&parse(&text.into()).unwrap()), want, "{text}");
        }
        assert!(parse(&"a: [".into()).unwrap_err().starts_with("yaml: line "));
        assert!(parse(&"[".repeat(300).into()).is_err());
    }
}
