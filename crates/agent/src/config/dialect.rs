//! The languages of configuration files.

use std::path::Path;

use anyhow::{Context as _, bail};
use corediscover_host::hint::WithHint as _;
use corediscover_model::hcl;
use corediscover_model::lines::Lines;
use serde_json::{Map, Value};

use super::json::{self, Repeated};

/// The language of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// A JSON object.
    Json,
    /// HCL 1: `key = value` and blocks.
    Hcl,
}

impl Dialect {
    /// The language that the file's extension stands for.
    pub fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" => Some(Self::Json),
            "hcl" => Some(Self::Hcl),
            _ => None,
        }
    }

    /// Parses a text into an object and the lines of its values; an empty text gives an empty object.
    pub(super) fn read(self, name: &str, text: &str) -> anyhow::Result<(Map<String, Value>, Lines)> {
        let begin =
            text.trim_start_matches(|character: char| character.is_whitespace() || character == '\u{feff}');
        if begin.is_empty() {
            return Ok((Map::new(), Lines::at(1)));
        }
        let repeated = match self {
            Self::Json => Repeated::Refused,
            // As HCL 1 reads it.
            Self::Hcl if begin.starts_with('{') => Repeated::Merged,
            Self::Hcl => {
                return hcl::parse_with_lines(text).with_context(|| format!("failed to parse {name}")).hint(
                    "HCL is `key = value` and `key { … }`, in its first version; the keys are Consul's",
                );
            }
        };
        let (value, lines) =
            json::parse(text, repeated)
                .with_context(|| format!("failed to parse {name}"))
                .hint("configuration files are JSON objects with Consul's keys; HCL needs a name in .hcl")?;
        let Value::Object(object) = value else { bail!("failed to parse {name}: a JSON object is expected") };
        Ok((object, lines))
    }
}
