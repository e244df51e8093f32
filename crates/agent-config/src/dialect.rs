//! Configuration file formats: JSON and HCL.

use std::path::Path;

use anyhow::{Context as _, bail};
use corediscover_base::configuration::json::{self, Repeated};
use corediscover_base::hcl;
use corediscover_base::lines::Lines;
use corediscover_host::hint::WithHint as _;
use serde_json::{Map, Value};

/// The format of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// A JSON object.
    Json,
    /// HCL 1: `key = value` and blocks.
    Hcl,
}

impl Dialect {
    /// Returns the format that the file extension indicates.
    pub fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" => Some(Self::Json),
            "hcl" => Some(Self::Hcl),
            _ => None,
        }
    }

    /// Parses `text` into an object and the line numbers of its values. Empty input yields an empty object.
    pub(super) fn read(self, name: &str, text: &str) -> anyhow::Result<(Map<String, Value>, Lines)> {
        let begin =
            text.trim_start_matches(|character: char| character.is_whitespace() || character == '\u{feff}');
        if begin.is_empty() {
            return Ok((Map::new(), Lines::at(1)));
        }
        let repeated = match self {
            Self::Json => Repeated::Refused,
            // HCL 1 parses such a file as JSON and merges repeated keys.
            Self::Hcl if begin.starts_with('{') => Repeated::Merged,
            Self::Hcl => {
                return hcl::parse_with_lines(text).with_context(|| format!("failed to parse {name}")).hint(
                    "use HCL 1 syntax (`key = value` and `key { … }`) with Consul's configuration keys",
                );
            }
        };
        // The name can also be that of an environment variable or a flag.
        let is_json_file = Self::of(Path::new(name)) == Some(Self::Json);
        let alternative = if is_json_file { ", or name the file *.hcl if it is HCL" } else { "" };
        let (value, lines) =
            json::parse(text, repeated)
                .with_context(|| format!("failed to parse {name}"))
                .hint(format_args!("use a JSON object with Consul's configuration keys{alternative}"))?;
        let Value::Object(object) = value else { bail!("failed to parse {name}: expected a JSON object") };
        Ok((object, lines))
    }
}
