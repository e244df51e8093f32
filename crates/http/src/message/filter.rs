//! The `?filter=` parameter. It is parsed only for callers who can see rows, and evaluated within a work limit.

use corediscover_catalog::acl::{Access, Kind};
use corediscover_catalog::api::filter::{Filter, Shape, Work};
use parking_lot::Mutex;

use super::error::HttpError;
use super::request::Request;

/// A filter without regular expressions and up to this many bytes costs about as much as encoding the rows.
const CHEAP_BYTES_MAX: usize = 256;

/// A request's filter, with the request's work counter.
pub(crate) struct RowFilter<'a> {
    filter: Filter,
    work: &'a Mutex<Work>,
}

impl RowFilter<'_> {
    /// Whether a JSON row matches. Once the work limit is exceeded, no row matches and the response is
    /// replaced by an error.
    pub(crate) fn matches(&self, row: &[u8]) -> bool {
        self.filter.matches_within(row, &mut self.work.lock())
    }
}

impl Request {
    /// Parses `?filter=` for rows with these fields.
    pub(crate) fn filter(
        &self,
        fields: &'static [(&'static str, Shape)],
    ) -> Result<Option<RowFilter<'_>>, HttpError> {
        let Some(text) = self.filter_text() else { return Ok(None) };
        Ok(Some(RowFilter { filter: Filter::parse(text, fields)?, work: &self.filter_work }))
    }

    /// Whether compiling and applying the filter may take long enough to delay other tasks.
    pub(crate) fn has_costly_filter(&self) -> bool {
        self.filter_text().is_some_and(|text| text.len() > CHEAP_BYTES_MAX || text.contains("matches"))
    }

    /// Fails if the filter was not applied to all rows.
    pub(crate) fn check_filter_work(&self) -> Result<(), HttpError> {
        Ok(self.filter_work.lock().check()?)
    }

    /// Returns `None` if there is no filter, or if the caller may read no node and no service. Every
    /// filterable row belongs to a node or service, so that caller's result is empty regardless of the
    /// filter.
    fn filter_text(&self) -> Option<&str> {
        let text = self.query.first("filter").filter(|text| !text.is_empty())?;
        let has_rows = |kind| matches!(kind, Kind::Node | Kind::Service);
        self.caller.permissions().is_none_or(|may| may.allows_any(Access::Read, has_rows)).then_some(text)
    }
}
