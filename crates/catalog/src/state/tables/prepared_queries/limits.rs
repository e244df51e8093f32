//! Limits on new and changed prepared queries. Every agent stores every query, and any client may execute one.
//!
//! The agent checks the limits before it proposes a command. Queries that are already stored are never
//! checked, so they keep working even if they exceed a limit.

use corediscover_base::regexp::{self, Budget};

use super::{PreparedQueries, PreparedQuery};

/// Maximum size of a definition in bytes of JSON. It bounds the cost of a template, which is interpolated on
/// every execution.
const DEFINITION_BYTES_MAX: usize = 16 * 1024;
/// Longest name of a query, and longest name for which a template is interpolated. A DNS name has at most 255 bytes.
pub(super) const NAME_BYTES_MAX: usize = 1024;
/// Maximum number of entries in `Tags` and in `IgnoreCheckIDs`. Each is compared with every tag or check of
/// every instance.
const LIST_ENTRIES_MAX: usize = 256;
/// Maximum number of named queries. Unnamed queries have a separate limit of the same size, because they need
/// no token and must not crowd out named ones.
const QUERIES_MAX: usize = 4096;
/// Maximum number of templates with a regular expression, which stays compiled in memory.
const REGEXPS_MAX: usize = 256;

/// The limit that a prepared query exceeds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The definition is too large.
    #[error("a definition is limited to {DEFINITION_BYTES_MAX} bytes of JSON; shorten it")]
    Definition,
    /// The name is too long.
    #[error("Name is limited to {NAME_BYTES_MAX} bytes; shorten it")]
    Name,
    /// The list in the named field is too long.
    #[error("Service.{0} is limited to {LIST_ENTRIES_MAX} entries; remove some")]
    List(&'static str),
    /// The regular expression is too expensive.
    #[error("Template.Regexp: {0}")]
    Regexp(#[from] regexp::LimitError),
    /// There are too many queries.
    #[error(
        "a cluster is limited to {QUERIES_MAX} prepared queries with a name and {QUERIES_MAX} without one; delete unused \
         queries, or replace similar ones with a template"
    )]
    Queries,
    /// There are too many regular expressions.
    #[error("a cluster is limited to {REGEXPS_MAX} templates with a Regexp; delete unused templates")]
    Regexps,
}

impl PreparedQueries {
    /// Checks that a query may be added to this table, or replace the query with the same id.
    ///
    /// # Errors
    /// Returns the exceeded limit. An invalid regular expression is not an error here: [`super::check`]
    /// reports it.
    pub fn check_limits(&self, query: &PreparedQuery) -> Result<(), LimitError> {
        if query.name.len() > NAME_BYTES_MAX {
            return Err(LimitError::Name);
        }
        let service = &query.service;
        for (field, list) in [("Tags", &service.tags), ("IgnoreCheckIDs", &service.ignore_check_ids)] {
            if list.as_ref().is_some_and(|list| list.len() > LIST_ENTRIES_MAX) {
                return Err(LimitError::List(field));
            }
        }
        self.check_room(query, 0)?;
        if has_regexp(query) {
            Budget::default().compile(&query.template.regexp, regexp::COMPILED_BYTES_MAX)?;
        }
        let fits = serde_json::to_vec(query).is_ok_and(|json| json.len() <= DEFINITION_BYTES_MAX);
        if fits { Ok(()) } else { Err(LimitError::Definition) }
    }

    /// Checks the limits on the number of queries, as if the table had `pending` more of each kind.
    pub(crate) fn check_room(&self, query: &PreparedQuery, pending: usize) -> Result<(), LimitError> {
        let is_alike = |other: &PreparedQuery| other.ruled_name().is_some() == query.ruled_name().is_some();
        if self.is_full(query, QUERIES_MAX.saturating_sub(pending), is_alike) {
            return Err(LimitError::Queries);
        }
        if has_regexp(query) && self.is_full(query, REGEXPS_MAX.saturating_sub(pending), has_regexp) {
            return Err(LimitError::Regexps);
        }
        Ok(())
    }

    /// Whether adding `query` would exceed `limit` queries of its kind. Replacing a query of the same kind
    /// adds none.
    fn is_full(
        &self,
        query: &PreparedQuery,
        limit: usize,
        is_of_kind: impl Fn(&PreparedQuery) -> bool,
    ) -> bool {
        self.by_id.len() >= limit
            && !self.get(&query.id).is_some_and(&is_of_kind)
            && self.all().filter(|other| is_of_kind(other)).count() >= limit
    }
}

fn has_regexp(query: &PreparedQuery) -> bool {
    query.is_template() && !query.template.regexp.is_empty()
}

#[cfg(test)]
mod tests {
    use super::{LimitError, QUERIES_MAX, REGEXPS_MAX};
    use crate::state::tables::prepared_queries::{NAME_PREFIX_MATCH, PreparedQueries, PreparedQuery};

    fn named(number: usize) -> PreparedQuery {
        PreparedQuery { id: format!("id-{number}"), name: format!("q{number}-"), ..PreparedQuery::default() }
    }

    fn template(number: usize, regexp: &str) -> PreparedQuery {
        let mut query = named(number);
        NAME_PREFIX_MATCH.clone_into(&mut query.template.kind);
        regexp.clone_into(&mut query.template.regexp);
        query
    }

    #[test]
    fn full_table_rejects_new_queries_and_accepts_updates() {
        let table = PreparedQueries::from((0..QUERIES_MAX).map(named).collect::<Vec<_>>());
        assert_eq!(table.check_limits(&named(QUERIES_MAX)), Err(LimitError::Queries));
        assert_eq!(table.check_limits(&named(0)), Ok(()));
        let nameless = PreparedQuery { name: String::new(), ..named(QUERIES_MAX) };
        assert_eq!(table.check_limits(&nameless), Ok(()));

        let templates = (0..REGEXPS_MAX).map(|number| template(number, "a"));
        let table = PreparedQueries::from(templates.collect::<Vec<_>>());
        assert_eq!(table.check_limits(&template(REGEXPS_MAX, "a")), Err(LimitError::Regexps));
        assert_eq!(table.check_limits(&template(REGEXPS_MAX, "")), Ok(()));
        assert_eq!(table.check_limits(&template(0, "b")), Ok(()));
    }

    #[test]
    fn a_stored_template_over_the_limits_still_loads_and_resolves() {
        let mut stored = template(1, &format!("^q1-(.*)$|{}", "(x)".repeat(2000)));
        "${match(1)}".clone_into(&mut stored.service.service);
        stored.service.tags = Some(vec!["tag".repeat(10); 1000]);
        assert!(PreparedQueries::default().check_limits(&stored).is_err());
        let bytes = rmp_serde::to_vec_named(&[stored]).unwrap();
        let table: PreparedQueries = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!(table.resolve("q1-web").unwrap().unwrap().service.service, "web");
    }
}
