//! Resolves unquoted YAML values as cloud-init does, by the YAML 1.1 rules that `PyYAML` implements.

use super::yaml::{Kind, Node, Style, Type};

/// The type of a scalar.
pub(super) fn type_of(node: &Node) -> Option<Type> {
    match &node.kind {
        Kind::Scalar { text, style: Style::Plain } => Some(resolve(text)),
        Kind::Scalar { .. } => Some(Type::Text),
        Kind::List { .. } | Kind::Map { .. } | Kind::Alias => None,
    }
}

/// The value of an integer scalar.
pub(super) fn number(node: &Node) -> Option<i64> {
    node.text().filter(|_| type_of(node) == Some(Type::Int)).and_then(integer)
}

/// Returns the integer value of a scalar if it differs from the spelling: `0744` is 484, and `12:30` is 750.
pub(super) fn disguised_number(node: &Node) -> Option<i64> {
    number(node)
        .filter(|number| node.text().is_some_and(|text| text.trim_start_matches('+') != number.to_string()))
}

/// Returns the string that a command receives for this value as an argument, or `None` if it is passed
/// unchanged.
pub(super) fn changed_argument(node: &Node) -> Option<String> {
    let text = node.text()?;
    let argument = match type_of(node)? {
        Type::Text => return None,
        Type::Null => "None".to_owned(),
        Type::Bool if ["yes", "true", "on"].iter().any(|word| text.eq_ignore_ascii_case(word)) => {
            "True".to_owned()
        }
        Type::Bool => "False".to_owned(),
        Type::Int => integer(text)?.to_string(),
        // `1.10` becomes `1.1`.
        Type::Float => {
            let short = text.trim_end_matches('0');
            if short.ends_with('.') { format!("{short}0") } else { short.to_owned() }
        }
    };
    (argument != text).then_some(argument)
}

fn resolve(text: &str) -> Type {
    // Each word is recognised in three spellings: `yes`, `Yes` and `YES`.
    let is_word = |words: &[&str]| {
        words.iter().any(|word| {
            let rest = text.get(1..).unwrap_or_default();
            text.eq_ignore_ascii_case(word)
                && (rest == &word[1..] || text.bytes().all(|byte| byte.is_ascii_uppercase()))
        })
    };
    if ["", "~"].contains(&text) || is_word(&["null"]) {
        Type::Null
    } else if is_word(&["yes", "no", "true", "false", "on", "off"]) {
        Type::Bool
    } else if integer(text).is_some() {
        Type::Int
    } else if is_float(text) {
        Type::Float
    } else {
        Type::Text
    }
}

fn integer(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let plain = digits.replace('_', "");
    let in_base = |digits: &str, radix| {
        let is_signed = digits.starts_with(['+', '-']);
        i64::from_str_radix(digits, radix).ok().filter(|_| !is_signed)
    };
    let number = if let Some(binary) = plain.strip_prefix("0b") {
        in_base(binary, 2)?
    } else if let Some(hexadecimal) = plain.strip_prefix("0x") {
        in_base(hexadecimal, 16)?
    } else if plain.contains(':') {
        sixties(&plain)?
    } else if plain.len() > 1 && plain.starts_with('0') {
        in_base(&plain, 8)?
    } else {
        in_base(&plain, 10)?
    };
    Some(if text.starts_with('-') { -number } else { number })
}

/// A number in base 60, such as `12:30:45`.
fn sixties(text: &str) -> Option<i64> {
    if text.starts_with('0') {
        return None;
    }
    let mut parts = text.split(':');
    let first: i64 = parts.next()?.parse().ok()?;
    parts.try_fold(first, |sum, part| {
        let digit = part.parse::<i64>().ok().filter(|digit| part.len() <= 2 && (0..60).contains(digit))?;
        sum.checked_mul(60)?.checked_add(digit)
    })
}

fn is_float(text: &str) -> bool {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text).replace('_', "");
    if [".inf", ".Inf", ".INF", ".nan", ".NaN", ".NAN"].contains(&digits.as_str()) {
        return true;
    }
    let (number, exponent) = digits
        .split_once(['e', 'E'])
        .map_or((digits.as_str(), None), |(number, exponent)| (number, Some(exponent)));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let has_point = number.split_once('.').is_some_and(|(whole, part)| {
        is_number(whole) && is_number(part) && !(whole.is_empty() && part.is_empty())
    });
    let is_exponent = |text: &str| {
        text.strip_prefix(['+', '-']).is_some_and(|digits| !digits.is_empty() && is_number(digits))
    };
    has_point && exponent.is_none_or(is_exponent)
}

#[cfg(test)]
mod tests {
    use super::{changed_argument, disguised_number, type_of};
    use crate::model::yaml::{Type, parse};

    #[test]
    fn resolves_types_and_numbers_like_pyyaml() {
        for (text, kind, number) in [
            ("yes", Type::Bool, None),
            ("No", Type::Bool, None),
            ("OFF", Type::Bool, None),
            ("nO", Type::Text, None),
            ("y", Type::Text, None),
            ("~", Type::Null, None),
            ("Null", Type::Null, None),
            ("12", Type::Int, None),
            ("0", Type::Int, None),
            ("-3", Type::Int, None),
            ("0644", Type::Int, Some(420)),
            ("0x1f", Type::Int, Some(31)),
            ("12:30", Type::Int, Some(750)),
            ("1_000", Type::Int, Some(1000)),
            ("0o600", Type::Text, None),
            ("0888", Type::Text, None),
            ("08:30", Type::Text, None),
            ("12:75", Type::Text, None),
            ("1e3", Type::Text, None),
            ("1.5e3", Type::Text, None),
            ("1.5", Type::Float, None),
            ("1.5e+3", Type::Float, None),
            (".5", Type::Float, None),
            ("1.2.3", Type::Text, None),
            ("\"12\"", Type::Text, None),
            ("!!str 0644", Type::Text, None),
        ] {
            let root = parse(&format!("a: {text}\n")).unwrap().unwrap();
            let node = &root.entries()[0].1;
            assert_eq!((type_of(node), disguised_number(node)), (Some(kind), number), "{text}");
        }
    }

    #[test]
    fn arguments_are_passed_as_python_prints_them() {
        for (text, argument) in [
            ("on", Some("True")),
            ("False", None),
            ("~", Some("None")),
            ("0644", Some("420")),
            ("1.10", Some("1.1")),
            ("1.0", None),
            ("1.25", None),
            ("5", None),
            ("a", None),
            ("\"on\"", None),
        ] {
            let root = parse(&format!("a: {text}\n")).unwrap().unwrap();
            assert_eq!(changed_argument(&root.entries()[0].1).as_deref(), argument, "{text}");
        }
    }
}
