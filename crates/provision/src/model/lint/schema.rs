//! Checks the keys of a file and the types of their values. All formats use coreos-cloudinit's messages.

use super::yaml::{Kind, Node, Type};
use super::{Finding, Rule, Severity, python};

/// The expected type of a value.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Text,
    Bool,
    Int,
    Float,
    /// Anything; the value is not checked.
    Any,
    /// One of the listed strings.
    Word(&'static [&'static str]),
    /// A string of three or four octal digits.
    Mode,
    /// A list of strings.
    Texts,
    Map(&'static [(&'static str, Expected)]),
    /// A map with these keys, and with others whose values are not checked.
    Open(&'static [(&'static str, Expected)], &'static [&'static str]),
    /// A list of maps.
    Maps(&'static [(&'static str, Expected)]),
    /// A map with many keys, grouped by the type of their values.
    Keys(&'static Keys),
}

/// The keys of a map, grouped by the type of their values.
pub(super) struct Keys {
    pub(super) text: &'static [&'static str],
    pub(super) bool: &'static [&'static str],
    pub(super) int: &'static [&'static str],
    pub(super) float: &'static [&'static str],
    pub(super) words: &'static [(&'static str, &'static [&'static str])],
}

impl Expected {
    /// The name of the type in coreos-cloudinit's messages.
    fn name(self) -> &'static str {
        match self {
            Self::Text | Self::Word(_) | Self::Mode | Self::Any => "string",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Float => "float64",
            Self::Texts => "[]string",
            Self::Map(_) | Self::Open(..) | Self::Keys(_) => "struct",
            Self::Maps(_) => "[]struct",
        }
    }

    /// The expected type for a key of this map; `None` if the key is unknown.
    pub(super) fn below(self, key: &str) -> Option<Expected> {
        match self {
            Self::Map(fields) | Self::Maps(fields) => {
                fields.iter().find(|(name, _)| *name == key).map(|(_, want)| *want)
            }
            Self::Open(fields, others) => {
                Self::Map(fields).below(key).or_else(|| others.contains(&key).then_some(Self::Any))
            }
            Self::Keys(keys) => {
                let words = keys.words.iter().find(|(name, _)| *name == key);
                words.map(|(_, words)| Self::Word(words)).or_else(|| {
                    let lists = [
                        (keys.text, Self::Text),
                        (keys.bool, Self::Bool),
                        (keys.int, Self::Int),
                        (keys.float, Self::Float),
                    ];
                    lists.into_iter().find(|(names, _)| names.contains(&key)).map(|(_, want)| want)
                })
            }
            _ => None,
        }
    }

    /// Whether the value has this type. coreos-cloudinit also accepts a number or boolean as a string, but never the reverse.
    fn takes(self, value: &Node, reading: Strictness) -> bool {
        let scalar = reading.type_of(value);
        match (self, &value.kind) {
            (Self::Any, _) | (_, Kind::Alias) => true,
            _ if scalar == Some(Type::Null) => true,
            (Self::Text | Self::Word(_) | Self::Mode, Kind::Scalar { .. }) => {
                reading == Strictness::Lenient || scalar == Some(Type::Text)
            }
            (Self::Texts | Self::Maps(_), Kind::List { .. })
            | (Self::Map(_) | Self::Open(..) | Self::Keys(_), Kind::Map { .. }) => true,
            (Self::Bool, _) => scalar == Some(Type::Bool),
            (Self::Int, _) => scalar == Some(Type::Int),
            (Self::Float, _) => matches!(scalar, Some(Type::Int | Type::Float)),
            _ => false,
        }
    }
}

/// How strictly the consuming program parses a file.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Strictness {
    /// Like Ignition: a value of the wrong type is rejected.
    Exact,
    /// Like coreos-cloudinit: a key may have `-` instead of `_`, and a value of the wrong type is ignored.
    Lenient,
    /// Like cloud-init: a value of the wrong type makes the module that uses it fail, except for a quoted
    /// boolean.
    Python,
}

impl Strictness {
    fn type_of(self, value: &Node) -> Option<Type> {
        if self == Self::Python { python::type_of(value) } else { value.scalar_type() }
    }

    /// Builds the finding for a value of the wrong type. Its `reason` and `fix` name the expected type.
    fn wrong_type(self, place: &Node, value: &Node, name: &str, want: Expected) -> Finding {
        let finding = wrong_type(place, name, want);
        let words = ["true", "false", "yes", "no", "on", "off", "1", "0"];
        let is_boolean = |text: &str| words.iter().any(|word| text.eq_ignore_ascii_case(word));
        match self {
            Self::Lenient => finding,
            Self::Python if matches!(want, Expected::Bool) && value.text().is_some_and(is_boolean) => {
                let reason = format!(
                    "cloud-init reads \"{name}\" as a boolean, but its schema requires true or false"
                );
                Finding { reason, ..finding }.into_note()
            }
            Self::Exact | Self::Python => Finding { severity: Severity::Error, ..finding },
        }
    }
}

/// Checks `root` against `want`. Returns the findings about keys and types separately from those about
/// values, because coreos-cloudinit reports them in that order.
pub(super) fn check(root: &Node, want: Expected, reading: Strictness) -> (Vec<Finding>, Vec<Finding>) {
    let mut walk = Walk { reading, types: Vec::new(), values: Vec::new() };
    if want.takes(root, reading) {
        walk.map(root, want);
    } else {
        walk.types.push(reading.wrong_type(root, root, "", want));
    }
    (walk.types, walk.values)
}

struct Walk {
    reading: Strictness,
    types: Vec<Finding>,
    values: Vec<Finding>,
}

impl Walk {
    fn map(&mut self, node: &Node, want: Expected) {
        let mut seen: Vec<(String, usize)> = Vec::new();
        for (key, value) in node.entries() {
            let Some(spelled) = key.text() else { continue };
            let name = match self.reading {
                Strictness::Lenient => spelled.replace('-', "_"),
                Strictness::Exact | Strictness::Python => spelled.to_owned(),
            };
            // `<<: *name` includes the keys of another map.
            if spelled == "<<" {
                continue;
            }
            if let Some((_, line)) = seen.iter().find(|(earlier, _)| *earlier == name) {
                self.types.push(Finding::at(
                    key,
                    Rule::DuplicateKey,
                    format!("\"{name}\" is already set on line {line}; only this second value is used"),
                    format!("remove the entry on line {line}, or move its content here"),
                ));
            }
            seen.push((name.clone(), key.line));
            match want.below(&name) {
                None => self.types.push(Finding::at(
                    key,
                    Rule::UnknownKey,
                    format!("unrecognized key \"{spelled}\""),
                    advice_for_unknown(&name, want),
                )),
                Some(inner) => self.value(key, spelled, value, inner),
            }
        }
    }

    fn value(&mut self, key: &Node, name: &str, value: &Node, want: Expected) {
        if !want.takes(value, self.reading) {
            self.types.push(self.reading.wrong_type(key, value, name, want));
            return;
        }
        // Null is treated as not set.
        if self.reading.type_of(value) == Some(Type::Null) {
            return;
        }
        match want {
            Expected::Map(_) | Expected::Open(..) | Expected::Keys(_) => self.map(value, want),
            Expected::Maps(_) => {
                for item in value.items() {
                    if matches!(item.kind, Kind::Map { .. } | Kind::Alias) {
                        self.map(item, want);
                    } else {
                        self.types.push(self.reading.wrong_type(item, item, name, Expected::Map(&[])));
                    }
                }
            }
            Expected::Texts => {
                for item in value.items().iter().filter(|item| !Expected::Text.takes(item, self.reading)) {
                    self.types.push(self.reading.wrong_type(item, item, name, Expected::Text));
                }
            }
            Expected::Word(words) => {
                // An empty string counts as not set.
                let text = value.text().unwrap_or_default();
                if !text.is_empty() && !words.contains(&text) {
                    self.values.push(Finding::at(
                        key,
                        Rule::InvalidValue,
                        format!("invalid value {text}"),
                        format!("use one of {}", words.join(", ")),
                    ));
                }
            }
            Expected::Mode => {
                let text = value.text().unwrap_or_default();
                if !text.is_empty() && !is_octal_mode(text) {
                    self.values.push(Finding::at(
                        key,
                        Rule::InvalidValue,
                        format!("invalid value {text}"),
                        "use three or four octal digits in quotes, such as \"0644\"",
                    ));
                }
            }
            Expected::Text | Expected::Bool | Expected::Int | Expected::Float | Expected::Any => {}
        }
    }
}

fn wrong_type(node: &Node, name: &str, want: Expected) -> Finding {
    let advice = match want {
        Expected::Bool => "use true or false without quotes",
        Expected::Int | Expected::Float => "write the number without quotes",
        Expected::Text | Expected::Word(_) | Expected::Mode | Expected::Any => {
            "use a single string in quotes"
        }
        Expected::Texts => "use a list, with one `- \"…\"` per line",
        Expected::Map(_) | Expected::Open(..) | Expected::Keys(_) => {
            "add indented `key: value` lines below it"
        }
        Expected::Maps(_) => "use a list whose entries start with `- key: value`",
    };
    Finding::at(
        node,
        Rule::WrongType,
        format!("incorrect type for \"{name}\" (want {})", want.name()),
        advice,
    )
}

fn advice_for_unknown(name: &str, want: Expected) -> String {
    match similar_key(name, want) {
        Some(near) => format!("it is ignored; did you mean `{near}`?"),
        None => "it is ignored: remove it, or move it to the right place".to_owned(),
    }
}

/// A known key with a similar name.
pub(super) fn similar_key(name: &str, want: Expected) -> Option<&'static str> {
    let names =
        |fields: &[(&'static str, Expected)]| fields.iter().map(|(name, _)| *name).collect::<Vec<_>>();
    let known: Vec<&'static str> = match want {
        Expected::Map(fields) | Expected::Maps(fields) => names(fields),
        Expected::Open(fields, others) => [names(fields).as_slice(), others].concat(),
        Expected::Keys(keys) => [keys.text, keys.bool, keys.int, keys.float].concat(),
        _ => Vec::new(),
    };
    let plain = |name: &str| name.to_ascii_lowercase().replace('-', "_");
    known.into_iter().find(|other| is_near(&plain(name), &plain(other)))
}

/// Whether the words differ in one letter, or in two letters that are swapped.
fn is_near(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let start = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let (one, other) = (&one[start..], &other[start..]);
    let end = one.iter().rev().zip(other.iter().rev()).take_while(|(a, b)| a == b).count();
    let (one, other) = (&one[..one.len() - end], &other[..other.len() - end]);
    (one.len() <= 1 && other.len() <= 1)
        || (one.len() == 2 && other.len() == 2 && one[0] == other[1] && one[1] == other[0])
}

fn is_octal_mode(text: &str) -> bool {
    let digits = if text.len() == 5 { text.strip_prefix('0').unwrap_or("") } else { text };
    (3..=4).contains(&digits.len()) && digits.bytes().all(|byte| (b'0'..=b'7').contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::is_near;

    #[test]
    fn recognises_single_letter_typos() {
        assert!(
            is_near("hostnme", "hostname")
                && is_near("wirte_files", "write_files")
                && is_near("units", "unit")
        );
        assert!(!is_near("runcmd", "units") && !is_near("", "name"));
    }
}
