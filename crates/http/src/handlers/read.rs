//! Catalog reads: apply the consistency mode, wait if it is a blocking query, then take one snapshot for both
//! index and body.

use std::sync::Arc;

use bytes::Bytes;
use corediscover_agent_core::acl::{Readable, Reading, Subject};
use corediscover_agent_core::handle::{Freshness, ReadMode, Topic, blocking};
use corediscover_catalog::encoding::json;
use corediscover_catalog::state::{Catalog, Selection};
use corediscover_host::runtime::compute;

use crate::api::Api;
use crate::api::cache::{CacheKey, Listing};
use crate::message::cache_control::Source;
use crate::message::error::HttpError;
use crate::message::filter::RowFilter;
use crate::message::request::{ReadOptions, Request};
use crate::message::response::{ApiResponse, ReadMeta};
use crate::route::{Permission, Route};

/// The row count above which a response is slow to build: encoding takes milliseconds, and filtering ten
/// times as long.
pub(crate) const ROWS_MANY: usize = 1000;
/// The body size in bytes above which a response is slow to build.
pub(crate) const BYTES_MANY: usize = 1 << 20;
/// The parameters that select the rows of a listing.
const SELECTING: [&str; 3] = ["filter", "tag", "node-meta"];

/// A catalog snapshot that meets the request's consistency mode, with the metadata for the response headers.
pub(crate) struct Read {
    /// The requested rows that the caller may read.
    pub(crate) catalog: Readable,
    /// The unfiltered catalog, for handlers that check permissions per item.
    pub(crate) whole: Arc<Catalog>,
    /// Whether `catalog` is known to have all requested rows.
    pub(crate) is_complete: bool,
    pub(crate) meta: ReadMeta,
    /// For `?cached`: the source of the data.
    pub(crate) source: Option<Source>,
}

impl Read {
    /// Builds a response whose body is encoded from this catalog.
    pub(crate) fn json(&self, encode: impl FnOnce(&mut Vec<u8>, &Catalog)) -> ApiResponse {
        let mut out = Vec::with_capacity(1024);
        encode(&mut out, &self.catalog);
        self.response(out)
    }

    /// Whether iterating over the instances of a service takes long enough to delay other tasks.
    pub(crate) fn is_large_service(&self, name: &str) -> bool {
        self.whole.service(name).is_some_and(|row| row.instances.len() >= ROWS_MANY)
    }

    /// Like [`Read::json`], for a body built from all nodes, services or checks.
    pub(crate) async fn json_of_all(&self, encode: impl FnOnce(&mut Vec<u8>, &Catalog)) -> ApiResponse {
        compute(self.is_large(), || self.json(encode)).await
    }

    /// Whether iterating over the whole catalog takes long enough to delay other tasks.
    pub(crate) fn is_large(&self) -> bool {
        is_large(&self.whole)
    }

    /// Marks the response as filtered if ACLs hide any of the rows that `count` counts.
    pub(crate) fn note_hidden(&self, request: &Request, count: impl Fn(&Catalog) -> usize) {
        request.hide(|| {
            !self.is_complete && !request.is_for_peer() && count(&self.whole) > count(&self.catalog)
        });
    }

    /// Builds a response with an already encoded body.
    pub(crate) fn response(&self, body: impl Into<Bytes>) -> ApiResponse {
        ApiResponse::json(body).meta(self.meta).source(self.source)
    }
}

pub(super) fn is_large(catalog: &Catalog) -> bool {
    let mut rows = 0;
    catalog.nodes().any(|node| {
        rows += 1 + node.services.len() + node.checks.len();
        rows >= ROWS_MANY
    })
}

impl Api {
    /// Whether applying the caller's ACLs to the requested rows may take long enough to delay other tasks.
    pub(crate) fn has_costly_acls(&self, route: &Route, request: &Request) -> bool {
        let is_partial = |may| !Selection::Discovery.is_readable_in_full(may);
        if route.permission != Permission::Visible || !request.caller.permissions().is_some_and(is_partial) {
            return false;
        }
        let catalog = self.agent.replica.load();
        if request.rest.is_empty() || route.lists_all_checks() {
            return is_large(&catalog);
        }
        let instances = catalog.service(&request.rest).map(|row| row.instances.len());
        instances.max(catalog.node(&request.rest).map(|row| row.services.len())) >= Some(ROWS_MANY)
    }

    /// Reads the catalog with the request's options. A blocking query is woken by changes to `subject` and
    /// waits until `index` increases.
    pub(crate) async fn read(
        &self,
        request: &Request,
        subject: impl Into<Subject>,
        index: impl Fn(&Catalog) -> u64,
    ) -> Result<Read, HttpError> {
        let subject = subject.into();
        let options = request.read_options(&self.agent.identity)?;
        let mut freshness = self.fresh(&options).await?;
        if options.index > 0 {
            self.wait(request, &subject, &options, &index).await;
            freshness = self.agent.consensus.freshness();
            // The leader may have been lost during the wait, which invalidates the earlier barrier.
            if options.mode == ReadMode::Consistent
                || (options.mode == ReadMode::Default && !freshness.known_leader)
            {
                freshness = self.agent.consensus.barrier(options.mode).await?;
            }
        }
        Ok(self.snapshot(request, &subject, index, &options, freshness))
    }

    /// Like [`Api::read`], for a route whose permission covers its whole response, and which depends on two topics.
    pub(crate) async fn read_unfiltered(
        &self,
        request: &Request,
        topics: [Topic; 2],
        index: impl Fn(&Catalog) -> u64,
    ) -> Result<Read, HttpError> {
        let options = request.read_options(&self.agent.identity)?;
        let [first, second] = topics.map(|topic| {
            blocking(&self.agent.replica, topic, options.index, options.wait, |catalog| (index(catalog), ()))
        });
        tokio::select! {
            biased;
            _ = first => {}
            _ = second => {}
        }
        let read = self.read_now(request).await?;
        Ok(Read { meta: ReadMeta { index: index(&read.whole), ..read.meta }, ..read })
    }

    /// Like [`Api::read`], but with `?cached` reads the local replica without contacting the leader. The
    /// replica follows the leader continuously, so its age is the time since the last contact.
    pub(crate) async fn read_cached(
        &self,
        request: &Request,
        subject: impl Into<Subject>,
        index: impl Fn(&Catalog) -> u64,
    ) -> Result<Read, HttpError> {
        let Some(control) = request.cached()? else { return self.read(request, subject, index).await };
        let subject = subject.into();
        let options = ReadOptions { mode: ReadMode::Stale, ..request.read_options(&self.agent.identity)? };
        let consensus = &self.agent.consensus;
        let age = consensus.freshness().last_contact;
        let mut source = Source::Copy(age);
        if !control.takes(age) {
            match consensus.barrier(ReadMode::Default).await {
                Ok(_) => source = Source::Fetched,
                Err(_) if control.takes_after_error(age) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if options.index > 0
            && request.caller.read(&self.agent.replica, &subject, options.index, &index).index
                <= options.index
        {
            source = Source::Fetched;
            self.wait(request, &subject, &options, &index).await;
        }
        let read = self.snapshot(request, &subject, index, &options, consensus.freshness());
        Ok(Read { source: Some(source), ..read })
    }

    /// Waits until the index of the data that the caller may read increases. Changes hidden from the caller
    /// do not end the wait.
    async fn wait(
        &self,
        request: &Request,
        subject: &Subject,
        options: &ReadOptions,
        index: &impl Fn(&Catalog) -> u64,
    ) {
        let replica = &self.agent.replica;
        let current = |_: &Catalog| (request.caller.read(replica, subject, options.index, index).index, ());
        blocking(replica, subject.topic.clone(), options.index, options.wait, current).await;
    }

    /// Takes one catalog snapshot for both the index and the body.
    fn snapshot(
        &self,
        request: &Request,
        subject: &Subject,
        index: impl Fn(&Catalog) -> u64,
        options: &ReadOptions,
        freshness: Freshness,
    ) -> Read {
        let replica = &self.agent.replica;
        let Reading { mut catalog, index, hides } =
            request.caller.read(replica, subject, options.index, index);
        request.hide(|| hides);
        let whole = catalog.whole().clone();
        // For other selections, `hides` does not cover every row.
        let mut is_complete =
            catalog.is_unfiltered() || matches!(subject.selection, Selection::Service(_)) && !hides;
        if request.is_for_peer() {
            (catalog, is_complete) = (Readable::new(Arc::default(), None, &Selection::Nothing), false);
        }
        let meta = ReadMeta { index, freshness, consistency: Some(options.mode) };
        Read { catalog, whole, is_complete, meta, source: None }
    }

    /// Builds the response for a listing. `encode` runs only if the body is not cached. Bodies that depend on the
    /// caller's permissions or on network coordinates are never cached.
    pub(crate) async fn listing(
        &self,
        request: &Request,
        listing: Listing,
        read: &Read,
        encode: impl FnOnce(&mut Vec<u8>, &Catalog) -> Result<(), HttpError>,
    ) -> Result<ApiResponse, HttpError> {
        let is_shared = read.is_complete && !request.query.has("near");
        let selectors =
            SELECTING.iter().flat_map(|name| request.query.all(name).map(|value| (*name, value.to_owned())));
        let key = CacheKey { listing, selectors: selectors.collect() };
        if is_shared && let Some(body) = self.cache.get(&key, &read.whole) {
            return Ok(read.response(body));
        }
        let is_long =
            key.listing.service().map_or_else(|| read.is_large(), |name| read.is_large_service(name));
        let mut out = Vec::with_capacity(1024);
        compute(is_long, || encode(&mut out, &read.catalog)).await?;
        // A filter that exceeded its limit has left out rows.
        request.check_filter_work()?;
        Ok(read.response(if is_shared { self.cache.insert(key, &read.whole, out) } else { out.into() }))
    }

    /// Reads the catalog for a path without blocking queries, where Consul always reports index 1. No rows
    /// are selected, so the handler must filter [`Read::whole`].
    pub(crate) async fn read_now(&self, request: &Request) -> Result<Read, HttpError> {
        let options = request.read_options(&self.agent.identity)?;
        let freshness = self.fresh(&options).await?;
        let meta = ReadMeta { index: 1, freshness, consistency: Some(options.mode) };
        let whole = self.agent.replica.snapshot();
        let catalog = Readable::new(whole.clone(), request.caller.permissions(), &Selection::Nothing);
        Ok(Read { catalog, whole, is_complete: false, meta, source: None })
    }

    async fn fresh(&self, options: &ReadOptions) -> Result<Freshness, HttpError> {
        let consensus = &self.agent.consensus;
        if options.mode != ReadMode::Stale {
            return Ok(consensus.barrier(options.mode).await?);
        }
        let freshness = consensus.freshness();
        match options.max_stale {
            Some(max) if freshness.last_contact > max => Ok(consensus.barrier(ReadMode::Default).await?),
            _ => Ok(freshness),
        }
    }
}

/// Whether a row matches the filter, which needs the row as JSON.
pub(crate) fn fits(filter: Option<&RowFilter<'_>>, write: impl FnOnce(&mut Vec<u8>)) -> bool {
    let Some(filter) = filter else { return true };
    let mut row = Vec::new();
    write(&mut row);
    filter.matches(&row)
}

/// Writes a JSON list of the matching rows.
pub(crate) fn list<T>(
    out: &mut Vec<u8>,
    filter: Option<&RowFilter<'_>>,
    items: impl IntoIterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    let Some(filter) = filter else { return json::list(out, items, write) };
    let rows = items.into_iter().filter_map(|item| {
        let mut row = Vec::new();
        write(&mut row, item);
        filter.matches(&row).then_some(row)
    });
    json::list(out, rows, |out, row| out.extend_from_slice(&row));
}
