//! `?filter=` of a request: parsed only for a caller who can see rows, and applied within a limit on the work.

use corediscover_model::acl::{Access, Kind};
use corediscover_model::api::filter::{Filter, Shape, Work};
use parking_lot::Mutex;

use super::error::HttpError;
use super::request::Request;

/// A filter without regular expressions and up to this many bytes costs about as much as encoding the rows.
const CHEAP_BYTES_MAX: usize = 256;

/// The filter of a request, which counts its work there.
pub(super) struct RowFilter<'a> {
    filter: Filter,
    work: &'a Mutex<Work>,
}

impl RowFilter<'_> {
    /// Whether a row, given as JSON, matches. Past the limit on work none does, and the response is replaced by an error.
    pub(super) fn matches(&self, row: &[u8]) -> bool {
        self.filter.matches_within(row, &mut self.work.lock())
    }
}

impl Request {
    /// `?filter=` for rows with these fields.
    pub(super) fn filter(
        &self,
        fields: &'static [(&'static str, Shape)],
    ) -> Result<Option<RowFilter<'_>>, HttpError> {
        let Some(text) = self.filter_text() else { return Ok(None) };
        Ok(Some(RowFilter { filter: Filter::parse(text, fields)?, work: &self.filter_work }))
    }

    /// Whether compiling and applying the filter may take long enough to delay other tasks.
    pub(super) fn has_costly_filter(&self) -> bool {
        self.filter_text().is_some_and(|text| text.len() > CHEAP_BYTES_MAX || text.contains("matches"))
    }

    /// Fails if the filter was not applied to all rows.
    pub(super) fn check_filter_work(&self) -> Result<(), HttpError> {
        Ok(self.filter_work.lock().check()?)
    }

    /// `None` without a filter, and for a caller who may read no node and no service: all rows that can be filtered belong
    /// to one of these, so the result is empty whatever the filter is.
    fn filter_text(&self) -> Option<&str> {
        let text = self.query.first("filter").filter(|text| !text.is_empty())?;
        let has_rows = |kind| matches!(kind, Kind::Node | Kind::Service);
        self.caller.permissions().is_none_or(|may| may.allows_any(Access::Read, has_rows)).then_some(text)
    }
}
