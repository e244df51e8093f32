//! Makes a query of a template and the name that was asked for.

use regex::Regex;

use super::interpolation::{SyntaxError, fill};
use super::limits::NAME_BYTES_MAX;
use super::{NAME_PREFIX_MATCH, PreparedQuery, ServiceQuery};
use crate::regexp;

/// Most bytes of all texts of a query that was made of a template.
const TEXTS_BYTES_MAX: usize = 1 << 20;

/// Why a template is refused, or cannot be used. The texts are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A template has no meaning without a name.
    #[error("prepared query templates can only be resolved up by name, not by ID")]
    AskedById,
    /// There is no such type.
    #[error("Bad Template.Type '{0}'")]
    Kind(String),
    /// The regular expression cannot be compiled.
    #[error("Bad Regexp: {0}")]
    Regexp(String),
    /// A text is not valid.
    #[error("Bad format '{text}' in Service{field}: {error}")]
    Format {
        /// The text.
        text: String,
        /// The field below `Service`.
        field: String,
        /// What is wrong.
        error: SyntaxError,
    },
    /// A text is valid, but has no value for this name.
    #[error("Bad evaluation for '{text}' in Service{field}: {reason}")]
    Evaluation {
        /// The text.
        text: String,
        /// The field below `Service`.
        field: String,
        /// What is wrong.
        reason: String,
    },
    /// The name and the template together are too long.
    #[error("The texts of the query have more than {TEXTS_BYTES_MAX} bytes with this name")]
    TooLong,
    /// The name alone is too long.
    #[error(
        "The name for a prepared query template is limited to {NAME_BYTES_MAX} bytes; use a shorter name"
    )]
    NameTooLong,
}

/// What `${…}` can stand for.
#[derive(Debug, Default)]
pub(super) struct Facts<'a> {
    /// The name that was asked for.
    pub(super) full: &'a str,
    /// The template's own name.
    pub(super) prefix: &'a str,
    /// What follows it in the name that was asked for.
    pub(super) suffix: &'a str,
    /// The groups that the regular expression found; first the whole match.
    pub(super) groups: Vec<String>,
}

impl Facts<'_> {
    /// A group of the regular expression; empty if it found none with this number.
    pub(super) fn group(&self, number: i64) -> &str {
        usize::try_from(number).ok().and_then(|number| self.groups.get(number)).map_or("", String::as_str)
    }
}

/// Checks a template: it must work for its own name, the shortest one that it answers. Other queries are fine.
///
/// # Errors
/// With Consul's text.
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

/// The query for `name`. `regexp` is that of the template.
pub(super) fn render(
    template: &PreparedQuery,
    regexp: Option<&Regex>,
    name: &str,
) -> Result<PreparedQuery, TemplateError> {
    let group =
        |found: Option<regex::Match<'_>>| found.map_or_else(String::new, |found| found.as_str().into());
    let groups = regexp.and_then(|regexp| regexp.captures(name));
    let groups = groups.map(|groups| groups.iter().map(group).collect()).unwrap_or_default();
    // Upper and lower case are the same in names, and over DNS all are in lower case.
    let parts = name.split_at_checked(template.name.len());
    let parts = parts.filter(|(prefix, _)| prefix.eq_ignore_ascii_case(&template.name));
    let suffix = parts.map_or(name, |(_, suffix)| suffix);
    let facts = Facts { full: name, prefix: &template.name, suffix, groups };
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

/// Calls `change` for each text below `Service`, with the name of its field.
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
