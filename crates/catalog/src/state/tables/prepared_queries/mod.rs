//! The table of prepared queries: stored service lookups that HTTP and DNS clients execute by name.

mod definition;
mod execution;
pub(crate) mod interpolation;
mod limits;
mod template;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};

use corediscover_base::names::is_uuid;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

pub use self::definition::{
    DnsOptions, Failover, FailoverTarget, HIDDEN, NAME_PREFIX_MATCH, PreparedQuery, ServiceQuery, Template,
};
pub use self::execution::{NEAR_AGENT, NEAR_CLIENT, Source};
pub use self::interpolation::SyntaxError;
pub use self::limits::LimitError;
pub use self::template::{TemplateError, check};
use super::sessions::Sessions;
use super::{Applied, Holder, Listed, Table};
use crate::acl::{Access, Permissions, Resource};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, key_of};

/// All prepared queries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<PreparedQuery>", into = "Vec<PreparedQuery>")]
pub struct PreparedQueries {
    by_id: OrdMap<Key, Arc<Row>>,
    /// Query ids by name. The catch-all template is stored under the empty name.
    by_name: OrdMap<Key, Key>,
    /// The ids of the queries that have a token. Every agent resolves these tokens again after each change.
    with_token: OrdSet<Key>,
}

/// A query with its cached regular expression.
#[derive(Debug, Clone)]
struct Row {
    query: PreparedQuery,
    /// A template's regular expression, compiled on first use. ACL-filtered copies of the table share it, so
    /// neither loading the table nor filtering it for a token compiles anything.
    regexp: Arc<OnceLock<Result<Option<regex::Regex>, TemplateError>>>,
}

impl Row {
    /// The query that this template yields for a name.
    fn render(&self, name: &str) -> Result<PreparedQuery, TemplateError> {
        if name.len() > limits::NAME_BYTES_MAX {
            return Err(TemplateError::NameTooLong);
        }
        // If this release cannot compile an expression that another one accepted, executions fail with the reason.
        let regexp = self.regexp.get_or_init(|| template::regexp_of(&self.query));
        template::render(&self.query, regexp.as_ref().map_err(Clone::clone)?.as_ref(), name)
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.query == other.query
    }
}

/// A change to the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PreparedQueryCommand {
    /// Adds a query. Its indexes are ignored.
    Create(Box<PreparedQuery>),
    /// Replaces the query with the same id.
    Update(Box<PreparedQuery>),
    /// Removes a query.
    Delete { id: String },
}

impl fmt::Display for PreparedQueryCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(query) => write!(f, "create {} {}", query.id, query.name),
            Self::Update(query) => write!(f, "update {} {}", query.id, query.name),
            Self::Delete { id } => write!(f, "delete {id}"),
        }
    }
}

/// Why a change was rejected. The messages are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PreparedQueryError {
    /// Another query has this name, ignoring case.
    #[error("raft apply failed: name '{0}' aliases an existing query name")]
    NameTaken(String),
    /// The name is the id of another query, which would be found instead.
    #[error("raft apply failed: name '{0}' aliases an existing query ID")]
    NameIsId(String),
    /// A catch-all template already exists.
    #[error("raft apply failed: a query template with an empty name already exists")]
    TemplateTaken,
    /// There is no such session.
    #[error("raft apply failed: invalid session {0:?}")]
    UnknownSession(String),
    /// There is no query with this id.
    #[error("Cannot modify non-existent prepared query: '{0}'")]
    Unknown(String),
}

impl From<Vec<PreparedQuery>> for PreparedQueries {
    fn from(queries: Vec<PreparedQuery>) -> Self {
        let mut table = Self::default();
        for query in queries {
            table.insert(query);
        }
        table
    }
}

impl From<PreparedQueries> for Vec<PreparedQuery> {
    fn from(table: PreparedQueries) -> Self {
        table.all().cloned().collect()
    }
}

impl PreparedQueries {
    /// All queries, sorted by id.
    pub fn all(&self) -> impl Iterator<Item = &PreparedQuery> {
        self.by_id.values().map(|row| &row.query)
    }

    /// The tokens that are stored in queries.
    pub fn tokens(&self) -> impl Iterator<Item = &String> {
        self.with_token.iter().filter_map(|id| Some(&self.by_id.get(id)?.query.token))
    }

    /// The query with this id.
    pub fn get(&self, id: &str) -> Option<&PreparedQuery> {
        self.by_id.get(&key_of(id)).map(|row| &row.query)
    }

    /// Resolves `requested` to the query with this id or name, or else renders the template with the longest
    /// matching prefix.
    ///
    /// # Errors
    /// Fails if a template was requested by id, or cannot be rendered.
    pub fn resolve(&self, requested: &str) -> Result<Option<Cow<'_, PreparedQuery>>, TemplateError> {
        match self.row_for(requested) {
            Some(row) if row.query.is_template() => {
                if self.get(requested).is_some() {
                    return Err(TemplateError::AskedById);
                }
                row.render(requested).map(|query| Some(Cow::Owned(query)))
            }
            row => Ok(row.map(|row| Cow::Borrowed(&row.query))),
        }
    }

    /// The stored query or template that [`PreparedQueries::resolve`] would use. Nothing is compiled or interpolated.
    pub fn find(&self, requested: &str) -> Option<&PreparedQuery> {
        self.row_for(requested).map(|row| &row.query)
    }

    fn row_for(&self, requested: &str) -> Option<&Row> {
        let key = key_of(requested);
        if key.is_empty() {
            return None;
        }
        self.by_id.get(&key).map(Arc::as_ref).or_else(|| self.named(&key)).or_else(|| {
            let mut beginnings = key.char_indices().rev().map(|(end, _)| &key[..end]);
            beginnings.find_map(|name| self.named(name).filter(|row| row.query.is_template()))
        })
    }

    /// Whether the name of a query ends with `.name`. `name` is in lower case.
    pub fn has_name_below(&self, name: &str) -> bool {
        self.by_name.keys().any(|key| key.strip_suffix(name).is_some_and(|first| first.ends_with('.')))
    }

    fn named(&self, name: &str) -> Option<&Row> {
        self.by_id.get(self.by_name.get(name)?).map(Arc::as_ref)
    }

    fn insert(&mut self, query: PreparedQuery) {
        self.insert_row(Row { query, regexp: Arc::default() });
    }

    fn insert_row(&mut self, row: Row) {
        let query = &row.query;
        let id = key_of(&query.id);
        self.remove(&id);
        if !query.name.is_empty() || query.is_template() {
            self.by_name.insert(key_of(&query.name), id.clone());
        }
        if !query.token.is_empty() {
            self.with_token.insert(id.clone());
        }
        self.by_id.insert(id, Arc::new(row));
    }

    fn remove(&mut self, id: &str) -> bool {
        let Some(row) = self.by_id.remove(id) else { return false };
        self.with_token.remove(id);
        let name = key_of(&row.query.name);
        if self.by_name.get(&name).is_some_and(|owner| &**owner == id) {
            self.by_name.remove(&name);
        }
        true
    }

    /// Rejects a query whose name would shadow another query.
    fn check_name(&self, query: &PreparedQuery) -> Result<(), PreparedQueryError> {
        let taken = |row: &Row| !row.query.id.eq_ignore_ascii_case(&query.id);
        if query.name.is_empty() {
            let is_taken = query.is_template() && self.named("").is_some_and(taken);
            return if is_taken { Err(PreparedQueryError::TemplateTaken) } else { Ok(()) };
        }
        if self.named(&key_of(&query.name)).is_some_and(taken) {
            return Err(PreparedQueryError::NameTaken(query.name.clone()));
        }
        if is_uuid(&query.name) && self.get(&query.name).is_some() {
            return Err(PreparedQueryError::NameIsId(query.name.clone()));
        }
        Ok(())
    }

    /// Adds or replaces a query. Returns whether anything changed.
    fn set(&mut self, query: &PreparedQuery, catalog: &Catalog) -> Result<bool, PreparedQueryError> {
        self.check_name(query)?;
        let has_session = |id: &str| catalog.table::<Sessions>().get(&id.to_ascii_lowercase()).is_some();
        if !query.session.is_empty() && !has_session(&query.session) {
            return Err(PreparedQueryError::UnknownSession(query.session.clone()));
        }
        let old = self.get(&query.id);
        let indexes = |query: &PreparedQuery| (query.create_index, query.modify_index);
        let (create_index, modify_index) = old.map_or((catalog.index(), catalog.index()), indexes);
        let mut query = PreparedQuery { create_index, modify_index, ..query.clone() };
        if old == Some(&query) {
            return Ok(false);
        }
        query.modify_index = catalog.index();
        self.insert(query);
        Ok(true)
    }
}

impl Catalog {
    /// Removes the queries that are bound to an invalidated session.
    pub(in crate::state) fn remove_queries_of_session(&mut self, session: &str, changes: &mut Changes) {
        let table = &mut self.tables.prepared_queries;
        let of_session = |query: &&PreparedQuery| query.session.eq_ignore_ascii_case(session);
        let ids: Vec<Key> = table.rows.all().filter(of_session).map(|query| key_of(&query.id)).collect();
        for id in &ids {
            table.rows.remove(id);
        }
        if !ids.is_empty() {
            table.index = self.index;
            changes.tables.insert(PreparedQueries::NAME);
        }
    }
}

impl Table for PreparedQueries {
    type Command = PreparedQueryCommand;

    // Every agent answers `NAME.query.consul`, even while no server is reachable.
    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 2;

    fn visible(&self, may: &Permissions) -> Self {
        let mut listed = Self::default();
        listed.follow(&Self::default(), self, may);
        listed
    }

    fn follow(&mut self, before: &Self, now: &Self, may: &Permissions) -> bool {
        if may.allows(Resource::Acl, Access::Write) {
            self.clone_from(now);
            return before != now;
        }
        // As in Consul, unnamed queries are not listed: knowing the id is enough to read one.
        let is_listed = |query: &PreparedQuery| {
            query.ruled_name().is_some_and(|name| may.allows(Resource::Query(name), Access::Read))
        };
        let mut changed = false;
        for (id, row) in super::changed_rows(&before.by_id, &now.by_id) {
            changed |= self.remove(id);
            if let Some(row) = row.filter(|row| is_listed(&row.query)) {
                self.insert_row(Row { query: row.query.clone().without_token(), regexp: row.regexp.clone() });
                changed = true;
            }
        }
        changed
    }

    fn written_at(&mut self, index: u64) {
        let queries = self.all().cloned();
        let written =
            queries.map(|query| PreparedQuery { create_index: index, modify_index: index, ..query });
        *self = written.collect::<Vec<_>>().into();
    }

    fn apply(
        &mut self,
        command: &PreparedQueryCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let existing = match command {
            PreparedQueryCommand::Create(_) => None,
            PreparedQueryCommand::Update(query) => Some(&query.id),
            PreparedQueryCommand::Delete { id } => Some(id),
        };
        if let Some(id) = existing.filter(|id| self.get(id).is_none()) {
            return Err(PreparedQueryError::Unknown(id.clone()).into());
        }
        let changed = match command {
            PreparedQueryCommand::Create(query) | PreparedQueryCommand::Update(query) => {
                self.set(query, catalog)?
            }
            PreparedQueryCommand::Delete { id } => self.remove(&key_of(id)),
        };
        Ok(Applied { reply: Reply::Done, changed })
    }
}
