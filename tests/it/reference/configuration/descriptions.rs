//! Reads the descriptions in `keys.yaml`, and renders them as Markdown.

use std::collections::BTreeMap;

use corediscover_agent_config::KEYS;
use corediscover_base::configuration::table::Support;
use serde::Deserialize;
use serde_json::Value;

use crate::reference::cell;

/// Configuration values by dotted path.
pub(super) type Values = BTreeMap<String, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Descriptions {
    pub(super) introduction: String,
    pub(super) groups: Vec<Group>,
    pub(super) ignored: Vec<IgnoredKeys>,
}

/// A section of the page, with one table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Group {
    title: String,
    introduction: Option<String>,
    /// If set, the table lists the fields of this key, such as `service`.
    pub(super) block: Option<String>,
    /// Other keys that the tests must set for these keys to be valid and have an effect.
    #[serde(default)]
    pub(super) context: Values,
    pub(super) keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Key {
    /// The preferred name, followed by its aliases.
    pub(super) names: Vec<String>,
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// The value that is equivalent to omitting the key.
    pub(super) default: Option<Value>,
    /// The default in words, if it depends on other settings or is applied after validation.
    unset: Option<String>,
    meaning: String,
    /// Whether a reload applies the key.
    #[serde(default)]
    pub(super) reload: bool,
    /// Whether Consul lacks the key.
    #[serde(default)]
    extension: bool,
    /// A value for the tests, if an arbitrary value of the type is not valid.
    pub(super) example: Option<Value>,
    /// Replaces the group's context.
    pub(super) context: Option<Values>,
}

/// Keys that have no effect for the same reason.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IgnoredKeys {
    pub(super) names: Vec<String>,
    note: String,
}

impl Descriptions {
    pub(super) fn load() -> Self {
        serde_saphyr::from_str(include_str!("../../../../crates/agent-config/src/keys.yaml")).unwrap()
    }

    pub(super) fn page(&self) -> String {
        let groups: String = self.groups.iter().map(Group::section).collect();
        let (ignored, unsupported) = (self.ignored_section(), unsupported_section());
        format!("# Configuration keys\n\n{}{groups}{ignored}{unsupported}", self.introduction)
    }

    fn ignored_section(&self) -> String {
        let rows: String =
            self.ignored.iter().map(|keys| row(&[code_list(&keys.names), keys.note.clone()])).collect();
        let mut others = keys_with(Support::NoEffect);
        others.retain(|name| !self.ignored.iter().any(|keys| keys.names.contains(name)));
        others.sort();
        format!(
            "\n## Keys without effect\n\n\
             The agent accepts these keys of Consul, and logs a warning if their values would enable something.\n\n\
             | Keys | Reason |\n|---|---|\n{rows}\nThese keys have no effect either: {}.\n",
            code_list(&others)
        )
    }
}

impl Group {
    fn section(&self) -> String {
        let is_top_level = self.block.is_none();
        let header = if is_top_level {
            "| Key | Type | Default | Reload | Meaning |\n|---|---|---|---|---|"
        } else {
            "| Field | Type | Default | Meaning |\n|---|---|---|---|"
        };
        let introduction = self.introduction.as_ref().map_or_else(String::new, |text| format!("{text}\n\n"));
        let rows: String = self.keys.iter().map(|key| row(&key.cells(is_top_level))).collect();
        format!("\n## {}\n\n{introduction}{header}\n{rows}", self.title)
    }
}

impl Key {
    fn cells(&self, shows_reload: bool) -> Vec<String> {
        let default = match &self.default {
            Some(value) => format!("`{value}`"),
            None => self.unset.as_deref().unwrap_or("None").to_owned(),
        };
        let mut cells = vec![code_list(&self.names), self.kind.clone(), default];
        if shows_reload {
            cells.push(if self.reload { "Yes" } else { "No" }.to_owned());
        }
        let mark = if self.extension { " *Consul does not have this key.*" } else { "" };
        cells.push(format!("{}{mark}", self.meaning));
        cells
    }
}

pub(super) fn keys_with(wanted: Support) -> Vec<String> {
    KEYS.iter().filter(|(_, support)| *support == wanted).map(|(name, _)| (*name).to_owned()).collect()
}

fn unsupported_section() -> String {
    let rows = KEYS.iter().filter_map(|(name, support)| match support {
        Support::NotSupported(reason) => {
            let (first, rest) = reason.split_at(1);
            Some(row(&[format!("`{name}`"), format!("{}{rest}.", first.to_uppercase())]))
        }
        Support::Works | Support::NoEffect => None,
    });
    format!(
        "\n## Unsupported keys\n\n\
         These keys prevent the agent from starting, unless the value enables nothing, such as `false`, `\"\"` or `[]`.\n\n\
         | Key | Reason or alternative |\n|---|---|\n{}",
        rows.collect::<String>()
    )
}

fn code_list(names: &[String]) -> String {
    format!("`{}`", names.join("`, `"))
}

fn row(cells: &[String]) -> String {
    let escaped: String = cells.iter().map(|text| format!(" {} |", cell(text))).collect();
    format!("|{escaped}\n")
}
