//! The values that releases of Compose print in several forms.

use std::time::Duration;

use corediscover_base::duration;
use serde::Deserialize;
use serde_json::Value;

/// An integer. Compose prints sizes as strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Integer(pub i64);

impl TryFrom<Value> for Integer {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
        number.map(Self).ok_or_else(|| format!("{value} is not an integer"))
    }
}

impl From<Integer> for i64 {
    fn from(integer: Integer) -> Self {
        integer.0
    }
}

/// A number of processors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Cpus {
    pub billionths: i64,
}

impl TryFrom<Value> for Cpus {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let cpus = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let billionths = cpus.and_then(|cpus| format!("{:.0}", cpus * 1e9).parse().ok());
        billionths.map(|billionths| Self { billionths }).ok_or_else(|| format!("{value} is not a number"))
    }
}

/// A duration in Go's syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Time {
    pub nanoseconds: i64,
}

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let nanoseconds = duration::parse(&text).map_err(|_| format!("{text:?} is not a duration"))?;
        Ok(Self { nanoseconds })
    }
}

impl Time {
    pub fn seconds(self) -> u64 {
        Duration::from_nanos(self.nanoseconds.unsigned_abs()).as_secs()
    }

    pub fn seconds_rounded_up(self) -> u64 {
        self.nanoseconds.unsigned_abs().div_ceil(1_000_000_000)
    }
}

/// A file mode, which newer releases print as an octal string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Mode(pub u32);

impl TryFrom<Value> for Mode {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let mode = match &value {
            Value::String(text) => u32::from_str_radix(text, 8).ok(),
            other => other.as_u64().and_then(|mode| mode.try_into().ok()),
        };
        mode.map(Self).ok_or_else(|| format!("{value} is not a file mode"))
    }
}

/// A string, or a number as a string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Text(pub String);

impl TryFrom<Value> for Text {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        match value {
            Value::String(text) => Ok(Self(text)),
            Value::Number(_) | Value::Bool(_) => Ok(Self(value.to_string())),
            _ => Err(format!("{value} is not a string")),
        }
    }
}

/// A switch that early releases of Compose 2 print as an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Value")]
pub struct Switch(pub bool);

impl From<Value> for Switch {
    fn from(value: Value) -> Self {
        Self(!is_unset(&value))
    }
}

/// The entries of `extra_hosts` in Docker's form, `NAME:ADDRESS`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "WrittenHosts")]
pub struct Hosts(pub Vec<String>);

#[derive(Deserialize)]
#[serde(untagged)]
enum WrittenHosts {
    List(Vec<String>),
    Map(std::collections::BTreeMap<String, String>),
}

impl From<WrittenHosts> for Hosts {
    fn from(written: WrittenHosts) -> Self {
        Self(match written {
            WrittenHosts::List(hosts) => hosts.iter().map(|host| host.replacen('=', ":", 1)).collect(),
            WrittenHosts::Map(hosts) => {
                hosts.iter().map(|(name, address)| format!("{name}:{address}")).collect()
            }
        })
    }
}

/// Whether a key has no effect with this value.
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
        _ => false,
    }
}
