//! Renders a prepared query template for the requested name.

use corediscover_base::regexp;
use regex::Regex;

use super::interpolation::{Scope, SyntaxError, fill};
use super::limits::NAME_BYTES_MAX;
use super::{NAME_PREFIX_MATCH, PreparedQuery, ServiceQuery};

/// Maximum total size in bytes of the strings in a rendered query.
const TEXTS_BYTES_MAX: usize = 1 << 20;

/// Why a template is rejected or cannot be rendered. The messages are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A template was requested by id, but needs a name to render.
    #[error("prepared query templates can only be resolved up by name, not by ID")]
    AskedById,
    /// Unknown template type.
    #[error("Bad Template.Type '{0}'")]
    Kind(String),
    /// The regular expression cannot be compiled.
    #[error("Bad Regexp: {0}")]
    Regexp(String),
    /// A string has a syntax error.
    #[error("Bad format '{text}' in Service{field}: {error}")]
    Format {
        /// The template string.
        text: String,
        /// The field below `Service`.
        field: String,
        error: SyntaxError,
    },
    /// A string is syntactically valid, but cannot be evaluated for this name.
    #[error("Bad evaluation for '{text}' in Service{field}: {reason}")]
    Evaluation {
        /// The template string.
        text: String,
        /// The field below `Service`.
        field: String,
        reason: String,
    },
    /// The rendered query is too large.
    #[error("The template renders to more than {TEXTS_BYTES_MAX} bytes for this name")]
    TooLong,
    /// The requested name is too long.
    #[error(
        "The name for a prepared query template is limited to {NAME_BYTES_MAX} bytes; use a shorter name"
    )]
    NameTooLong,
}

/// The variables that `${…}` can refer to.
#[derive(Debug, Default)]
pub(super) struct Variables<'a> {
    /// The requested name.
    pub(super) full: &'a str,
    /// The template's own name.
    pub(super) prefix: &'a str,
    /// The rest of the requested name after the prefix.
    pub(super) suffix: &'a str,
    /// The capture groups of the regular expression. Group 0 is the whole match.
    pub(super) groups: Vec<String>,
}

impl Scope for Variables<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let text = match name {
            "name.full" => self.full,
            "name.prefix" => self.prefix,
            "name.suffix" => self.suffix,
            // There are no network segments.
            "agent.segment" => "",
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// A capture group; empty if there is no such group.
    fn group(&self, number: i64) -> Option<&str> {
        let group = usize::try_from(number).ok().and_then(|number| self.groups.get(number));
        Some(group.map_or("", String::as_str))
    }
}

/// Validates a template by rendering it for its own name, the shortest name that it matches. Other queries
/// always pass.
///
/// # Errors
/// Returns Consul's error message.
pub fn check(query: &PreparedQuery) -> Result<(), TemplateError> {
    if !query.is_template() {
        return Ok(());
    }
    if query.template.kind != NAME_PREFIX_MATCH {
        return Err(TemplateError::Kind(query.template.kind.clone()));
    }
    render(query, regexp_of(query)?.as_ref(), &query.name).map(drop)
}

/// The compiled expression of a template.
pub(super) fn regexp_of(query: &PreparedQuery) -> Result<Option<Regex>, TemplateError> {
    let text = &query.template.regexp;
    if !query.is_template() || text.is_empty() {
        return Ok(None);
    }
    regexp::compile(text).map(Some).map_err(TemplateError::Regexp)
}

/// Renders `template` for `name`. `regexp` is the template's compiled expression.
pub(super) fn render(
    template: &PreparedQuery,
    regexp: Option<&Regex>,
    name: &str,
) -> Result<PreparedQuery, TemplateError> {
    let group =
        |found: Option<regex::Match<'_>>| found.map_or_else(String::new, |found| found.as_str().into());
    let groups = regexp.and_then(|regexp| regexp.captures(name));
    let groups = groups.map_or_default(|groups| groups.iter().map(group).collect());
    // Names are case-insensitive, and arrive in lower case over DNS.
    let parts = name.split_at_checked(template.name.len());
    let parts = parts.filter(|(prefix, _)| prefix.eq_ignore_ascii_case(&template.name));
    let suffix = parts.map_or(name, |(_, suffix)| suffix);
    let facts = Variables { full: name, prefix: &template.name, suffix, groups };
    let mut query = template.clone();
    let mut bytes = 0;
    each_text(&mut query.service, &mut |field: &str, text: &mut String| {
        let filled = fill(text, &facts).map_err(|error| TemplateError::Format {
            text: text.clone(),
            field: field.to_owned(),
            error,
        })?;
        let filled = filled.map_err(|reason| TemplateError::Evaluation {
            text: text.clone(),
            field: field.to_owned(),
            reason,
        })?;
        bytes += filled.len();
        *text = filled;
        if bytes > TEXTS_BYTES_MAX { Err(TemplateError::TooLong) } else { Ok(()) }
    })?;
    if query.template.remove_empty_tags {
        query.service.tags.get_or_insert_default().retain(|tag| !tag.is_empty());
    }
    Ok(query)
}

/// Calls `change` for each string under `Service`, with the name of its field.
fn each_text(
    service: &mut ServiceQuery,
    change: &mut dyn FnMut(&str, &mut String) -> Result<(), TemplateError>,
) -> Result<(), TemplateError> {
    change(".Service", &mut service.service)?;
    change(".Near", &mut service.near)?;
    for (field, texts) in [
        (".Failover.Datacenters", &mut service.failover.datacenters),
        (".IgnoreCheckIDs", &mut service.ignore_check_ids),
        (".Tags", &mut service.tags),
    ] {
        for (number, text) in texts.iter_mut().flatten().enumerate() {
            change(&format!("{field}[{number}]"), text)?;
        }
    }
    for (number, target) in service.failover.targets.iter_mut().flatten().enumerate() {
        change(&format!(".Failover.Targets[{number}].Peer"), &mut target.peer)?;
        change(&format!(".Failover.Targets[{number}].Datacenter"), &mut target.datacenter)?;
    }
    for (field, pairs) in [(".NodeMeta", &mut service.node_meta), (".ServiceMeta", &mut service.service_meta)]
    {
        for (key, text) in pairs.iter_mut().flatten() {
            change(&format!("{field}[{key}]"), text)?;
        }
    }
    Ok(())
}
