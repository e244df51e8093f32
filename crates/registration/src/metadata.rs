//! The `SERVICE_*` keys of a container, for one of its ports.
//!
//! * `SERVICE_KEY` applies to every port, `SERVICE_80_KEY` to port 80, `SERVICE_53_udp_KEY` to one protocol of a port, and
//!   `SERVICE_8000-8010_KEY` to a range of ports. The most specific key is used.
//! * If a label and an environment variable have the same key, the label is used.
//! * The prefix is case-sensitive; the rest is converted to lower case.
//! * `SERVICE_80=x` is a plain key named `80`.
//! * Whitespace and quotes around a value are stripped, because `docker run --env-file` and Compose lists keep both.

use std::collections::BTreeMap;

use corediscover_base::container::facts::{Facts, Port};

pub(crate) const PREFIX: &str = "SERVICE_";

/// The keys that apply to one port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    values: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Value {
    text: String,
    scope: Scope,
}

/// The ports that a key applies to, from least to most specific.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    All,
    Range,
    Port,
    PortAndProtocol,
}

impl Metadata {
    /// The keys of `facts` that apply to `port`.
    pub fn of(facts: &Facts, port: Port) -> Self {
        let mut metadata = Self::default();
        for (key, value) in entries(facts) {
            let Some((key, scope)) = scoped(key, port) else { continue };
            let held = metadata.values.get(&key).map(|held| held.scope);
            if held.is_none_or(|held| held <= scope) {
                metadata.values.insert(key, Value { text: value.to_owned(), scope });
            }
        }
        metadata
    }

    /// The value of `key` (lower case), unless it is missing or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.text.as_str()).filter(|text| !text.is_empty())
    }

    /// Whether a boolean key such as `check_tcp` is enabled. Any value enables it, except those that
    /// [`is_no`] matches.
    pub fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| !is_no(value))
    }

    /// Whether the value was set for this port or a range that contains it, rather than for all ports.
    pub fn is_port_specific(&self, key: &str) -> bool {
        self.values.get(key).is_some_and(|value| value.scope > Scope::All)
    }

    /// All keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.text.as_str()))
    }
}

/// Whether `value` means false. gliderlabs/registrator treats every value, including these, as true.
pub fn is_no(value: &str) -> bool {
    matches!(value.to_ascii_lowercase().as_str(), "false" | "0" | "no" | "off" | "f" | "n")
}

/// Whether the container sets a service name for any port, as `-explicit` requires.
pub fn names_a_service(facts: &Facts) -> bool {
    entries(facts).any(|(key, value)| {
        let key = key.to_ascii_lowercase();
        !value.is_empty() && (key == "name" || key.ends_with("_name") && key.as_bytes()[0].is_ascii_digit())
    })
}

/// Returns the keys, with their values, that are ignored only because their `SERVICE_` prefix is not in upper
/// case.
pub fn misspelt(facts: &Facts) -> impl Iterator<Item = (&str, &str)> {
    pairs(facts).filter_map(|(key, value)| {
        let key = key.trim();
        let prefix = key.get(..PREFIX.len())?;
        (prefix != PREFIX && prefix.eq_ignore_ascii_case(PREFIX)).then(|| (key, plain(value)))
    })
}

/// The keys without their prefix. Labels come last, so that they override the environment.
pub(crate) fn entries(facts: &Facts) -> impl Iterator<Item = (&str, &str)> {
    pairs(facts).filter_map(|(key, value)| {
        let key = key.trim().strip_prefix(PREFIX).filter(|key| !key.is_empty())?;
        Some((key, plain(value)))
    })
}

/// Returns all environment variables and labels.
fn pairs(facts: &Facts) -> impl Iterator<Item = (&str, &str)> {
    let environment = facts.environment.iter().filter_map(|entry| entry.split_once('='));
    environment.chain(facts.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())))
}

/// Strips surrounding whitespace and quotes.
fn plain(value: &str) -> &str {
    let value = value.trim();
    let unquoted = ['"', '\''].into_iter().find_map(|quote| {
        let inner = value.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then(|| inner.trim())
    });
    unquoted.unwrap_or(value)
}

/// Returns the key without its port part, and its scope, if the key applies to `port`.
fn scoped(key: &str, port: Port) -> Option<(String, Scope)> {
    let plain = |key: &str, scope| Some((key.to_ascii_lowercase(), scope));
    let Some((head, rest)) = key.split_once('_') else { return plain(key, Scope::All) };
    if let Ok(number) = head.parse::<u32>() {
        if number != u32::from(port.number) {
            return None;
        }
        return match with_protocol(rest) {
            Some((protocol, key)) if protocol == port.protocol.as_str() => plain(key, Scope::PortAndProtocol),
            Some(_) => None,
            None => plain(rest, Scope::Port),
        };
    }
    let Some((first, last)) = range(head) else { return plain(key, Scope::All) };
    if !(first..=last).contains(&port.number) {
        return None;
    }
    match with_protocol(rest) {
        Some((protocol, key)) if protocol == port.protocol.as_str() => plain(key, Scope::Range),
        Some(_) => None,
        None => plain(rest, Scope::Range),
    }
}

/// Whether a key applies to `port`.
pub(crate) fn applies_to(key: &str, port: Port) -> bool {
    scoped(key, port).is_some()
}

/// Splits a key into its port part, such as `53_udp_`, and the rest.
pub(crate) fn unscoped(key: &str) -> (&str, &str) {
    let name = match key.split_once('_') {
        Some((head, rest)) if head.parse::<u32>().is_ok() || range(head).is_some() => {
            with_protocol(rest).map_or(rest, |(_, name)| name)
        }
        _ => key,
    };
    key.split_at(key.len() - name.len())
}

fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// Splits `udp_NAME` into (`udp`, `NAME`).
fn with_protocol(text: &str) -> Option<(String, &str)> {
    let (protocol, key) = text.split_once('_')?;
    let protocol = protocol.to_ascii_lowercase();
    (matches!(protocol.as_str(), "tcp" | "udp" | "sctp") && !key.is_empty()).then_some((protocol, key))
}

#[cfg(test)]
mod tests {
    use corediscover_base::container::facts::{Facts, Port};

    use super::{Metadata, misspelt, names_a_service};

    fn facts(environment: &[&str], labels: &[(&str, &str)]) -> Facts {
        Facts {
            environment: environment.iter().map(ToString::to_string).collect(),
            labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ..Facts::default()
        }
    }

    #[track_caller]
    fn check(facts: &Facts, port: &str, want: &[(&str, &str)]) {
        let port: Port = port.parse().unwrap();
        assert_eq!(Metadata::of(facts, port).iter().collect::<Vec<_>>(), want);
    }

    #[test]
    fn labels_override_the_environment_and_keys_become_lower_case() {
        let facts =
            facts(&["SERVICE_Name=env", "SERVICE_Region=eu", "PATH=/bin"], &[("SERVICE_NAME", "label")]);
        check(&facts, "80/tcp", &[("name", "label"), ("region", "eu")]);
    }

    #[test]
    fn the_prefix_is_case_sensitive() {
        let facts = facts(&["service_name=a", "PATH=/bin", "SERVICE="], &[("Service_NAME", "b")]);
        check(&facts, "80/tcp", &[]);
        assert_eq!(misspelt(&facts).collect::<Vec<_>>(), [("service_name", "a"), ("Service_NAME", "b")]);
    }

    #[test]
    fn a_key_for_the_port_overrides_one_for_all_ports() {
        let facts = facts(&["SERVICE_80_NAME=port", "SERVICE_NAME=all"], &[("SERVICE_NAME", "label")]);
        check(&facts, "80/tcp", &[("name", "port")]);
        check(&facts, "81/tcp", &[("name", "label")]);
    }

    #[test]
    fn a_key_that_is_only_a_number_is_a_plain_key() {
        check(&facts(&["SERVICE_80=foo"], &[]), "443/tcp", &[("80", "foo")]);
    }

    #[test]
    fn the_most_specific_key_is_used() {
        let facts = facts(
            &[
                "SERVICE_53_udp_NAME=dns",
                "SERVICE_53_NAME=port",
                "SERVICE_50-60_NAME=range",
                "SERVICE_NAME=all",
            ],
            &[],
        );
        check(&facts, "53/udp", &[("name", "dns")]);
        check(&facts, "53/tcp", &[("name", "port")]);
        check(&facts, "60/tcp", &[("name", "range")]);
        check(&facts, "61/tcp", &[("name", "all")]);
    }

    #[test]
    fn values_may_contain_equals_signs_and_entries_without_one_are_ignored() {
        check(&facts(&["SERVICE_X=a=b", "SERVICE_Y", "SERVICE_=z"], &[]), "80/tcp", &[("x", "a=b")]);
    }

    #[test]
    fn strips_whitespace_and_quotes_around_values() {
        for (value, want) in [
            (" web ", "web"),
            ("web\r", "web"),
            ("\"web\"", "web"),
            (" ' web ' ", "web"),
            ("it's", "it's"),
            ("\"a\" \"b\"", "\"a\" \"b\""),
            ("\"", "\""),
            ("a  b", "a  b"),
        ] {
            check(&facts(&[&format!("SERVICE_X={value}")], &[]), "80/tcp", &[("x", want)]);
            check(&facts(&[], &[("SERVICE_X ", value)]), "80/tcp", &[("x", want)]);
        }
        assert!(!names_a_service(&facts(&["SERVICE_NAME= "], &[])));
    }

    #[test]
    fn explicit_mode_accepts_a_general_or_port_specific_name() {
        assert!(names_a_service(&facts(&["SERVICE_NAME=a"], &[])));
        assert!(names_a_service(&facts(&[], &[("SERVICE_80_NAME", "a")])));
        assert!(!names_a_service(&facts(&["SERVICE_NAME=", "SERVICE_TAGS=a"], &[])));
        assert!(!names_a_service(&facts(&["SERVICE_HOST_NAME=a"], &[])));
    }

    proptest::proptest! {
        #[test]
        fn random_keys_do_not_panic(key in "\\PC{0,20}", value in "\\PC{0,10}", port in 0_u16..) {
            let facts = facts(&[&format!("SERVICE_{key}={value}")], &[]);
            let port = Port { number: port, protocol: corediscover_base::container::facts::Protocol::Udp };
            assert!(Metadata::of(&facts, port).iter().count() <= 1);
            names_a_service(&facts);
        }
    }
}
